//! When an archive is compressed.
//!
//! Format 2 has the names of format 1, and may hold compressed log objects and pieces. Versions up to 0.3.0
//! cannot read those, and their writers would take a compressed log object for a truncated one. Three rules
//! keep an archive usable for them:
//!
//! 1. A writer compresses only after every member has said that it reads format 2.
//! 2. No log object is compressed while the newest heartbeat is of format 1. A heartbeat of format 2 makes
//!    an older writer take a checkpoint, and so it checks none of the objects before that.
//! 3. When an older member appears, the writer stops compressing and takes a checkpoint. From that one on, the
//!    timeline is of format 1 again.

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

/// What the members of a cluster allow its writer to do.
#[derive(Clone, Copy, Debug)]
pub(super) struct FormatSupport {
    compress: Compress,
    /// The newest format that all members read; `None` if that depends on one that has not been heard from.
    common: Option<ArchiveFormat>,
}

impl FormatSupport {
    /// For a driver that has no compressor.
    pub(super) const PLAIN: FormatSupport =
        FormatSupport { compress: |_, _| None, common: Some(ArchiveFormat::Plain) };

    pub(super) fn new(compress: Compress, peers: &[Option<ArchiveFormat>]) -> FormatSupport {
        let has_older = peers.contains(&Some(ArchiveFormat::Plain));
        let common = match has_older && !mutant!(CompressesBesideOlderMember) {
            true => Some(ArchiveFormat::Plain),
            false => (!peers.contains(&None)).then_some(ArchiveFormat::Compressed),
        };
        FormatSupport { compress, common }
    }
}

/// The format of a timeline, as its writer tracks it.
#[derive(Debug)]
pub(super) struct TimelineFormat {
    compress: Compress,
    /// The format of new objects.
    current: ArchiveFormat,
    /// The newest format that was current since the last snapshot was taken.
    since_snapshot: ArchiveFormat,
    /// The same for the last complete checkpoint. A restore of the newest point needs this format.
    since_checkpoint: ArchiveFormat,
    /// Whether the newest heartbeat, or one that is on its way, may be of format 1.
    has_plain_heartbeat: bool,
}

impl TimelineFormat {
    /// While a member has not been heard from, a timeline keeps the format of its newest heartbeat.
    pub(super) fn new(support: FormatSupport, newest: Option<Heartbeat>) -> TimelineFormat {
        let stored = newest.map(|heartbeat| heartbeat.format());
        let current = support.common.or(stored).unwrap_or(ArchiveFormat::Plain);
        TimelineFormat {
            compress: support.compress,
            current,
            since_snapshot: current,
            since_checkpoint: current,
            has_plain_heartbeat: [stored, Some(current)].contains(&Some(ArchiveFormat::Plain)),
        }
    }

    /// The last writer's heartbeat as this one reads it. A writer of format 1 reads it as older versions do, so
    /// it never relies on a checkpoint of format 2.
    pub(super) fn inherit(&self, heartbeat: Heartbeat) -> Heartbeat {
        match self.current {
            ArchiveFormat::Plain => heartbeat,
            ArchiveFormat::Compressed => heartbeat.unmasked(),
        }
    }

    pub(super) fn set_support(&mut self, support: FormatSupport) {
        self.compress = support.compress;
        self.current = support.common.unwrap_or(self.current);
        self.since_snapshot = self.since_snapshot.max(self.current);
        self.since_checkpoint = self.since_checkpoint.max(self.current);
    }

    pub(super) fn on_snapshot(&mut self) {
        self.since_snapshot = self.current;
    }

    pub(super) fn on_checkpoint(&mut self) {
        self.since_checkpoint = self.since_snapshot;
        self.has_plain_heartbeat |= self.since_checkpoint == ArchiveFormat::Plain;
    }

    pub(super) fn on_heartbeat(&mut self, heartbeat: &Heartbeat) {
        self.has_plain_heartbeat = heartbeat.format() == ArchiveFormat::Plain;
    }

    /// Whether a member cannot restore the newest point until there is another checkpoint.
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.since_checkpoint > self.current
    }

    pub(super) fn of_manifest(&self) -> ArchiveFormat {
        self.since_snapshot
    }

    pub(super) fn of_heartbeat(&self) -> ArchiveFormat {
        self.since_checkpoint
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
        if self.current == ArchiveFormat::Plain || plain.len() > DECOMPRESSED_BYTES_MAX {
            return plain;
        }
        let room = plain.len().saturating_sub(plain.len().div_ceil(SAVED_FRACTION) + header.len());
        let Some(frame) = (self.compress)(&plain, room) else { return plain };
        // The copy below must not add to the peak of memory.
        drop(plain);
        [header, &frame].concat().into()
    }
}
