//! etcd's files, and the operations on them. Their bytes are the business of `proto/wire`.

use crate::basics::{Index, Term};
use crate::command::{HardState, RawEntry};
use crate::raft::Configuration;
use crate::store::Checkpoint;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// A file of the way back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EtcdFile {
    /// A file of the log.
    Log {
        /// One more than that of the file before.
        sequence: u64,
        /// etcd reads the log after a snapshot from the last file whose index is not above the snapshot's.
        index: Index,
    },
    /// The members as of a snapshot.
    Snap {
        /// The term of its last entry.
        term: Term,
        /// Its last entry.
        index: Index,
    },
    /// A database that has not taken its place.
    NewDatabase(Index),
    /// The database.
    Database,
    /// Ours: it says that the way back is open, and to which version.
    Marker,
}

/// A record of etcd's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdRecord {
    /// An entry. It replaces one with the same index, and all after that.
    Entry(RawEntry),
    /// The hard state.
    State(HardState),
    /// A database holds the state up to an entry. The record counts once the commit index has reached it.
    Snapshot {
        /// That entry.
        index: Index,
        /// Its term.
        term: Term,
        /// Raft's configuration; `None` at the beginning of the log.
        config: Option<Configuration>,
    },
}

impl EtcdRecord {
    pub(super) fn snapshot_of(state: &Checkpoint) -> EtcdRecord {
        let config = Some(state.config.clone());
        EtcdRecord::Snapshot { index: state.index, term: state.term, config }
    }

    /// About what it takes in a file.
    pub(super) fn bytes(&self) -> u64 {
        const FRAME_BYTES: u64 = 40;
        match self {
            EtcdRecord::Entry(entry) => FRAME_BYTES + entry.bytes.len() as u64,
            EtcdRecord::State(_) | EtcdRecord::Snapshot { .. } => FRAME_BYTES,
        }
    }
}

/// An operation, which is durable when it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdOp {
    /// Continue the log in a new file, which gets its name when it has these records.
    BeginLog(EtcdFile, Vec<EtcdRecord>),
    /// Append to the log.
    Append(Vec<EtcdRecord>),
    /// Write a state as [`EtcdFile::NewDatabase`] and [`EtcdFile::Snap`].
    WriteDatabase(Arc<Checkpoint>),
    /// Rename [`EtcdFile::NewDatabase`] to [`EtcdFile::Database`].
    UseDatabase(Index),
    /// Remove a file.
    Remove(EtcdFile),
}

/// When the log continues in a new file, and when the database is written anew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollbackOptions {
    /// The size of a file of the log.
    pub file_bytes: u64,
    /// The log after the database may be as large as the store, but always as large as one file, and never
    /// larger than this: etcd holds it in memory at its start.
    pub log_bytes_max: u64,
    /// The most entries after the database, which bound the time that etcd needs to replay them.
    pub entries_max: u64,
    /// For how long the database may lack an applied entry.
    pub age_max: Duration,
}

impl Default for RollbackOptions {
    fn default() -> RollbackOptions {
        RollbackOptions {
            file_bytes: 64_000_000,
            log_bytes_max: 1 << 30,
            entries_max: 500_000,
            age_max: Duration::from_secs(30 * 60),
        }
    }
}
