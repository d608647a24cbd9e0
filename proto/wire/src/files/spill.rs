//! Temporary storage for a state that is being received: read once, then dropped.

use bytes::{Bytes, BytesMut};
use keel_core::mvcc::Chunk;
use std::io;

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
        let mut stored = self.share()?;
        for chunk in &mut chunks {
            chunk.bytes = stored.split_to(chunk.bytes.len());
        }
        Ok(chunks)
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
