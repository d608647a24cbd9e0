//! Writes the chunks of a state into files of their own while the state is received, so that they are written
//! once. No manifest names these files before the node has installed the state and its checkpoint takes
//! them over. So a restart removes them.

use super::files::StateFiles;
use super::transfer::ReceivedChunk;
use crate::storage::disk::{DiskOp, File};
use crate::storage::planner::layout::Placed;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The number of a state that is being received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reception(u64);

#[derive(Debug, Default)]
pub(crate) struct Receptions {
    /// The last one that has begun. It ends those before it.
    newest: Reception,
    /// Its files, until it ends.
    files: Option<StateFiles>,
    /// The bytes of its chunks so far.
    bytes: u64,
    /// Its chunks that are not written yet.
    queued: VecDeque<Vec<ReceivedChunk>>,
    /// Where the plan in flight puts its chunks.
    in_flight: Option<Vec<Placed>>,
    stored: VecDeque<Vec<Placed>>,
}

impl Receptions {
    /// Begins one. Returns it, and the files of the one before.
    pub(crate) fn begin(&mut self, beside: &StateFiles) -> (Reception, Vec<File>) {
        let left = self.end(self.newest).map_or(Vec::new(), |files| files.all());
        self.newest.0 += 1;
        self.files = Some(beside.sibling());
        (self.newest, left)
    }

    pub(crate) fn is_open(&self, reception: Reception) -> bool {
        reception == self.newest && self.files.is_some()
    }

    pub(crate) fn has_open(&self) -> bool {
        self.files.is_some()
    }

    /// The plan in flight has failed. Ends its reception and returns the files, unless it has ended before.
    pub(crate) fn fail(&mut self) -> Option<Vec<File>> {
        self.in_flight.take()?;
        self.end(self.newest).map(|files| files.all())
    }

    pub(crate) fn queue(&mut self, chunks: Vec<ReceivedChunk>) {
        self.bytes += bytes_of(&chunks);
        self.queued.push_back(chunks);
    }

    /// The free space that more chunks need.
    pub(crate) fn room_for(&self, chunks: &[ReceivedChunk]) -> u64 {
        let batch = bytes_of(chunks);
        self.files.as_ref().map_or(0, |files| files.room_for(self.bytes + batch, batch))
    }

    /// The same if files are only as long as the room allows.
    pub(crate) fn least_room_for(&self, chunks: &[ReceivedChunk]) -> u64 {
        let queued: u64 = self.queued.iter().map(|batch| bytes_of(batch)).sum();
        self.files.as_ref().map_or(0, |files| files.room_for(0, queued + bytes_of(chunks)))
    }

    pub(crate) fn poll(&mut self, beside: &mut StateFiles) -> Option<Vec<DiskOp>> {
        let frames = self.queued.pop_front()?.into_iter().map(|chunk| chunk.0);
        let (ops, placed) = self.files.as_mut()?.store_beside(beside, frames);
        self.in_flight = Some(placed);
        Some(ops)
    }

    pub(crate) fn done(&mut self) {
        self.stored.extend(self.in_flight.take());
    }

    pub(crate) fn take_stored(&mut self) -> Option<Vec<Placed>> {
        self.stored.pop_front()
    }

    /// Ends a reception, and returns its files unless it has ended before.
    pub(crate) fn end(&mut self, reception: Reception) -> Option<StateFiles> {
        let files = self.files.take_if(|_| reception == self.newest)?;
        *self = Receptions { newest: self.newest, ..Receptions::default() };
        Some(files)
    }
}

fn bytes_of(chunks: &[ReceivedChunk]) -> u64 {
    chunks.iter().map(|chunk| chunk.bytes() as u64).sum()
}
