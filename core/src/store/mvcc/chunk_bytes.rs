//! The bytes of a chunk, as a part of a run of chunks that lie one after the other.
//!
//! An old store may have a chunk for each key. A slice of its own would take each chunk twice as much memory as its
//! place in a run does.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::ops::{Deref, Range};

/// A buffer with several chunks, such as a part of a mapped file.
#[derive(Clone, Debug)]
pub struct ChunkRun(Arc<Bytes>);

/// An encoded chunk. Clones share the bytes.
#[derive(Clone, Default)]
pub struct ChunkBytes {
    run: Arc<Bytes>,
    at: u32,
    len: u32,
}

impl ChunkRun {
    /// The run in this buffer.
    #[must_use]
    pub fn new(bytes: Bytes) -> ChunkRun {
        ChunkRun(Arc::new(bytes))
    }

    /// The chunk at this place, which must lie within the run.
    #[must_use]
    pub fn chunk(&self, place: Range<usize>) -> ChunkBytes {
        assert!(place.start <= place.end && place.end <= self.0.len(), "a run holds its chunks");
        let len = u32::try_from(place.len()).expect("a chunk is below 4 GiB");
        match u32::try_from(place.start) {
            Ok(at) => ChunkBytes { run: Arc::clone(&self.0), at, len },
            Err(_) => ChunkBytes { run: Arc::new(self.0.slice(place)), at: 0, len },
        }
    }
}

impl ChunkBytes {
    /// A part of the chunk, without a copy.
    pub(super) fn share(&self, part: Range<usize>) -> Bytes {
        self.run.slice_ref(&self[part])
    }

    /// All of the chunk, without a copy.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.run.slice_ref(self)
    }

    /// Whether nothing else keeps its run in memory.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unique(&self) -> bool {
        Arc::strong_count(&self.run) == 1 && self.run.is_unique()
    }
}

impl Deref for ChunkBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        let at = self.at as usize;
        &self.run[at..at + self.len as usize]
    }
}

impl From<Bytes> for ChunkBytes {
    fn from(bytes: Bytes) -> ChunkBytes {
        let whole = 0..bytes.len();
        ChunkRun::new(bytes).chunk(whole)
    }
}

impl From<Vec<u8>> for ChunkBytes {
    fn from(bytes: Vec<u8>) -> ChunkBytes {
        Bytes::from(bytes).into()
    }
}

impl PartialEq for ChunkBytes {
    fn eq(&self, other: &ChunkBytes) -> bool {
        **self == **other
    }
}

impl Eq for ChunkBytes {}

/// Without the rest of its run.
impl fmt::Debug for ChunkBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().fmt(f)
    }
}
