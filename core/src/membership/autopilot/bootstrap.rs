//! The first state of a cluster: empty, restored, or recovered from a survivor.

use crate::archive::digest;
use crate::basics::NodeId;
use crate::command::{Member, Write};
use crate::node::begin_anew;
use crate::store::mvcc::Store;
use crate::store::{Checkpoint, Cluster, Restored};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;

/// By how much a restore or recovery raises the revision. Clients may have seen later revisions than the state
/// has, and must not see one twice.
pub const REVISION_BUMP: u64 = 1_000_000_000;

/// The bump for a state at `revision`, in a deployment that has `reached` a revision with any of its clusters.
#[must_use]
pub fn revision_bump(revision: i64, reached: i64) -> u64 {
    REVISION_BUMP + reached.max(revision).abs_diff(revision)
}

/// The state before the first write.
#[must_use]
pub fn empty_state() -> Checkpoint {
    let (index, term, leases, alarms, cluster, auth, config) = Default::default();
    Restored { index, term, store: Store::new(), leases, alarms, cluster, auth, config }
        .checkpoint()
}

/// How a cluster was made of another one's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    /// By `etcdctl autopilot recover` or `quarantine restore`.
    Recovery,
    /// By `--autopilot-restore-from`.
    NamedRestore,
    /// By `--autopilot-restore`, for which no operator has looked whether the source still runs.
    AutomaticRestore,
}

impl Descent {
    /// Every kind.
    pub const ALL: [Descent; 3] =
        [Descent::Recovery, Descent::NamedRestore, Descent::AutomaticRestore];

    /// What stands for the id of the source, or of one of its members, among the new cluster's removed ids. etcd
    /// and all releases keep those, and pass them on to new members.
    #[must_use]
    pub fn mark(self, source: NodeId) -> NodeId {
        let name = match self {
            Descent::Recovery => "recovery",
            Descent::NamedRestore => "named restore",
            Descent::AutomaticRestore => "automatic restore",
        };
        NodeId(digest(&format!("{name} of {source}")).max(1))
    }

    /// Prepares a state for [`first_state`]. A backup loses its ids, so that they do not count as removed: their
    /// owners may have newer data.
    pub fn record(self, state: &mut Checkpoint) {
        let source = Arc::make_mut(&mut state.cluster);
        // A snapshot names only the members.
        let ids = source.members.keys().copied().chain([NodeId(source.id)]);
        source.removed.extend(ids.filter(|id| *id != NodeId::NONE).map(|id| self.mark(id)));
        if self != Descent::Recovery && !mutant!(BackupEvictsSource) {
            source.id = 0;
            source.members.clear();
        }
    }
}

/// The first log write and checkpoint of a cluster with this id and these members. The state's former cluster
/// counts as removed, by its own id and by its members': one that comes back learns that its data is not wanted,
/// also if it joined later than this state knows.
#[must_use]
pub fn first_state(
    state: &Checkpoint,
    id: u64,
    members: BTreeMap<NodeId, Member>,
) -> (Write, Arc<Checkpoint>) {
    let former = &state.cluster;
    let cluster = Some(NodeId(former.id)).filter(|it| *it != NodeId::NONE);
    let removed = former.removed.iter().chain(former.members.keys()).chain(&cluster);
    // A founder that never got the former cluster's state still has the id under which that one listed it.
    let removed = removed.filter(|id| !members.contains_key(id)).copied().collect();
    begin_anew(state, Cluster { id, members, removed, ..Cluster::default() })
}

/// The members of the cluster that a survivor makes of itself: it alone, under a new id.
#[must_use]
pub fn successor(id: NodeId, url: &str) -> BTreeMap<NodeId, Member> {
    BTreeMap::from([(id, Member { peer_urls: [url.into()].into(), ..Member::default() })])
}
