//! Mapped files, which keep their space after their removal for as long as anybody reads them.

use bytes::Bytes;
use keel_core::disk::File;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Clone, Debug, Default)]
pub(crate) struct Mappings {
    readers: BTreeMap<File, Arc<()>>,
    /// With their lengths.
    unlinked: Vec<(Weak<()>, u64)>,
}

struct MappedSlice {
    bytes: Bytes,
    _reader: Arc<()>,
}

impl AsRef<[u8]> for MappedSlice {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Mappings {
    /// Makes bytes of a file keep that file.
    pub(crate) fn map(&mut self, file: File, bytes: Bytes) -> Bytes {
        Bytes::from_owner(MappedSlice {
            bytes,
            _reader: Arc::clone(self.readers.entry(file).or_default()),
        })
    }

    pub(super) fn unlink(&mut self, file: File, len: u64) {
        self.unlinked.extend(self.readers.remove(&file).map(|it| (Arc::downgrade(&it), len)));
        self.unlinked.retain(|(readers, _)| readers.strong_count() > 0);
    }

    pub(crate) fn unlinked_bytes(&self) -> u64 {
        self.unlinked
            .iter()
            .filter(|(readers, _)| readers.strong_count() > 0)
            .map(|(_, len)| len)
            .sum()
    }
}
