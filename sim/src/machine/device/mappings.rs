//! Mapped files, which keep their space after their removal for as long as anybody reads them.

use bytes::Bytes;
use keel_core::storage::disk::File;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Only slices count as readers, so a copy of the device keeps no file of the original.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mappings {
    readers: BTreeMap<File, Weak<()>>,
    unlinked: Vec<UnlinkedFile>,
}

#[derive(Clone, Debug)]
struct UnlinkedFile {
    file: File,
    len: u64,
    readers: Weak<()>,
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
        let readers = self.readers.entry(file).or_default();
        let reader = readers.upgrade().unwrap_or_default();
        *readers = Arc::downgrade(&reader);
        Bytes::from_owner(MappedSlice { bytes, _reader: reader })
    }

    pub(super) fn unlink(&mut self, file: File, len: u64) {
        let readers = self.readers.remove(&file).unwrap_or_default();
        self.unlinked.push(UnlinkedFile { file, len, readers });
        self.unlinked.retain(|it| it.readers.strong_count() > 0);
    }

    /// The removed files that still take space, with their lengths.
    pub(crate) fn unlinked(&self) -> impl Iterator<Item = (File, u64)> {
        self.unlinked.iter().filter(|it| it.readers.strong_count() > 0).map(|it| (it.file, it.len))
    }
}
