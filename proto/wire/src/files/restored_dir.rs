//! The files of a restored data directory. They are etcd's, so both servers start on them.
//!
//! Their *mark* tells keel that no etcd has run there, so that nobody needs a way back. It is the number of the
//! database's last transaction, which every start of an etcd raises. The mark therefore needs no file of its own, and
//! cannot outlive what it states.

use super::bbolt::{Contents, Db, Export, export};
use super::wal::{WalTail, snap_file};
use bytes::Bytes;
use keel_core::members::Cluster;
use keel_core::rollback::{EtcdFile, EtcdRecord};
use keel_core::{Checkpoint, HardState, Index, NodeId, Term};
use std::sync::Arc;

/// The mark. An etcd that commits ten times a second, and is never defragmented, passes this number after five years.
pub const RESTORED_TRANSACTION: u64 = 0x6b65_656d;

/// The contents of a restored directory.
#[derive(Debug)]
pub struct RestoredFiles {
    /// The database, with the mark.
    pub database: Export,
    /// The `.snap` file and the log.
    pub others: [(EtcdFile, Bytes); 2],
}

impl RestoredFiles {
    /// The files of a member whose log ends with this state. The state must have
    /// [passed the check of its names](super::bbolt::check_names).
    #[must_use]
    pub fn of(state: &Checkpoint, member: NodeId, hard: HardState) -> RestoredFiles {
        let Checkpoint { index, term, .. } = *state;
        let records = vec![
            EtcdRecord::Snapshot { index: Index(0), term: Term(0), config: None },
            EtcdRecord::Snapshot { index, term, config: Some(state.config.clone()) },
            EtcdRecord::State(hard),
        ];
        let log = WalTail::default().begin_file((state.cluster.id, member), records);
        // etcd 3.5 reads the cluster's version there and refuses a later one, so etcd's restore names none.
        let cluster = Arc::new(Cluster { version: String::new(), ..(*state.cluster).clone() });
        let (_, snap) = snap_file(&Checkpoint { cluster, ..state.clone() });
        RestoredFiles {
            database: export(Contents::of(state)).at_transaction(RESTORED_TRANSACTION),
            others: [
                (EtcdFile::Snap { term, index }, snap),
                (EtcdFile::Log { sequence: 0, index: Index(0) }, log),
            ],
        }
    }
}

/// Whether a database has the mark.
#[must_use]
pub fn has_mark(database: &[u8]) -> bool {
    Db::open(database).is_ok_and(|db| db.transaction() == RESTORED_TRANSACTION)
}
