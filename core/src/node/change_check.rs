//! The checks of a membership change before it is proposed, which depend on this member's links and flags.

use super::Config;
use super::links::PeerLinks;
use crate::basics::{Instant, NodeId};
use crate::command::Refusal;
use crate::raft::{Change, ChangeStep, Raft};
use crate::store::Cluster;

/// A learner can be promoted once its log reaches this many tenths of the leader's last index.
const READY_TENTHS: u64 = 9;

/// What the checks look at.
pub(super) struct ChangeCheck<'a> {
    pub(super) now: Instant,
    pub(super) leads: bool,
    pub(super) config: &'a Config,
    pub(super) cluster: &'a Cluster,
    pub(super) links: &'a PeerLinks,
    pub(super) raft: &'a Raft,
}

impl ChangeCheck<'_> {
    /// The checks before a proposal, in etcd's order.
    pub(super) fn check(&self, change: &Change) -> Result<(), Refusal> {
        if change.promote && !self.leads {
            return Err(Refusal::NotLeader);
        }
        let Some(&step) = change.steps.first() else { return Ok(()) };
        match step {
            ChangeStep::AddVoter(id) if change.promote => self.check_promotion(id),
            ChangeStep::AddVoter(_) | ChangeStep::AddLearner(_) if !self.config.strict_reconfig => {
                Ok(())
            }
            ChangeStep::AddVoter(_) => {
                let (voters, started) = self.voters_without(NodeId::NONE);
                let first_joiner = started == 1 && voters == 1;
                if !first_joiner && started < majority(voters + 1) {
                    return Err(Refusal::NotEnoughStarted);
                }
                self.check_quorum_with(1)
            }
            ChangeStep::AddLearner(_) => self.check_quorum_with(0),
            ChangeStep::Remove(id) => self.check_removal(id),
            ChangeStep::Update(_) => Ok(()),
        }
    }

    fn check_promotion(&self, id: NodeId) -> Result<(), Refusal> {
        let mine = self.raft.matched(self.config.id).unwrap_or_default();
        let theirs = self.raft.matched(id).ok_or(Refusal::MemberNotFound)?;
        let is_learner = self.cluster.members.get(&id).is_some_and(|member| member.learner);
        if is_learner && theirs.0 * 10 < mine.0 * READY_TENTHS {
            return Err(Refusal::LearnerNotReady);
        }
        let (voters, started) = self.voters_without(NodeId::NONE);
        if self.config.strict_reconfig && started + 1 < majority(voters + 1) {
            return Err(Refusal::NotEnoughStarted);
        }
        Ok(())
    }

    fn check_removal(&self, id: NodeId) -> Result<(), Refusal> {
        let known = self.cluster.members.get(&id);
        // Without a voter the cluster could never change again.
        let is_checked = self.config.strict_reconfig || self.raft.config().only_voter_is(id);
        if !is_checked || known.is_some_and(|member| member.learner) {
            return Ok(());
        }
        let (voters, started) = self.voters_without(id);
        if started < majority(voters) {
            return Err(Refusal::NotEnoughStarted);
        }
        let me = self.config.id;
        // A voter that is not connected does not help to form a quorum, so its removal costs
        // nothing. Whether a member exists is checked when the change is applied.
        if id != me && (known.is_none() || !self.links.is_up(id)) {
            return Ok(());
        }
        let all = self.cluster.voters().count();
        if self.connected_voters().saturating_sub(1) < 1 + all.saturating_sub(1) / 2 {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    /// The number of voters besides this one, and how many of them have ever started.
    fn voters_without(&self, id: NodeId) -> (usize, usize) {
        let voters = || self.cluster.voters().filter(|(voter, _)| *voter != id);
        (voters().count(), voters().filter(|(_, member)| member.is_started()).count())
    }

    fn connected_voters(&self) -> usize {
        self.cluster.voters().filter(|(id, _)| self.is_connected(*id)).count()
    }

    fn is_connected(&self, id: NodeId) -> bool {
        id == self.config.id || self.links.connected(self.now, id)
    }

    /// Checks that a quorum would still be connected with so many more voters.
    fn check_quorum_with(&self, added: usize) -> Result<(), Refusal> {
        let voters = self.cluster.voters().count();
        let healthy = voters == 1 || self.connected_voters() >= majority(voters + added);
        if healthy { Ok(()) } else { Err(Refusal::Unhealthy) }
    }
}

/// The quorum of a number of voters.
fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
