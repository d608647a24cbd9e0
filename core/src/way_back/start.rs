//! The way back at a start: whether the member's own files still serve, and how etcd's are first written.

use super::files::{EtcdFile, EtcdOp, EtcdRecord};
use super::planner::EtcdFilesEnd;
use crate::entry::{Entry, HardState, RawEntry};
use crate::planner::Recovered;
use crate::state::Checkpoint;
use crate::types::{Index, NodeId, Term};
use alloc::sync::Arc;
use alloc::vec;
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
    if own.owner != Some(etcds.owner) {
        return CatchUp::Import;
    }
    let base = own.checkpoint.as_ref().map_or((Index(0), Term(0)), |it| (it.index, it.term));
    let id = |entry: &RawEntry| (entry.index, entry.term);
    // Two logs with an equal entry are equal up to it.
    let has = |from: (Index, Term), entries: &[RawEntry], wanted: (Index, Term)| {
        from.0 == wanted.0 || entries.iter().map(id).any(|entry| entry == wanted)
    };
    if base.0 <= etcds.database.0 && !has(base, &own.entries, etcds.database) {
        return CatchUp::Import;
    }
    if base.0 > etcds.database.0 && !has(etcds.database, &etcds.entries, base) {
        return CatchUp::Lost;
    }
    let shared = base.0.max(etcds.database.0);
    let after = |entries: &[RawEntry]| entries.partition_point(|entry| entry.index <= shared);
    let (ours, theirs) =
        (&own.entries[after(&own.entries)..], &etcds.entries[after(&etcds.entries)..]);
    let equal = ours.iter().zip(theirs).take_while(|(one, other)| id(one) == id(other)).count();
    let entries = &theirs[equal..];
    if entries.is_empty() && ours.len() > equal || own.hard.term > etcds.hard.term {
        return CatchUp::Lost;
    }
    let commit = etcds.hard.commit.max(shared).max(own.hard.commit);
    CatchUp::Write { hard: HardState { commit, ..etcds.hard }, entries }
}

/// The operations that give a member etcd's files for the first time, and where those stand then. Until the
/// last one, no etcd starts on the directory.
#[must_use]
pub fn opening(
    state: Arc<Checkpoint>,
    hard: HardState,
    entries: &[Entry],
) -> (Vec<EtcdOp>, EtcdFilesEnd) {
    let (index, term, cluster) = (state.index, state.term, Arc::clone(&state.cluster));
    let log = EtcdFile::Log { sequence: 0, index: Index(0) };
    let mut files = vec![log, EtcdFile::Database];
    let mut records = vec![EtcdRecord::Snapshot { index: Index(0), term: Term(0), config: None }];
    if index > Index(0) {
        records.push(EtcdRecord::snapshot_of(&state));
        files.push(EtcdFile::Snap { term, index });
    }
    records.extend(entries.iter().map(|entry| EtcdRecord::Entry(entry.into())));
    let last = entries.last().map_or(index, |entry| entry.index);
    // A checkpoint may be ahead of the log that it was taken beside.
    let hard = if term > hard.term { HardState { term, vote: NodeId::NONE, ..hard } } else { hard };
    let hard = HardState { commit: hard.commit.clamp(index, last), ..hard };
    records.push(EtcdRecord::State(hard));
    let bytes = records.iter().map(EtcdRecord::bytes).sum();
    let alarms = Arc::clone(&state.alarms);
    let ops = vec![
        EtcdOp::WriteDatabase(state),
        EtcdOp::BeginLog(log, records),
        EtcdOp::UseDatabase(index),
    ];
    let files = files.into_iter().collect();
    (
        ops,
        EtcdFilesEnd {
            files,
            hard,
            last,
            file_bytes: bytes,
            log_bytes: bytes,
            database: index,
            cluster,
            alarms,
        },
    )
}
