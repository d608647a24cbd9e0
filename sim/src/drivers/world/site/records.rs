//! The truth about clusters and volumes, which the judge and the operator know and no member does.

use super::actions::DiskCopy;
use bytes::Bytes;
use keel_core::members::{Cluster, Member};
use keel_core::{Index, Instant, NodeId, Term, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What no raft survives. These are the judge's only excuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assumption {
    /// An old copy of a volume takes part in no election before it has caught up.
    OldCopyElectsNobody,
    /// A copy starts beside its original only with the autopilot, and while a third member hears both.
    CopiesMeet,
}

/// A write that a cluster has acknowledged.
pub(super) struct Acknowledgement {
    pub(super) cluster: u64,
    pub(super) revision: i64,
    pub(super) key: Bytes,
    pub(super) sent: Instant,
}

pub(super) struct ClusterHistory {
    pub(super) is_ours: bool,
    /// The newest state that any member has applied.
    pub(super) newest: View,
    /// The leaders that it has had.
    pub(super) led: BTreeSet<(Term, NodeId)>,
    /// The acknowledged keys, by revision.
    pub(super) writes: BTreeMap<i64, Bytes>,
    /// When the last of them was sent.
    pub(super) served: Instant,
}

#[derive(Clone, Copy, Default)]
pub(super) struct VolumeRecord {
    /// The cluster and the member that have last run on its files, and until when.
    pub(super) member: Option<(u64, NodeId)>,
    pub(super) ran_until: Instant,
    /// The id that it has drawn while it was empty.
    pub(super) drawn: Option<NodeId>,
    /// For an old copy that has started: the index from which on it has forgotten nothing.
    pub(super) owes: Option<Index>,
    pub(super) is_copy: bool,
}

impl VolumeRecord {
    pub(super) fn copied(self) -> VolumeRecord {
        VolumeRecord { is_copy: true, ..self }
    }

    pub(super) fn id(&self) -> Option<NodeId> {
        self.member.map(|(_, id)| id).or(self.drawn)
    }
}

#[derive(Default)]
pub(super) struct Records {
    pub(super) clusters: BTreeMap<u64, ClusterHistory>,
    /// The cluster whose data the operator wants.
    pub(super) wanted: Option<u64>,
    /// Whether the operator has asked for its recovery.
    pub(super) is_given_up: bool,
    /// Until when each member has run, on any volume.
    pub(super) ran_until: BTreeMap<NodeId, Instant>,
    /// The membership that each member has applied, as of its last run.
    pub(super) applied: BTreeMap<(u64, NodeId), Arc<Cluster>>,
    /// By machine, as are the next two.
    pub(super) volumes: Vec<VolumeRecord>,
    pub(super) saved: Vec<DiskCopy>,
    pub(super) booted: Vec<Instant>,
    /// When a call from one machine to another would last have failed.
    pub(super) unreachable: BTreeMap<(usize, usize), Instant>,
    /// When links and pages were last looked at.
    pub(super) reviewed: Instant,
    /// Since when a page has wrongly said "at rest".
    pub(super) false_rest: Option<Instant>,
    pub(super) broken: Option<Assumption>,
}

impl Records {
    pub(super) fn new(machines: usize) -> Records {
        Records {
            volumes: vec![VolumeRecord::default(); machines],
            saved: vec![DiskCopy::default(); machines],
            booted: vec![Instant(0); machines],
            ..Records::default()
        }
    }

    pub(super) fn wanted(&self) -> Option<&ClusterHistory> {
        self.clusters.get(&self.wanted?)
    }

    /// The entry of a volume's member in the wanted cluster.
    pub(super) fn listed(&self, volume: &VolumeRecord) -> Option<&Member> {
        self.wanted()?.newest.cluster.members.get(&volume.id()?)
    }

    /// Whether a volume remembers all that its member has done.
    pub(super) fn is_current(&self, volume: &VolumeRecord) -> bool {
        let ran_until = volume.id().and_then(|id| self.ran_until.get(&id));
        volume.owes.is_none() && ran_until.is_none_or(|until| *until == volume.ran_until)
    }

    /// Whether a machine has the current volume of a member of the wanted cluster.
    pub(super) fn is_intact(&self, at: usize) -> bool {
        self.listed(&self.volumes[at]).is_some() && self.is_current(&self.volumes[at])
    }

    /// Whether these machines have the current volumes of most of its voters, also by the membership that one of them
    /// has applied. Raft counts votes by that one, so a change that only lost members have applied is of no help.
    pub(super) fn has_majority(&self, machines: &[usize]) -> bool {
        let intact =
            || machines.iter().filter(|at| self.is_intact(**at)).map(|at| self.volumes[*at]);
        let are_most_of = |cluster: &Cluster| {
            let held = cluster.voters().filter(|(id, _)| intact().any(|it| it.id() == Some(*id)));
            held.count() * 2 > cluster.voters().count()
        };
        self.wanted().is_some_and(|it| are_most_of(&it.newest.cluster))
            && intact().filter_map(|it| it.member).any(|it| are_most_of(&self.applied[&it]))
    }
}
