//! etcd's write-ahead log.
//!
//! ```text
//!   files' bytes ─► frame (length, checksum) ─► WalRecord ─► WalStream, or Wal (all in memory)
//!   WalRecord ─► WalWriter ─► bytes of files, which etcd's own tools and servers read
//! ```
//!
//! The server's own log has another format: this one is for exchange with etcd.

mod frame;
mod read;
mod scan;
mod snap;
mod stream;
mod tail;
mod write;

pub use read::Wal;
pub(crate) use read::applied_config;
#[doc(hidden)]
pub use snap::is_snap_intact;
pub use snap::snap_file;
#[doc(hidden)]
pub use stream::WalStream;
pub use tail::WalTail;
pub use write::WalWriter;

use keel_core::raft::Configuration;
use keel_core::{HardState, Index, RawEntry, Term};
use thiserror::Error;

/// A record of the log.
#[derive(Clone, Debug, PartialEq)]
pub enum WalRecord {
    /// Which member's log it is.
    Metadata {
        /// The member's id.
        node: u64,
        /// The cluster's id.
        cluster: u64,
    },
    /// An entry. If its index has occurred before, it replaces that entry and all after it.
    Entry(RawEntry),
    /// The hard state.
    State(HardState),
    /// The checksum so far: the first record of each file.
    Checksum(u32),
    /// The database holds the state up to an index.
    Snapshot(Snapshot),
}

/// A point from which a member can start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The index of the last entry that it includes.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The raft configuration as of that entry; `None` at the log's beginning.
    pub config: Option<Configuration>,
}

/// Damage in a log.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{file} is damaged at offset {at}: {why}")]
pub struct WalDamage {
    /// The file's name.
    pub file: String,
    /// The offset of the record, in bytes from the file's start.
    pub at: u64,
    /// What is wrong with it.
    pub why: &'static str,
}

/// A file's name: its sequence number, and the index that its first entry was to have.
#[must_use]
pub fn name(sequence: u64, index: u64) -> String {
    format!("{sequence:016x}-{index:016x}.wal")
}

/// Parses what [`name`] writes.
#[must_use]
pub fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    let number =
        |text: &str| (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok()).flatten();
    Some((number(sequence)?, number(index)?))
}
