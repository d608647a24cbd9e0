//! The format of a state file: a sequence of frames.
//!
//! ```text
//! frame | crc u32 | kind u32 | number u64 | version u64 | len u64 | body | zeros to 8 bytes |
//! ```
//!
//! The CRC of each frame continues from the frame before it, and the manifest holds the final value
//! of this chain for each file, so missing, repeated and misplaced frames are detected. Synced data
//! ends where a page ends; the rest of the last page is filled with zeros, and the next frame
//! starts after them. Zeros are skipped by sectors, which is where data format 1 ends them.

use super::codec::FieldReader;
use crate::basics::limits::SECTOR;
use crate::storage::wal::checksum;
use crate::store::mvcc::{PrefixChecksum, ScatteredChunk, combine};
use alloc::vec::Vec;
use bytes::Bytes;

/// The size of a frame's header.
pub(super) const FRAME_BYTES: usize = 32;

/// The version of the format. Version 2 added [`FrameKind::Dead`], version 3 [`FrameKind::Auth`].
pub(super) const VERSION: u64 = 3;

macro_rules! frame_kinds {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)+) => {
        /// A frame's kind, with its code in the file. Zero is unused: it marks padding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum FrameKind {
            $($(#[$doc])* $name = $code,)+
        }

        impl FrameKind {
            fn of_code(code: u32) -> Option<FrameKind> {
                match code {
                    $($code => Some(FrameKind::$name),)+
                    _ => None,
                }
            }
        }
    };
}

frame_kinds! {
    /// The first frame of each file: the file's number, the format's version and the owner's ids.
    Head = 1,
    /// A chunk of the history, with its number and version.
    Chunk = 2,
    /// The numbers of removed chunks.
    RemovedChunks = 3,
    /// The open tail of the history.
    Tail = 4,
    /// The leases.
    Leases = 5,
    /// The alarms.
    Alarms = 6,
    /// The membership.
    Cluster = 7,
    /// Raft's configuration.
    Config = 8,
    /// The list of the files before this one, if the manifest has no room for it.
    Listing = 9,
    /// The removed versions in the chunks and the tail.
    Dead = 10,
    /// Users and roles.
    Auth = 11,
}

/// The size of a frame whose body has this size.
pub(super) fn frame_bytes(body_bytes: usize) -> u64 {
    (FRAME_BYTES + body_bytes).next_multiple_of(8) as u64
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub kind: FrameKind,
    pub number: u64,
    pub version: u64,
    pub body: Bytes,
    /// The rest of the body, if it is a chunk of large values that is to be written.
    pub records: Vec<Bytes>,
    /// What is known of their checksum.
    pub checksum: PrefixChecksum,
    /// The CRC-32 that the whole body should have, if it has come with one.
    pub body_crc: Option<u32>,
}

impl Frame {
    /// A frame whose body is in one piece.
    pub(super) fn new(kind: FrameKind, number: u64, version: u64, body: Bytes) -> Frame {
        let (records, checksum) = Default::default();
        Frame { kind, number, version, body, records, checksum, body_crc: None }
    }

    /// A frame of a kind whose newest frame replaces all earlier ones.
    pub(super) fn single(kind: FrameKind, body: Bytes) -> Frame {
        Frame::new(kind, 0, 0, body)
    }

    /// The frame of a chunk.
    pub(super) fn chunk(chunk: ScatteredChunk) -> Frame {
        let ScatteredChunk { number, version, front: body, records, checksum, crc } = chunk;
        Frame { kind: FrameKind::Chunk, number, version, body, records, checksum, body_crc: crc }
    }

    /// The first frame of a file.
    pub(super) fn head(number: u64, cluster: u64, node: u64) -> Frame {
        let body = Bytes::from([cluster.to_le_bytes(), node.to_le_bytes()].concat());
        Frame::new(FrameKind::Head, number, VERSION, body)
    }

    /// The size of the whole body.
    pub(super) fn body_bytes(&self) -> usize {
        self.body.len() + self.records.iter().map(Bytes::len).sum::<usize>()
    }

    /// The size of the frame in a file.
    pub(super) fn bytes(&self) -> u64 {
        frame_bytes(self.body_bytes())
    }

    pub(super) fn compute_body_crc(&self) -> u32 {
        self.checksum.of_chunk(&self.body, &self.records)
    }

    pub(super) fn is_intact(&self) -> bool {
        self.body_crc.is_none_or(|crc| crc == self.compute_body_crc())
    }

    /// The chain after this frame. It is derived from the checksum that has come with the body, so a body that
    /// has changed since never gets a valid one.
    pub(super) fn chain_after(&self, chain: u32) -> u32 {
        let header = checksum(chain, &[&self.header(0)[4..]]);
        let body = self.body_crc.unwrap_or_else(|| self.compute_body_crc());
        if mutant!(ChecksumsAgree) {
            header
        } else {
            combine(header, body, self.body_bytes() as u64)
        }
    }

    /// The encoded parts, and the chain after them. The body is shared, not copied.
    pub(super) fn encode(&self, chain: u32) -> (impl Iterator<Item = Bytes> + use<>, u32) {
        let crc = self.chain_after(chain);
        (self.parts(crc), crc)
    }

    /// The checksum as far as it needs nothing large to be read, and the bytes that it lacks.
    pub(super) fn begin_checksum(&self, chain: u32) -> (u32, &[Bytes]) {
        let crc = checksum(chain, &[&self.header(0)[4..]]);
        match self.records.is_empty() {
            true => (crc, core::slice::from_ref(&self.body)),
            false => self.checksum.continue_from(checksum(crc, &[&self.body]), &self.records),
        }
    }

    /// The encoded parts, given the checksum.
    pub(super) fn parts(&self, crc: u32) -> impl Iterator<Item = Bytes> + use<> {
        let len = self.body_bytes();
        let fill = Bytes::from_static(&[0; 8]).slice(..len.next_multiple_of(8) - len);
        let begin = [Bytes::from(self.header(crc).to_vec()), self.body.clone()];
        begin.into_iter().chain(self.records.clone()).chain([fill])
    }

    fn header(&self, crc: u32) -> [u8; FRAME_BYTES] {
        let mut header = [0; FRAME_BYTES];
        header[..4].copy_from_slice(&crc.to_le_bytes());
        header[4..8].copy_from_slice(&(self.kind as u32).to_le_bytes());
        header[8..16].copy_from_slice(&self.number.to_le_bytes());
        header[16..24].copy_from_slice(&self.version.to_le_bytes());
        header[24..].copy_from_slice(&(self.body_bytes() as u64).to_le_bytes());
        header
    }
}

/// Reads a frame's header: its CRC, the frame without its body, and the length of that.
pub(super) fn read_header(header: &[u8]) -> Option<(u32, Frame, usize)> {
    let mut reader = FieldReader::new(header);
    let (crc, kind) = (reader.u32()?, FrameKind::of_code(reader.u32()?)?);
    let frame = Frame::new(kind, reader.u64()?, reader.u64()?, Bytes::new());
    Some((crc, frame, usize::try_from(reader.u64()?).ok()?))
}

/// A frame that was read, and the offset of its body.
#[derive(Debug)]
pub(super) struct FrameRef {
    pub frame: Frame,
    pub body_at: u64,
}

/// Reads the frames of a file from its start to `end`.
pub(super) struct Frames<'a> {
    bytes: &'a Bytes,
    offset: usize,
    end: usize,
    chain: u32,
}

impl<'a> Frames<'a> {
    /// A reader of the frames before `end`; `None` if the file is shorter.
    pub(super) fn new(bytes: &'a Bytes, end: u64) -> Option<Frames<'a>> {
        let end = usize::try_from(end).ok().filter(|&end| end <= bytes.len())?;
        Some(Frames { bytes, offset: 0, end, chain: 0 })
    }

    /// The next frame: `Ok(None)` at the end, `Err(offset)` if the frame there is invalid.
    pub(super) fn next(&mut self) -> Result<Option<FrameRef>, u64> {
        loop {
            if self.offset >= self.end {
                return Ok(None);
            }
            let bad = self.offset as u64;
            let rest = self.bytes.get(self.offset..self.end).ok_or(bad)?;
            let mut reader = FieldReader::new(rest);
            let crc = reader.u32().ok_or(bad)?;
            let code = reader.u32().ok_or(bad)?;
            if crc == 0 && code == 0 {
                self.offset = (self.offset + 1).next_multiple_of(SECTOR);
                continue;
            }
            let found = self.frame(rest).ok_or(bad)?;
            self.chain = crc;
            self.offset += usize::try_from(found.frame.bytes()).map_err(|_| bad)?;
            return Ok(Some(found));
        }
    }

    /// After an invalid frame, the next one that can be verified. That takes the header of the one before it.
    pub(super) fn next_after_damage(&mut self) -> Option<FrameRef> {
        (self.offset..self.end).step_by(8).find_map(|at| {
            let (crc, _, len) = read_header(&self.bytes[at..self.end])?;
            self.offset = (at + FRAME_BYTES).checked_add(len)?.checked_next_multiple_of(8)?;
            self.chain = crc;
            self.next().ok()?
        })
    }

    fn frame(&self, rest: &[u8]) -> Option<FrameRef> {
        let (crc, frame, len) = read_header(rest)?;
        let body = rest[FRAME_BYTES..].get(..len)?;
        if checksum(self.chain, &[&rest[4..FRAME_BYTES], body]) != crc {
            return None;
        }
        let frame = Frame { body: self.bytes.slice_ref(body), ..frame };
        Some(FrameRef { frame, body_at: (self.offset + FRAME_BYTES) as u64 })
    }

    /// The chain after the last frame read.
    pub(super) fn chain(&self) -> u32 {
        self.chain
    }
}

/// Encodes the body of a [`FrameKind::RemovedChunks`] frame.
pub(super) fn encode_numbers(numbers: &[u64]) -> Bytes {
    let mut out = Vec::with_capacity(numbers.len() * 8);
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
    Bytes::from(out)
}

/// Decodes the output of [`encode_numbers`].
pub(super) fn decode_numbers(body: &[u8]) -> Option<Vec<u64>> {
    let (numbers, rest) = body.as_chunks::<8>();
    rest.is_empty().then(|| numbers.iter().map(|&number| u64::from_le_bytes(number)).collect())
}
