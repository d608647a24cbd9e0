//! The choice between both copies as version 0.2.0 has published it, for a log that is in memory.

use super::choice::{CopyChoice, EtcdOutline, NewestCopy, choose_copy};
use super::overlap::Divergence;
use crate::basics::{Index, NodeId, Term};
use crate::command::{HardState, RawEntry};
use crate::storage::planner::Recovered;
use alloc::vec::Vec;

/// What etcd's files hold.
#[derive(Clone, Debug)]
pub struct EtcdLog {
    /// The ids of the cluster and the member.
    pub owner: (u64, NodeId),
    /// The hard state.
    pub hard: HardState,
    /// The last entry in the database.
    pub database: (Index, Term),
    /// The entries after it.
    pub entries: Vec<RawEntry>,
}

/// How the member's own files get to the end of etcd's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatchUp<'a> {
    /// With one write to their log.
    Write {
        /// The hard state.
        hard: HardState,
        /// They replace the member's own from their first index on.
        entries: &'a [RawEntry],
    },
    /// They do not reach as far as the database, which has to be imported.
    Import,
    /// They are ahead, so etcd's files have lost something that was durable.
    Lost,
}

/// Compares the files, if no etcd has run since the member has written both.
#[must_use]
pub fn catch_up<'a>(own: &Recovered, etcds: &'a EtcdLog) -> CatchUp<'a> {
    let &EtcdLog { owner, hard, database, ref entries } = etcds;
    let last = entries.last().map_or(database, |entry| (entry.index, entry.term));
    let (base, database) = (database.0, Some(database));
    let outline = EtcdOutline {
        owner,
        hard,
        database,
        base,
        last,
        has_etcd_run: false,
        is_sole_member: false,
    };
    match choose_copy(own, &outline, entries.iter().cloned()) {
        Ok(CopyChoice { newest: NewestCopy::OwnCaughtUp, shared, hard }) => {
            let entries = &entries[entries.partition_point(|entry| entry.index <= shared)..];
            CatchUp::Write { hard, entries }
        }
        Ok(CopyChoice { newest: NewestCopy::Etcd, .. }) | Err(Divergence::Member) => {
            CatchUp::Import
        }
        Ok(CopyChoice { newest: NewestCopy::OwnAhead | NewestCopy::OwnAlone, .. }) | Err(_) => {
            CatchUp::Lost
        }
    }
}
