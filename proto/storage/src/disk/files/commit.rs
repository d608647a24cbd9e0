//! Writes a commit's batch: through the mapped tail of the log, or with `pwrite`.

use super::Files;
use crate::disk::map::MappedTail;
use crate::tuning::{ThreadBlocks, thread_blocks};
use bytes::Bytes;
use keel_core::limits::PAGE;
use keel_core::storage::disk::File;
use keel_core::storage::wal::GroupCommit;
use keel_host::disk::{CommitMethod, DiskFailure};
use std::sync::PoisonError;

/// What a mapped write may make dirty beyond its own pages: the block with the file's times, and one more. More
/// means large folios, which another program's read-ahead has left.
const METADATA_BYTES: usize = 2 * PAGE;

impl Files {
    pub(super) fn write_batch(
        &self,
        file: File,
        at: u64,
        pieces: &[Bytes],
    ) -> Result<(), DiskFailure> {
        let handle = self.handle(file)?;
        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        tail.take_if(|tail| !tail.is_of(&handle));
        let is_auto = self.method == CommitMethod::Auto;
        if self.method == CommitMethod::Pwrite || is_auto && !self.is_mappable(file) {
            return self.write(file, at, pieces);
        }
        let mapped = tail.take().map_or_else(|| MappedTail::map(file, handle), Ok);
        let tail = tail.insert(mapped.map_err(|e| self.failure("map", file, e))?);
        let len = pieces.iter().map(Bytes::len).sum();
        tail.wait_until_thawed();
        let checked = tail.begin_check(at, len).filter(|_| is_auto);
        let is_fit = tail.covers(at, len) && checked.is_none_or(|len| tail.is_in_memory(at, len));
        // A large batch would take a fault for each of its pages.
        let is_mappable = if is_fit && !(is_auto && GroupCommit::is_large(len as u64)) {
            let before = checked.map(|_| thread_blocks());
            tail.write(at, pieces).map_err(|e| self.failure("write", file, e))?;
            let blocks = before.map(|before| thread_blocks().since(before));
            blocks.is_none_or(|it| {
                it.read == 0 && it.dirtied <= (len + METADATA_BYTES) / ThreadBlocks::BYTES
            })
        } else {
            self.write(file, at, pieces)?;
            is_fit
        };
        if !is_mappable {
            self.mark_unmappable(file);
        }
        Ok(())
    }

    pub(in crate::disk) fn unmap_tail(&self) {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}
