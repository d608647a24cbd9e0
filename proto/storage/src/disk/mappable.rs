//! What a segment needs for commits through a mapping.
//!
//! A write to a mapped page cannot return an error, and makes the page's whole folio dirty. So the page
//! needs a block that is overwritten in place, and a folio of its own in the page cache.

use super::pace::PIECE_BYTES;
use keel_core::limits::PAGE;
use rustix::fs::{Advice, fadvise, statfs};
use rustix::param::page_size;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// ext4, XFS and tmpfs, as `statfs` names them. Others may copy on write, and then need a free block.
const OVERWRITE_IN_PLACE: [i128; 3] = [0xef53, 0x5846_5342, 0x0102_1994];

/// Whether a directory's file system overwrites blocks in place, and the kernel's pages are the log's.
pub(super) fn suits_mapping(dir: &Path) -> bool {
    page_size() == PAGE
        && statfs(dir).is_ok_and(|about| OVERWRITE_IN_PLACE.contains(&about.f_type.into()))
}

/// Replaces the folios that large writes may have left by single pages.
pub(super) fn reload_in_pages(handle: &fs::File, len: u64) -> io::Result<()> {
    fadvise(handle, 0, None, Advice::DontNeed)?;
    // Only read-ahead creates large folios.
    fadvise(handle, 0, None, Advice::Random)?;
    let mut piece = vec![0; PIECE_BYTES];
    (0..len).step_by(PIECE_BYTES).try_for_each(|at| handle.read_at(&mut piece, at).map(drop))
}
