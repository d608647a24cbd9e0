//! The truth about clusters and volumes, which the judge and the operator know and no member does.

use super::actions::DiskCopy;
use crate::drivers::world::net::PEERS;
use crate::drivers::world::size;
use crate::language::Knobs;
use crate::machine::member::url;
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
    /// A member that starts as in etcd keeps its volume until its peers have applied its client URLs.
    NewMemberKeepsVolume,
}

/// A write that a cluster has acknowledged.
pub(super) struct Acknowledgement {
    /// The machine that has answered.
    pub(super) at: usize,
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
    /// Whether a member has left it by `--force-new-cluster`.
    pub(super) is_forsaken: bool,
}

impl ClusterHistory {
    pub(super) fn new(newest: View, is_ours: bool) -> ClusterHistory {
        let (led, writes, served, is_forsaken) = Default::default();
        ClusterHistory { is_ours, newest, led, writes, served, is_forsaken }
    }
}

/// What `save-snapshot` has saved.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) state: View,
    pub(super) writes: BTreeMap<i64, Bytes>,
    /// The `--initial-cluster-token` of its restores.
    pub(super) token: String,
}

#[derive(Clone, Copy, Default)]
pub(super) struct VolumeRecord {
    /// The [history](Records::clusters) and the member that have last run on its files, and until when.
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
    /// By the cluster's id. A forced cluster shares its id with the one that it has left, and so has a key of its own.
    pub(super) clusters: BTreeMap<u64, ClusterHistory>,
    /// The cluster whose data the operator wants.
    pub(super) wanted: Option<u64>,
    /// Whether the operator has asked for its recovery.
    pub(super) is_given_up: bool,
    /// Until when each member has run, on any volume.
    pub(super) ran_until: BTreeMap<NodeId, Instant>,
    /// The membership that each member has applied, as of its last run.
    pub(super) applied: BTreeMap<(u64, NodeId), Arc<Cluster>>,
    /// The peer URLs of `member add`.
    pub(super) added: BTreeSet<String>,
    /// The peer URLs for which any flags or commands have asked for a vote.
    pub(super) may_vote: BTreeSet<String>,
    /// The members that a command was meant to remove.
    pub(super) dismissed: BTreeSet<NodeId>,
    /// The peer URL of a running voter that the operator's last step has removed from a sound cluster, and when.
    pub(super) leaving: Option<(String, Instant)>,
    pub(super) snapshot: Option<Snapshot>,
    /// The machines whose processes have `--force-new-cluster`.
    pub(super) forcing: BTreeSet<usize>,
    /// The machines whose processes have ended with the list that `--initial-cluster` must have.
    pub(super) mislisted: BTreeSet<usize>,
    /// By machine, as are the next three.
    pub(super) volumes: Vec<VolumeRecord>,
    pub(super) saved: Vec<DiskCopy>,
    pub(super) booted: Vec<Instant>,
    pub(super) acknowledged: Vec<Option<Instant>>,
    /// Since when two machines that should know of each other have acknowledged writes for different clusters.
    pub(super) splits: BTreeMap<(usize, usize), Instant>,
    /// When a call from one machine to another would last have failed.
    pub(super) unreachable: BTreeMap<(usize, usize), Instant>,
    /// When links and pages were last looked at.
    pub(super) reviewed: Instant,
    /// Since when a page has wrongly said "at rest".
    pub(super) false_rest: Option<Instant>,
    pub(super) broken: Option<Assumption>,
}

impl Records {
    pub(super) fn new(knobs: &Knobs) -> Records {
        let machines = knobs.machines();
        Records {
            may_vote: (0..size(knobs.members)).map(|host| url(host, PEERS)).collect(),
            acknowledged: vec![None; machines],
            volumes: vec![VolumeRecord::default(); machines],
            saved: vec![DiskCopy::default(); machines],
            booted: vec![Instant(0); machines],
            ..Records::default()
        }
    }

    pub(super) fn wanted(&self) -> Option<&ClusterHistory> {
        self.clusters.get(&self.wanted?)
    }

    /// The key of the history whose files a machine has.
    pub(super) fn history_on(&self, at: usize) -> Option<u64> {
        self.volumes[at].member.map(|(history, _)| history)
    }

    pub(super) fn holds_wanted(&self, at: usize) -> bool {
        self.wanted.is_some() && self.history_on(at) == self.wanted
    }

    /// The key of the history in which a member runs on a machine.
    pub(super) fn history_of(&self, at: usize, cluster: u64, id: NodeId) -> u64 {
        let namesakes = self.clusters.iter().filter(|(_, it)| it.newest.cluster.id == cluster);
        let likeliest = namesakes.max_by_key(|(key, it)| {
            let is_listed = it.newest.cluster.members.contains_key(&id);
            (self.volumes[at].member == Some((**key, id)), is_listed, self.wanted == Some(**key))
        });
        likeliest.map_or(cluster, |(key, _)| *key)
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
    pub(super) fn has_majority(&self, machines: &[usize], added: &[NodeId]) -> bool {
        // A forced member has left the cluster that still lists it.
        let has_stayed = |at: usize| self.history_on(at).is_none() || self.holds_wanted(at);
        let counts = |at: &&usize| self.is_intact(**at) && has_stayed(**at);
        let intact = || machines.iter().filter(counts).map(|at| self.volumes[*at]);
        let are_most_of = |cluster: &Cluster| {
            let is_held = |id| added.contains(&id) || intact().any(|it| it.id() == Some(id));
            let held = cluster.voters().filter(|(id, _)| is_held(*id));
            held.count() * 2 > cluster.voters().count()
        };
        self.wanted().is_some_and(|it| are_most_of(&it.newest.cluster))
            && intact().filter_map(|it| it.member).any(|it| are_most_of(&self.applied[&it]))
    }
}
