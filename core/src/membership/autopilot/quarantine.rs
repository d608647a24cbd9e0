//! Quarantined copies: what each holds, when it is redundant, and when it may come back.

use super::{Health, MemberStage, Report, Survey, Wait, best_survivor, majority, wait_for_leader};
use crate::basics::{Index, NodeId, Term};
use crate::storage::wal::LogOwner;
use crate::store::Cluster;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Why files were quarantined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuarantineReason {
    /// They have no label.
    #[default]
    Unknown,
    /// Their log reaches the removal of their member.
    Removed,
    /// Only peers know of that removal. It may be the work of `--force-new-cluster`, which keeps the cluster's id
    /// and gives the indexes of lost writes to others.
    Evicted,
    /// They lack entries that the leader has, and that their member has acknowledged.
    Outdated,
    /// A recovery has made a new cluster of their whole log.
    Recovered,
    /// Their cluster has a successor that was made of other files.
    Replaced,
    /// They have committed entries that the leader contradicts.
    Diverged,
    /// They come from another place or time.
    Copied,
    /// They do not hold what was written.
    Damaged,
}

const NAMES: [(QuarantineReason, &str); 9] = [
    (QuarantineReason::Unknown, "unknown"),
    (QuarantineReason::Removed, "removed"),
    (QuarantineReason::Evicted, "evicted"),
    (QuarantineReason::Outdated, "outdated"),
    (QuarantineReason::Recovered, "recovered"),
    (QuarantineReason::Replaced, "replaced"),
    (QuarantineReason::Diverged, "diverged"),
    (QuarantineReason::Copied, "copied"),
    (QuarantineReason::Damaged, "damaged"),
];

impl QuarantineReason {
    pub(crate) fn named(name: &str) -> Option<QuarantineReason> {
        NAMES.iter().find(|(_, it)| *it == name).map(|(reason, _)| *reason)
    }

    /// Its name on the disk and for operators.
    #[must_use]
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(it, _)| *it == self).expect("each has a name").1
    }
}

/// What is known of a copy. Numbers are zero where its files could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyLabel {
    pub reason: QuarantineReason,
    pub cluster: u64,
    /// The last entry of its log.
    pub last: (Term, Index),
    /// The cluster that a recovery has made of it.
    pub successor: u64,
    /// The highest revision that its member had seen in any cluster of the deployment.
    pub reached: i64,
    /// Whether the cluster has had the alarm for the writes that it has lost.
    pub is_reported: bool,
    /// The id under which a member with damaged files has rejoined, if the cluster
    /// [continued their history](crate::membership::startup::StateSource::Join).
    pub rejoined: Option<NodeId>,
}

impl CopyLabel {
    /// Its text, which has a checksum since it can get the copy deleted.
    #[must_use]
    pub fn encode(&self) -> String {
        let CopyLabel { reason, cluster, last, successor, reached, is_reported, rejoined } = self;
        let (Term(term), Index(index)) = last;
        let rejoined = rejoined.map(|NodeId(id)| format!("rejoined {id:x}\n")).unwrap_or_default();
        let text = format!(
            "reason {}\ncluster {cluster:x}\nterm {term}\nindex {index}\nsuccessor {successor:x}\n\
             reached {reached}\nreported {is_reported}\n{rejoined}",
            reason.name()
        );
        format!("{text}crc {:x}\n", crate::storage::wal::checksum(0, &[text.as_bytes()]))
    }

    /// `None` if the text is damaged.
    #[must_use]
    pub fn decode(text: &str) -> Option<CopyLabel> {
        let values: Vec<_> = text.split_whitespace().skip(1).step_by(2).collect();
        let [reason, cluster, term, index, successor, reached, is_reported, ref rejoined @ .., _] =
            values[..]
        else {
            return None;
        };
        let label = CopyLabel {
            reason: QuarantineReason::named(reason)?,
            cluster: u64::from_str_radix(cluster, 16).ok()?,
            last: (Term(term.parse().ok()?), Index(index.parse().ok()?)),
            successor: u64::from_str_radix(successor, 16).ok()?,
            reached: reached.parse().ok()?,
            is_reported: is_reported.parse().ok()?,
            rejoined: rejoined.first().and_then(|id| u64::from_str_radix(id, 16).ok()).map(NodeId),
        };
        (label.encode() == text).then_some(label)
    }

    /// Whether this cluster has lost committed writes of the copy, and has not been told.
    #[must_use]
    pub fn needs_alarm(&self, cluster: u64) -> bool {
        self.reason == QuarantineReason::Diverged && self.cluster == cluster && !self.is_reported
    }

    /// Whether the copy may hold acknowledged writes that the surveyed cluster lacks.
    #[must_use]
    pub fn may_be_unique(&self, survey: &Survey) -> bool {
        survey.best_informed().and_then(|it| self.covered_at(it.cluster.id)).is_none()
            && !survey.own().running().is_some_and(|it| self.is_repaired_in(&it.cluster))
    }

    /// Whether its owner, and healthy voters that are a quorum of the desired size, have applied all that it holds.
    #[must_use]
    pub fn is_redundant(&self, survey: &Survey, health: &Health, size: usize) -> bool {
        if mutant!(PrunesUnproven) {
            return true;
        }
        let Some(own) = survey.own().running() else { return false };
        let Some(index) = self.covered_at(own.cluster.id) else { return false };
        let holders = own.cluster.voters().filter(|(id, member)| {
            let running = survey.at(member).and_then(Report::running);
            health.healthy.contains(id) && running.is_some_and(|it| it.applied >= index)
        });
        own.applied >= index && holders.count() >= majority(size.max(health.voters))
    }

    /// The label after a known owner has rejoined a cluster at this commit index. `None` if that is behind the files:
    /// the owner may have served a restored cluster from another volume, and a restore begins the indexes anew.
    #[must_use]
    pub fn after_repair(self, owner: LogOwner, id: NodeId, index: Index) -> Option<CopyLabel> {
        let label = CopyLabel { cluster: owner.cluster, rejoined: Some(id), ..self };
        (index >= owner.commit).then_some(label)
    }

    /// Whether a member deletes the copy when writes need its room: the state that it has applied has all writes of it.
    #[must_use]
    pub fn gives_way(&self, cluster: &Cluster, applied: Index) -> bool {
        self.is_repaired_in(cluster)
            || self.covered_at(cluster.id).is_some_and(|index| index <= applied)
    }

    /// Whether damaged files are only of use for a diagnosis. The new id was drawn at random and added after all their
    /// writes, so a state that knows it has those too. One from an older backup or a lagging survivor does not know it.
    #[must_use]
    pub fn is_repaired_in(&self, cluster: &Cluster) -> bool {
        let is_known = |id| cluster.members.contains_key(&id) || cluster.removed.contains(&id);
        self.cluster == cluster.id && self.rejoined.is_some_and(is_known)
    }

    /// The index at which a cluster has every acknowledged write of the copy.
    fn covered_at(&self, cluster: u64) -> Option<Index> {
        match self.reason {
            // Its member has joined, and was sent nothing.
            QuarantineReason::Removed if self.last.1 == Index(0) => Some(Index(0)),
            QuarantineReason::Removed | QuarantineReason::Outdated => {
                (cluster == self.cluster).then_some(self.last.1)
            }
            QuarantineReason::Recovered => (cluster == self.successor).then_some(Index(0)),
            _ => None,
        }
    }

    /// Whether the majority is lost, and a recovery would keep more from this copy than from any survivor.
    #[must_use]
    pub fn beats_survivors(&self, survey: &Survey) -> bool {
        let best = best_survivor(survey).and_then(|url| survey.reports[url].running());
        best.is_some_and(|it| it.cluster.id == self.cluster && it.last < self.last)
            && self.reason != QuarantineReason::Damaged
    }
}

/// Whether the member that has made the survey may make a new cluster of a copy: the others have no leader, cannot
/// elect one, and are not recovering.
#[must_use]
pub fn may_restore_copy(survey: &Survey) -> bool {
    let mut others = survey.clone();
    others.reports.entry(survey.me.clone()).and_modify(|it| it.stage = MemberStage::Damaged);
    !others.reports.values().any(Report::may_be_led) && wait_for_leader(&others) == Wait::Quorum
}
