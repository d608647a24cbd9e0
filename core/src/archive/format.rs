//! When an archive is compressed.
//!
//! Format 2 has the names of format 1, and may hold compressed log objects and pieces. Each writer has one format, and
//! members with different settings take turns in one timeline. A writer of format 1 judges a log object by its size, and
//! would take a compressed one for a truncated one. So no log object is compressed while the newest heartbeat is of
//! format 1. A heartbeat of format 2 makes such a writer take a checkpoint, and it checks none of the objects before that.

use super::heartbeat::Heartbeat;
use super::log_object::COMPRESSED_RUN_HEADER;
use alloc::vec::Vec;
use bytes::Bytes;

/// Larger objects are not compressed, so a reader never has to decompress more than this.
pub const DECOMPRESSED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Compression must save one part in this many, or the object is stored as it is.
const SAVED_FRACTION: usize = 8;

/// Compresses bytes into one Zstandard frame of at most the given size; `None` if they do not fit.
pub type Compress = fn(&[u8], usize) -> Option<Vec<u8>>;

/// A version of the archive's format. A program that reads one also reads the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveFormat {
    /// Format 1: nothing is compressed.
    Plain = 1,
    /// Format 2: log objects and pieces may be compressed.
    Compressed = 2,
}

/// The format of a timeline, as its writer tracks it.
#[derive(Debug)]
pub(super) struct TimelineFormat {
    compress: Option<Compress>,
    /// Whether the newest heartbeat is of format 1.
    has_plain_heartbeat: bool,
}

impl TimelineFormat {
    pub(super) fn new(compress: Option<Compress>, newest: Option<Heartbeat>) -> TimelineFormat {
        let stored = newest.map(|heartbeat| heartbeat.format());
        TimelineFormat { compress, has_plain_heartbeat: stored == Some(ArchiveFormat::Plain) }
    }

    /// The format of this writer's checkpoints and heartbeats.
    pub(super) fn written(&self) -> ArchiveFormat {
        if self.compress.is_some() { ArchiveFormat::Compressed } else { ArchiveFormat::Plain }
    }

    /// The last writer's heartbeat as this one reads it. A writer of format 1 leaves it masked, so it never relies on a
    /// checkpoint of format 2.
    pub(super) fn inherit(&self, heartbeat: Heartbeat) -> Heartbeat {
        match self.written() {
            ArchiveFormat::Plain => heartbeat,
            ArchiveFormat::Compressed => heartbeat.unmasked(),
        }
    }

    pub(super) fn on_heartbeat(&mut self, heartbeat: &Heartbeat) {
        self.has_plain_heartbeat = heartbeat.format() == ArchiveFormat::Plain;
    }

    /// A log object as it is sent to the store.
    pub(super) fn pack_run(&self, run: Bytes) -> Bytes {
        if self.has_plain_heartbeat { run } else { self.pack(COMPRESSED_RUN_HEADER, run) }
    }

    /// A piece of a checkpoint as it is sent to the store. It has no header, so the `zstd` tool reads it.
    pub(super) fn pack_piece(&self, piece: Bytes) -> Bytes {
        self.pack(&[], piece)
    }

    fn pack(&self, header: &[u8], plain: Bytes) -> Bytes {
        let Some(compress) = self.compress.filter(|_| plain.len() <= DECOMPRESSED_BYTES_MAX) else {
            return plain;
        };
        let room = plain.len().saturating_sub(plain.len().div_ceil(SAVED_FRACTION) + header.len());
        let Some(frame) = compress(&plain, room) else { return plain };
        // The copy below must not add to the peak of memory.
        drop(plain);
        [header, &frame].concat().into()
    }
}
