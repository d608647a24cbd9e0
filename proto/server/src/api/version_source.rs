//! Reads one large version in pieces. Between them nothing refers to it, so a client that stops reading does not
//! keep it in memory.

use crate::node::handle::Handle;
use bytes::Bytes;
use keel_core::command::{Keys, Range};
use keel_core::store::mvcc::record;
use tonic::Status;

/// What is not sent yet of an encoded key-value.
#[derive(Debug)]
pub(super) struct VersionSource {
    handle: Handle,
    key: Bytes,
    modified: i64,
    unsent: std::ops::Range<usize>,
}

impl VersionSource {
    /// For a version that this member has applied.
    pub(super) fn new(version: &[u8], handle: Handle) -> VersionSource {
        let fields = record::fields(version);
        let (key, modified) = (Bytes::copy_from_slice(fields.key), fields.modified);
        VersionSource { handle, key, modified, unsent: 0..version.len() }
    }

    /// The bytes that are not sent yet.
    pub(super) fn left(&self) -> usize {
        self.unsent.len()
    }

    /// Appends the next bytes, at most so many. Fails once the version is replaced and compacted.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>, max: usize) -> Result<(), Status> {
        let view = self.handle.latest().kv;
        let revision = self.modified.max(view.compacted());
        let found = view.range(&Range { revision, ..Range::of(Keys::One(self.key.clone())) });
        let version = found.ok().and_then(|mut reply| reply.records.pop());
        let part = self.unsent.start..self.unsent.end.min(self.unsent.start + max);
        let same = version.as_ref().filter(|it| record::fields(it).modified == self.modified);
        let bytes = same.and_then(|version| version.get(part.clone()));
        out.extend_from_slice(bytes.ok_or_else(super::event_source::overtaken)?);
        self.unsent.start = part.end;
        Ok(())
    }
}
