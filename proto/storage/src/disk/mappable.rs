//! What a segment needs for commits through a mapping.
//!
//! A write to a mapped page cannot return an error, and makes the page's whole folio dirty. So the page
//! needs a block that is overwritten in place, and a folio of its own in the page cache.

use super::pace::PIECE_BYTES;
use crate::tuning;
use keel_core::limits::PAGE;
use rustix::param::page_size;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Whether a directory's file system overwrites blocks in place, and the kernel's pages are the log's.
pub(super) fn suits_mapping(dir: &Path) -> bool {
    page_size() == PAGE && tuning::overwrites_in_place(dir)
}

/// Replaces the folios that large writes may have left by single pages.
pub(super) fn reload_in_pages(handle: &fs::File, len: u64) -> io::Result<()> {
    tuning::evict(handle);
    // Only read-ahead creates large folios.
    tuning::disable_read_ahead(handle);
    let mut piece = vec![0; PIECE_BYTES];
    (0..len).step_by(PIECE_BYTES).try_for_each(|at| handle.read_at(&mut piece, at).map(drop))
}
