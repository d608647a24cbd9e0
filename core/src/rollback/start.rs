//! How etcd's files are first written.

use super::files::{EtcdFile, EtcdOp, EtcdRecord};
use super::login::for_etcd;
use super::planner::EtcdFilesEnd;
use crate::basics::{Index, NodeId, Term};
use crate::command::{Entry, HardState};
use crate::store::Checkpoint;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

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
    records.extend(entries.iter().map(for_etcd).map(EtcdRecord::Entry));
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
