//! A state as members of ours send it to each other: as it lies in their files, so neither side converts it.
//!
//! ```text
//!   a slot of a manifest, without files │ head │ chunks, ascending │ one frame of each other part
//! ```

use super::RestoredImage;
use super::frame::{FRAME_BYTES, Frame, FrameKind, VERSION, read_header};
use super::image::CheckpointImage;
use super::manifest::{MAGIC, Manifest};
use super::recovery::restored_image;
use super::search::singles;
use crate::basics::NodeId;
use crate::basics::limits::PAGE;
use crate::storage::wal::checksum;
use crate::store::Checkpoint;
use crate::store::mvcc::{Chunk, KvView};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

/// The version of the format. A member sends it only to a peer that names the same.
pub const TRANSFER_VERSION: u64 = VERSION;

/// The most bytes whose checksum is computed in one step. They may have to come from the disk.
const STEP_BYTES: usize = 1024 * 1024;

/// Encodes a state, frame by frame. Each item is the consecutive pieces of one, or a single empty piece: a step
/// towards the checksum of a large one, after which other work should have its turn. It ends early at a
/// [damaged chunk](KvView::damage), and the decoder then refuses the state.
#[derive(Debug)]
pub struct StateEncoder {
    front: Option<Bytes>,
    head: Option<Frame>,
    kv: KvView,
    next_chunk: u64,
    others: VecDeque<Frame>,
    /// The frame that is next, and what `chain` lacks of it.
    begun: Option<(Frame, Unread)>,
    /// The chain before that frame.
    chain_before: u32,
    chain: u32,
}

impl StateEncoder {
    /// Begins with a state.
    #[must_use]
    pub fn new(state: &Checkpoint) -> StateEncoder {
        let image = CheckpointImage::without_chunks(state);
        let manifest = Manifest {
            sequence: 0,
            cluster: state.cluster.id,
            node: NodeId::NONE,
            index: image.index,
            term: image.term,
            revision: image.revision,
            compacted: image.compacted,
            listing: false,
            files: Vec::new(),
            compaction: state.kv.unfinished_compaction(),
        };
        StateEncoder {
            front: Some(manifest.encode()),
            head: Some(Frame::head(0, state.cluster.id, 0)),
            kv: state.kv.clone(),
            next_chunk: 0,
            others: singles(&image).map(|(kind, body)| Frame::single(kind, body.clone())).into(),
            begun: None,
            chain_before: 0,
            chain: 0,
        }
    }

    fn begin_frame(&mut self) -> Option<(Frame, Unread)> {
        let frame = self.head.take().or_else(|| self.next_chunk());
        let (frame, mut unread) = (frame.or_else(|| self.others.pop_front())?, Unread::default());
        let (chain, records) = frame.begin_checksum(self.chain);
        records.iter().for_each(|record| unread.push(record.clone()));
        self.chain_before = core::mem::replace(&mut self.chain, chain);
        Some((frame, unread))
    }

    fn next_chunk(&mut self) -> Option<Frame> {
        let chunk = self.kv.first_chunk_from(self.next_chunk)?;
        self.next_chunk = chunk.number + 1;
        Some(Frame::chunk(chunk))
    }
}

impl Iterator for StateEncoder {
    type Item = Vec<Bytes>;

    fn next(&mut self) -> Option<Vec<Bytes>> {
        if self.kv.damage().is_some() {
            return None;
        }
        if let Some(front) = self.front.take() {
            return Some(vec![front]);
        }
        let (frame, mut unread) = self.begun.take().or_else(|| self.begin_frame())?;
        let step = unread.take(unread.len.min(STEP_BYTES)).expect("they are there");
        self.chain = checksum(self.chain, &step.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        if unread.len > 0 {
            self.begun = Some((frame, unread));
            return Some(vec![Bytes::new()]);
        }
        if frame.body_crc.is_some() && self.chain != frame.chain_after(self.chain_before) {
            self.kv.report_damage();
            return None;
        }
        Some(frame.parts(self.chain).filter(|piece| !piece.is_empty()).collect())
    }
}

/// A chunk that was received, in the pieces in which it came.
#[derive(Clone, Debug)]
pub struct ReceivedChunk(pub(super) Frame);

impl ReceivedChunk {
    /// Its size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.body_bytes()
    }

    /// The chunk in one piece.
    #[must_use]
    pub fn into_chunk(self) -> Chunk {
        let Frame { number, version, records, .. } = self.0;
        Chunk { number, version, bytes: records.concat().into() }
    }
}

/// Decodes what a [`StateEncoder`] has made. It passes the chunks on and holds the rest.
#[derive(Debug, Default)]
pub struct StateDecoder {
    unread: Unread,
    manifest: Option<Manifest>,
    /// The header of the frame whose body is awaited.
    header: Option<Bytes>,
    has_head: bool,
    next_chunk: u64,
    /// The checksum of each chunk so far.
    checksums: Vec<u32>,
    others: BTreeMap<FrameKind, Bytes>,
    chain: u32,
}

impl StateDecoder {
    /// The number of bytes that [`recognizes`](StateDecoder::recognizes) needs.
    pub const FRONT_BYTES: usize = MAGIC.len();

    /// Whether a transfer that begins so is in this format. etcd's database begins with zeros.
    #[must_use]
    pub fn recognizes(front: &[u8]) -> bool {
        front.starts_with(MAGIC)
    }

    /// Takes the next bytes. Returns the chunks that they complete.
    pub fn feed(&mut self, bytes: Bytes) -> Result<Vec<ReceivedChunk>, &'static str> {
        self.unread.push(bytes);
        let mut chunks = Vec::new();
        if self.manifest.is_none() {
            let Some(slot) = self.unread.take(PAGE) else { return Ok(chunks) };
            self.manifest = Some(Manifest::decode(&slot.concat()).ok_or("a bad manifest")?);
        }
        while let Some(frame) = self.next_frame()? {
            chunks.extend(self.accept(frame)?);
        }
        Ok(chunks)
    }

    fn next_frame(&mut self) -> Result<Option<Frame>, &'static str> {
        if self.header.is_none() {
            self.header = self.unread.take(FRAME_BYTES).map(|pieces| pieces.concat().into());
        }
        let Some(header) = &self.header else { return Ok(None) };
        let (crc, mut frame, len) = read_header(header).ok_or("a bad frame")?;
        // Its checksum comes too late to keep a wrong length from filling the memory.
        u32::try_from(len).map_err(|_| "a frame is too long")?;
        let padded = len.checked_next_multiple_of(8).ok_or("a bad frame")?;
        if self.unread.len < padded {
            return Ok(None);
        }
        frame.records = self.unread.take(len).expect("they are there");
        self.unread.take(padded - len);
        self.header = None;
        frame.body_crc = Some(frame.compute_body_crc());
        self.chain = frame.chain_after(self.chain);
        if self.chain == crc { Ok(Some(frame)) } else { Err("a frame has a wrong checksum") }
    }

    fn accept(&mut self, frame: Frame) -> Result<Option<ReceivedChunk>, &'static str> {
        let is_first = !core::mem::replace(&mut self.has_head, true);
        match frame.kind {
            FrameKind::Head if is_first && frame.version == VERSION => {}
            _ if is_first => return Err("it has a format of another version"),
            FrameKind::Head | FrameKind::RemovedChunks | FrameKind::Listing => {
                return Err("a frame is out of place");
            }
            FrameKind::Chunk if (self.next_chunk..u64::MAX).contains(&frame.number) => {
                self.next_chunk = frame.number + 1;
                self.checksums.extend(frame.body_crc);
                return Ok(Some(ReceivedChunk(frame)));
            }
            FrameKind::Chunk => return Err("chunks of the history are out of order"),
            kind => drop(self.others.insert(kind, frame.records.concat().into())),
        }
        Ok(None)
    }

    /// The state after the last byte, given its chunks where they are stored. It reads them all.
    pub fn finish(self, chunks: Vec<Chunk>) -> Result<RestoredImage, &'static str> {
        if !chunks.iter().map(|chunk| crc32fast::hash(&chunk.bytes)).eq(self.checksums) {
            return Err("the disk has not stored it as it was received");
        }
        let is_whole = self.unread.len == 0 && self.header.is_none();
        let manifest = self.manifest.as_ref().filter(|_| is_whole);
        manifest
            .and_then(|manifest| restored_image(manifest, |kind| self.others.get(&kind), chunks))
            .ok_or("it is truncated")
    }
}

/// A queue of bytes, without a copy.
#[derive(Debug, Default)]
struct Unread {
    pieces: VecDeque<Bytes>,
    len: usize,
}

impl Unread {
    fn push(&mut self, bytes: Bytes) {
        self.len += bytes.len();
        self.pieces.push_back(bytes);
    }

    /// The next bytes, if there are as many.
    fn take(&mut self, mut len: usize) -> Option<Vec<Bytes>> {
        self.len = self.len.checked_sub(len)?;
        let mut taken = Vec::new();
        while len > 0 {
            let mut piece = self.pieces.pop_front().expect("the pieces add up to the length");
            if piece.len() > len {
                self.pieces.push_front(piece.split_off(len));
            }
            len -= piece.len();
            taken.push(piece);
        }
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{Index, Term};
    use crate::command::Put;
    use crate::store::Restored;
    use crate::store::mvcc::Store;
    use alloc::format;

    fn state() -> Checkpoint {
        let mut store = Store::new();
        for nth in 0..500 {
            let value = vec![b'v'; if nth < 64 { 3000 } else { nth % 7 }].into();
            let put = Put { key: format!("k{}", nth % 90).into(), value, ..Put::default() };
            store.put(&put, &|_| true).expect("a put is taken");
        }
        store.compact(300).expect("the revision exists");
        store.compact_step(100);
        let (leases, alarms, cluster, auth, config) = Default::default();
        let (index, term) = (Index(9), Term(2));
        Restored { index, term, store, leases, alarms, cluster, auth, config }.checkpoint()
    }

    fn decode(bytes: &[u8], piece: usize) -> Result<Restored, &'static str> {
        let (mut decoder, mut chunks) = (StateDecoder::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            let received = decoder.feed(Bytes::copy_from_slice(piece))?;
            chunks.extend(received.into_iter().map(ReceivedChunk::into_chunk));
        }
        Restored::of(decoder.finish(chunks)?)
    }

    #[test]
    fn a_state_arrives_whole_in_pieces_of_any_size() {
        let sent = state();
        let bytes = StateEncoder::new(&sent).flatten().collect::<Vec<_>>().concat();
        assert!(StateDecoder::recognizes(&bytes[..StateDecoder::FRONT_BYTES]));
        for piece in [7, 4096, usize::MAX] {
            let got = decode(&bytes, piece).expect("it is sound").checkpoint();
            assert_eq!((got.index, got.term), (sent.index, sent.term));
            assert!(got.kv.records().eq(sent.kv.records()));
            assert_eq!(got.kv.unfinished_compaction(), sent.kv.unfinished_compaction());
        }
    }

    #[test]
    fn a_large_chunk_takes_several_steps() {
        let mut store = Store::new();
        let put = Put { key: "k".into(), value: vec![7; STEP_BYTES / 16].into(), ..Put::default() };
        (0..65).for_each(|_| drop(store.put(&put, &|_| true)));
        let (leases, alarms, cluster, auth, config) = Default::default();
        let (index, term) = (Index(9), Term(2));
        let sent =
            Restored { index, term, store, leases, alarms, cluster, auth, config }.checkpoint();
        let bytes = StateEncoder::new(&sent).flatten().collect::<Vec<_>>().concat();
        // A state that was read from files has no checksums at hand.
        let read = decode(&bytes, usize::MAX).expect("it is sound").checkpoint();
        let pieces: Vec<_> = StateEncoder::new(&read).flatten().collect();
        assert_eq!(pieces.iter().filter(|piece| piece.is_empty()).count(), 4);
        let again = decode(&pieces.concat(), usize::MAX).expect("it is sound").checkpoint();
        assert!(again.kv.records().eq(sent.kv.records()));
    }

    #[test]
    fn a_transfer_that_is_cut_or_damaged_is_refused() {
        let frames: Vec<_> = StateEncoder::new(&state()).map(|frame| frame.concat()).collect();
        for lost in 0..frames.len() {
            let without = [frames[..lost].concat(), frames[lost + 1..].concat()].concat();
            assert!(decode(&without, 4096).is_err(), "without frame {lost}");
            assert!(decode(&frames[..lost].concat(), 4096).is_err(), "{lost} frames");
        }
        let mut bytes = frames.concat();
        let mut header = bytes[..PAGE + FRAME_BYTES].to_vec();
        header[PAGE + FRAME_BYTES - 3] ^= 1;
        assert_eq!(decode(&header, 4096).err(), Some("a frame is too long"));
        bytes[3 * PAGE] ^= 1;
        assert_eq!(decode(&bytes, 4096).err(), Some("a frame has a wrong checksum"));
    }
}
