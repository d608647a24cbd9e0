//! The archive's place in the server: whose turn it is to write, what the log keeps for it, and its end.

use crate::{Handle, Metrics};
use keel_core::archive::{ArchiveLabel, ArchiveOwner};
use keel_core::command::{AlarmAction, Command};
use keel_core::{Index, NodeId, Status, Ticket};
use keel_host::{Failure, Logger, Stop, Time};
use keel_wire::messages::convert::propose;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How long a member that stops waits for the last entries to be archived.
const FINISH_MAX: Duration = Duration::from_secs(5);

/// Writes an archive of the cluster, on a thread of its own.
pub trait ArchiveWriter: Debug + Send + Sync {
    /// Starts the thread.
    ///
    /// # Errors
    ///
    /// Why it cannot start.
    fn start(&self, parts: ArchiveParts) -> Result<(), Failure>;
}

/// What the archive's thread needs.
#[derive(Debug)]
pub struct ArchiveParts {
    /// Sends requests to the node.
    pub handle: Handle,
    /// What it shares with the driver.
    pub turn: ArchiveTurn,
    /// The cluster's id.
    pub cluster: u64,
    /// This member's id.
    pub member: NodeId,
    /// The directory of the log.
    pub log_dir: PathBuf,
    /// The server's log.
    pub logger: Logger,
    /// The server's metrics.
    pub metrics: Metrics,
    /// Tells the thread to archive the last entries and end.
    pub finish: Stop,
    /// Set by the thread when it has done so.
    pub finished: Stop,
}

impl ArchiveParts {
    /// What the archive must say about the cluster as it is now.
    #[must_use]
    pub fn labels(&self) -> BTreeSet<ArchiveLabel> {
        self.turn.0.owner.labels(&self.handle.latest().cluster)
    }

    /// Whether the member's volume may be a copy of another deployment's.
    #[must_use]
    pub fn may_be_clone(&self, stored: &BTreeSet<ArchiveLabel>) -> bool {
        self.turn.0.owner.may_be_clone(&self.handle.latest().cluster, stored)
    }

    /// Commits a command that changes nothing: a request for the alarms. Returns whether it was applied.
    pub async fn commit_nothing(&self) -> bool {
        let command = Command::Alarm { action: AlarmAction::Get, member: NodeId::NONE, kind: None };
        let alarm = Some(pb::AlarmRequest::default());
        let request = pb::InternalRaftRequest { alarm, ..Default::default() };
        match propose(Ticket(self.handle.next_id()), command, request, None, usize::MAX) {
            Ok(proposal) => self.handle.propose(proposal).await.is_ok(),
            Err(_) => false,
        }
    }
}

/// What the driver and the archive's thread tell each other.
#[derive(Clone, Debug, Default)]
pub struct ArchiveTurn(Arc<SharedTurn>);

#[derive(Debug, Default)]
struct SharedTurn {
    owner: ArchiveOwner,
    writes: AtomicBool,
    needed_after: AtomicU64,
    must_give_way: AtomicBool,
}

impl ArchiveTurn {
    pub(super) fn new(owner: ArchiveOwner) -> ArchiveTurn {
        ArchiveTurn(Arc::new(SharedTurn { owner, ..SharedTurn::default() }))
    }

    /// Whether it is this member's turn to write.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.0.writes.load(Ordering::Relaxed)
    }

    /// The log must keep the entries after this one.
    pub fn keep_after(&self, index: Index) {
        self.0.needed_after.store(index.0, Ordering::Relaxed);
    }

    pub(super) fn needed_after(&self) -> Index {
        Index(self.0.needed_after.load(Ordering::Relaxed))
    }

    /// Whether the archive must hold no snapshot, because writes need the room of its files.
    #[must_use]
    pub fn must_give_way(&self) -> bool {
        self.0.must_give_way.load(Ordering::Relaxed)
    }

    pub(super) fn demand_room(&self, is_needed: bool) {
        self.0.must_give_way.store(is_needed, Ordering::Relaxed);
    }

    /// Decides whose turn it is. The leader writes: no other member has a newer log. A leader of etcd's
    /// cannot, and then the first one of `able` does, the connected peers that can.
    pub(super) fn decide(&self, status: Status, able: impl IntoIterator<Item = NodeId>) {
        let Status { id, leader, .. } = status;
        let writes = match leader {
            NodeId::NONE => false,
            leader if leader == id => true,
            leader => able.into_iter().all(|peer| peer != leader && peer > id),
        };
        self.0.writes.store(writes, Ordering::Relaxed);
    }
}

/// The end of the archive's thread, as the server sees it.
#[derive(Debug)]
pub(super) struct ArchiveEnd {
    pub(super) finish: Stop,
    pub(super) finished: Stop,
}

impl ArchiveEnd {
    /// Waits until the last entries are archived, with a timeout. After the next start the archive goes on
    /// where it ends, but there may be none.
    pub(super) async fn finish(self, time: &impl Time) {
        self.finish.trigger();
        let _ = time.within(FINISH_MAX, self.finished.triggered()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_writes_and_it_is_the_leader_if_that_can() {
        // This member, the leader, the peers that can write; whether it is this member's turn.
        for (me, leader, able, writes) in [
            (1, 1, &[2, 3][..], true),
            (2, 1, &[1, 3], false),
            (2, 0, &[3], false),
            (2, 1, &[3], true),
            (3, 1, &[2], false),
            (3, 1, &[], true),
        ] {
            let turn = ArchiveTurn::default();
            let status = Status { id: NodeId(me), leader: NodeId(leader), ..Status::default() };
            turn.decide(status, able.iter().copied().map(NodeId));
            assert_eq!(
                turn.writes(),
                writes,
                "{me} of a cluster that {leader} leads, with {able:?}"
            );
        }
    }
}
