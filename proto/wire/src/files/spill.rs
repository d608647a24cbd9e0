//! Temporary storage for a state that is being received: read once, then dropped.

use bytes::{Bytes, BytesMut};
use keel_core::node::EntryReplay;
use keel_core::store::mvcc::{Chunk, ChunkRun};
use std::io;

/// The size of the chunks of a replay that are spilled together.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Stores bytes and returns them as memory that need not be on the heap.
pub trait Spill {
    /// Appends bytes.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// All bytes appended since the last call, in one piece.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn share(&mut self) -> io::Result<Bytes>;

    /// Begins with the chunks of another state. Nobody uses those before it any more.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn begin_state(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Appends a chunk of the state's history.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn append_chunk(&mut self, chunk: &Chunk) -> io::Result<()> {
        self.append(&chunk.bytes)
    }

    /// Takes the chunks appended since the last call. Returns them with the stored bytes; a spill that is
    /// still writing them returns those of the call before.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn share_chunks(&mut self, mut chunks: Vec<Chunk>) -> io::Result<Vec<Chunk>> {
        let (stored, mut at) = (ChunkRun::new(self.share()?), 0);
        for chunk in &mut chunks {
            chunk.bytes = stored.chunk(at..at + chunk.bytes.len());
            at += chunk.bytes.len();
        }
        Ok(chunks)
    }
}

/// Moves the versions that a replay writes from the heap into a spill.
#[doc(hidden)]
#[derive(Debug)]
pub struct SpilledReplay {
    next_chunk: u64,
    batch: Vec<Chunk>,
    batch_bytes: usize,
}

impl SpilledReplay {
    /// Begins with what the replay writes next.
    #[must_use]
    pub fn of(replay: &EntryReplay) -> SpilledReplay {
        SpilledReplay { next_chunk: replay.sealed_chunks(), batch: Vec::new(), batch_bytes: 0 }
    }

    /// To be called after each entry, since a small one may write much.
    ///
    /// # Errors
    ///
    /// The spill's error.
    pub fn catch_up(&mut self, replay: &mut EntryReplay, spill: &mut dyn Spill) -> io::Result<()> {
        while let Some(chunk) = replay.first_chunk_from(self.next_chunk) {
            self.next_chunk = chunk.number + 1;
            self.batch_bytes += chunk.bytes.len();
            self.batch.push(chunk);
            if self.batch_bytes >= BATCH_BYTES {
                let chunks = std::mem::take(&mut self.batch);
                self.batch_bytes = 0;
                chunks.iter().try_for_each(|chunk| spill.append_chunk(chunk))?;
                spill.share_chunks(chunks)?.iter().for_each(|chunk| replay.adopt(chunk));
            }
        }
        Ok(())
    }
}

/// A spill on the heap.
#[derive(Debug, Default)]
pub struct MemorySpill(BytesMut);

impl Spill for MemorySpill {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn share(&mut self) -> io::Result<Bytes> {
        Ok(self.0.split().freeze())
    }
}
