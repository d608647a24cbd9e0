//! Voters, learners and quorums, also in joint configurations (Raft thesis §4.3).

use super::{Change, ChangeStep};
use crate::basics::{Index, NodeId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A configuration: etcd's `ConfState`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The voters of the old configuration during a joint change; otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    /// The learners.
    pub learners: BTreeSet<NodeId>,
    /// Voters of the old configuration that become learners when the joint configuration is left.
    pub learners_next: BTreeSet<NodeId>,
    /// Whether the joint configuration is left automatically.
    pub auto_leave: bool,
}

code!(struct Configuration { voters, outgoing, learners, learners_next, auto_leave });

/// The result of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tally {
    Won,
    Lost,
    Pending,
}

impl Configuration {
    /// Whether this is a joint configuration.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether a member is a voter.
    #[must_use]
    pub fn votes(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Whether a member is the only voter.
    #[doc(hidden)]
    #[must_use]
    pub fn only_voter_is(&self, id: NodeId) -> bool {
        !self.is_joint() && self.voters.len() == 1 && self.voters.contains(&id)
    }

    /// All members, which receive the log.
    pub fn everybody(&self) -> BTreeSet<NodeId> {
        self.ids().collect()
    }

    /// Like [`everybody`](Configuration::everybody), but without building a set: ids may repeat.
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> {
        let sets = [&self.voters, &self.outgoing, &self.learners, &self.learners_next];
        sets.into_iter().flatten().copied()
    }

    /// The highest index that a quorum has reached, in both halves of a joint configuration.
    pub(super) fn quorum_index(&self, reached: impl Fn(NodeId) -> Index) -> Index {
        let majority = |set: &BTreeSet<NodeId>| {
            let mut all: Vec<Index> = set.iter().map(|id| reached(*id)).collect();
            all.sort_unstable();
            let quorum = all.len() / 2 + usize::from(all.len() == 1 || !mutant!(CommitsByHalf));
            all.len().checked_sub(quorum).and_then(|at| all.get(at).copied())
        };
        // An empty half agrees to everything. Without any voters, nothing is agreed.
        match (majority(&self.voters), majority(&self.outgoing)) {
            (Some(new), Some(_)) if mutant!(NewHalfDecides) => new,
            (Some(new), Some(old)) => new.min(old),
            (Some(one), None) | (None, Some(one)) => one,
            (None, None) => Index::default(),
        }
    }

    /// The result of an election. `answer` is `None` for a voter that has not responded.
    pub(super) fn tally(&self, answer: impl Fn(NodeId) -> Option<bool>) -> Tally {
        let half = |set: &BTreeSet<NodeId>| {
            let count = |wanted| set.iter().filter(|id| answer(**id) == Some(wanted)).count();
            let quorum = set.len() / 2 + usize::from(!mutant!(ElectedByHalf));
            if set.is_empty() || count(true) >= quorum {
                Tally::Won
            } else if set.len() - count(false) < quorum {
                Tally::Lost
            } else {
                Tally::Pending
            }
        };
        match (half(&self.voters), half(&self.outgoing)) {
            (Tally::Lost, _) | (_, Tally::Lost) => Tally::Lost,
            (Tally::Won, Tally::Won) => Tally::Won,
            _ => Tally::Pending,
        }
    }

    /// Whether the members with this property are a quorum, in both halves of a joint
    /// configuration.
    pub(crate) fn is_majority(&self, one_of_them: impl Fn(NodeId) -> bool) -> bool {
        self.tally(|id| one_of_them(id).then_some(true)) == Tally::Won
    }

    /// The configuration after a change.
    #[doc(hidden)]
    #[must_use]
    pub fn after(&self, change: &Change) -> Configuration {
        let mut next = self.clone();
        if change.leaves_joint() {
            next.leave();
            return next;
        }
        if change.enters_joint() {
            next.outgoing = next.voters.clone();
            next.auto_leave = change.auto_leave;
        }
        for step in &change.steps {
            next.apply(*step);
        }
        next
    }

    fn leave(&mut self) {
        self.outgoing.clear();
        self.auto_leave = false;
        let promised = core::mem::take(&mut self.learners_next);
        self.learners.extend(promised);
    }

    fn apply(&mut self, step: ChangeStep) {
        match step {
            ChangeStep::AddVoter(id) => {
                self.learners.remove(&id);
                self.learners_next.remove(&id);
                self.voters.insert(id);
            }
            ChangeStep::AddLearner(id) if mutant!(LearnersVote) => {
                self.voters.insert(id);
            }
            ChangeStep::AddLearner(id) => {
                self.voters.remove(&id);
                if self.outgoing.contains(&id) {
                    // The member still votes in the old half, so it cannot be a learner yet.
                    self.learners_next.insert(id);
                } else {
                    self.learners.insert(id);
                }
            }
            ChangeStep::Remove(id) if mutant!(RemovedVote) && self.votes(id) => {}
            ChangeStep::Remove(id) => {
                self.voters.remove(&id);
                self.learners.remove(&id);
                self.learners_next.remove(&id);
            }
            ChangeStep::Update(_) => {}
        }
    }
}

#[doc(hidden)]
impl Change {
    /// Whether this is the empty change that ends a joint configuration.
    #[must_use]
    pub fn leaves_joint(&self) -> bool {
        self.v2 && self.steps.is_empty() && !self.explicit
    }

    /// Whether the change uses a joint configuration.
    #[must_use]
    pub fn enters_joint(&self) -> bool {
        self.v2 && (self.explicit || self.steps.len() > 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let config = Configuration {
            voters: ids(&[1, 2, 3]),
            outgoing: ids(&[3, 4, 5]),
            ..Configuration::default()
        };
        let reached = |id: NodeId| Index(if id.0 <= 3 { 10 } else { 1 });
        assert_eq!(config.quorum_index(reached), Index(1));
        assert_eq!(config.tally(|id| (id.0 <= 3).then_some(true)), Tally::Pending);
        assert_eq!(config.tally(|id| Some(id.0 <= 4)), Tally::Won);
        assert_eq!(config.tally(|id| (id.0 >= 4).then_some(false)), Tally::Lost);
    }

    #[test]
    fn a_voter_that_becomes_a_learner_waits_for_the_end_of_the_joint_change() {
        let old = Configuration { voters: ids(&[1, 2, 3]), ..Configuration::default() };
        let steps = vec![ChangeStep::AddLearner(NodeId(3)), ChangeStep::AddVoter(NodeId(4))];
        let change = Change { v2: true, steps, auto_leave: true, ..Change::default() };
        let joint = old.after(&change);
        assert_eq!((&joint.voters, &joint.outgoing), (&ids(&[1, 2, 4]), &ids(&[1, 2, 3])));
        assert_eq!((&joint.learners, &joint.learners_next), (&ids(&[]), &ids(&[3])));
        let end = joint.after(&Change { v2: true, ..Change::default() });
        assert_eq!((&end.learners, end.is_joint()), (&ids(&[3]), false));
    }

    #[test]
    fn nobody_agrees_to_nothing() {
        assert_eq!(Configuration::default().quorum_index(|_| Index(5)), Index(0));
    }
}
