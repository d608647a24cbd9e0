//! The file format of recordings: a sequence of frames. The CRC of each continues from the one
//! before, so an incomplete end is detected and ignored.
//!
//! ```text
//!   len: u32 LE   of the payload
//!   crc: u32 LE   of length and payload, continued from the previous frame
//!   payload       first frame: "keel.rec", FORMAT, RecordingHeader; others: a part of the data
//! ```

use super::Parse;
use crate::basics::code::{Code, Reader, Writer};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The first bytes of the first frame.
const MAGIC: &[u8; 8] = b"keel.rec";

/// The version of the file format. It only identifies files that cannot be read at all, since a
/// recording can be replayed only by the code that made it.
const FORMAT: u32 = 1;

/// The maximum size of a frame's payload.
pub const FRAME_MAX: usize = 1 << 20;

const HEAD: usize = 8;

/// The content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordingKind {
    /// The initial state of a node, or its state at some point.
    State,
    /// The inputs from that point on.
    Inputs,
}

code!(enum RecordingKind { 1 State, 2 Inputs });

/// The header of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordingHeader {
    /// The content of the file.
    pub kind: RecordingKind,
    /// The version of the code that wrote it.
    pub code: String,
    /// Identifies the process that wrote it.
    pub run: u64,
    /// The file's number. A state file and the inputs that follow it have the same one.
    pub number: u64,
    /// The number of steps that the node had executed before.
    pub steps: u64,
    /// The time of the core's [`Instant`](crate::Instant) zero, in microseconds since 1970.
    pub epoch: u64,
}

code!(struct RecordingHeader { kind, code, run, number, steps, epoch });

/// Writes payloads as frames.
#[derive(Debug)]
pub struct FrameWriter {
    chain: u32,
}

impl FrameWriter {
    /// Starts a file. Returns the writer and the first frame.
    #[must_use]
    pub fn begin(header: &RecordingHeader) -> (FrameWriter, Vec<u8>) {
        let mut out = Writer::new();
        header.encode(&mut out);
        let mut payload = Vec::from(*MAGIC);
        payload.extend_from_slice(&FORMAT.to_le_bytes());
        payload.extend_from_slice(&out.to_bytes());
        let mut framer = FrameWriter { chain: 0 };
        let mut frame = Vec::from(framer.head(&payload));
        frame.extend_from_slice(&payload);
        (framer, frame)
    }

    /// The header of the next frame, for this payload.
    pub fn head(&mut self, payload: &[u8]) -> [u8; HEAD] {
        assert!(payload.len() <= FRAME_MAX, "a frame is bounded");
        let len = (payload.len() as u32).to_le_bytes();
        self.chain = crate::storage::wal::checksum(self.chain, &[&len, payload]);
        let mut head = [0; HEAD];
        head[..4].copy_from_slice(&len);
        head[4..].copy_from_slice(&self.chain.to_le_bytes());
        head
    }
}

/// The contents of a file.
#[derive(Clone, Debug)]
pub struct RecordingStream {
    /// The file's header.
    pub header: RecordingHeader,
    /// The payloads of all complete frames after the first, concatenated.
    pub body: Bytes,
    /// The number of bytes in the incomplete frame at the end, which was being written when the
    /// process ended.
    pub torn: usize,
}

/// Reads a file and ignores an incomplete frame at its end.
///
/// # Errors
///
/// Fails if the bytes do not start like a recording.
pub fn read(bytes: &[u8], parse: Parse) -> Result<RecordingStream, &'static str> {
    let mut rest = bytes;
    let mut chain = 0;
    let first = next(&mut rest, &mut chain).ok_or("its first frame is incomplete")?;
    let header = first.strip_prefix(MAGIC).ok_or("it is not a recording")?;
    let (format, header) = header.split_first_chunk().ok_or("its header is too short")?;
    if u32::from_le_bytes(*format) != FORMAT {
        return Err("it is a recording of another format");
    }
    let mut reader = Reader::new(Bytes::copy_from_slice(header), parse);
    let header = RecordingHeader::decode(&mut reader).ok_or("its header is invalid")?;
    let mut body = Vec::with_capacity(rest.len());
    while let Some(payload) = next(&mut rest, &mut chain) {
        body.extend_from_slice(payload);
    }
    Ok(RecordingStream { header, body: Bytes::from(body), torn: rest.len() })
}

/// The next payload, if its frame is complete.
fn next<'a>(rest: &mut &'a [u8], chain: &mut u32) -> Option<&'a [u8]> {
    let (len, behind) = rest.split_first_chunk::<4>()?;
    let (crc, behind) = behind.split_first_chunk::<4>()?;
    let size = usize::try_from(u32::from_le_bytes(*len)).ok().filter(|size| *size <= FRAME_MAX)?;
    let (payload, behind) = behind.split_at_checked(size)?;
    let found = crate::storage::wal::checksum(*chain, &[len, payload]);
    if found != u32::from_le_bytes(*crc) {
        return None;
    }
    (*chain, *rest) = (found, behind);
    Some(payload)
}
