//! The alarms that the node raises and disarms by itself.

use super::Node;
use super::quota::SpaceCheck;
use super::requests::InternalProposal;
use crate::basics::{NodeId, Ticket};
use crate::command::{AlarmAction, AlarmKind, Command, Proposal};
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Node {
    /// Whether `cost` more bytes would exceed the quota, and no pending work changes that.
    pub(super) fn lacks_space(&mut self, cost: i64) -> bool {
        self.is_over_quota(cost) && self.quota.refuses(cost, &self.raft, &self.state)
    }

    /// Whether `cost` more bytes would exceed the quota at the moment. If so, a shortage begins.
    pub(super) fn is_over_quota(&mut self, cost: i64) -> bool {
        let space = self.quota.check(cost, &self.state);
        if space == SpaceCheck::NeedsDefragmentation {
            self.defragment(None);
        }
        space == SpaceCheck::Lacking
    }

    /// Proposes a NOSPACE alarm for this member. The request gets `NoSpace` when that proposal
    /// ends.
    pub(super) fn raise_no_space(&mut self, asker: Option<Ticket>) {
        if self.requests.join_no_space(asker) {
            return;
        }
        let command = Command::Alarm {
            action: AlarmAction::Activate,
            member: self.config.id,
            kind: Some(AlarmKind::NoSpace),
        };
        let askers: Vec<Ticket> = asker.into_iter().collect();
        self.propose_internal(command, InternalProposal::NoSpace { askers });
    }

    /// Follows an alarm command that was applied.
    pub(super) fn on_alarm(
        &mut self,
        ticket: Ticket,
        action: AlarmAction,
        member: NodeId,
        kind: Option<AlarmKind>,
    ) {
        if (member, kind) == (self.config.id, Some(AlarmKind::NoSpace)) {
            match action {
                AlarmAction::Activate if self.requests.is_internal(ticket) => {
                    self.quota.on_raised_by_member()
                }
                // An entry from before this process was published may be its predecessor's.
                AlarmAction::Activate if self.incarnation.is_published() => {
                    self.quota.on_raised_by_operator()
                }
                AlarmAction::Deactivate => self.quota.forget_alarm(),
                AlarmAction::Activate | AlarmAction::Get => {}
            }
        }
        if action == AlarmAction::Activate && self.state.cluster().removed.contains(&member) {
            self.disarm_orphans();
        }
    }

    /// On the leader, clears the way for a command that it is about to append.
    pub(super) fn disarm_for(&mut self, proposal: &Proposal) {
        if self.quota.disarms_for(proposal, &self.raft, &self.state) {
            self.disarm_no_space();
        }
    }

    pub(super) fn disarm_no_space(&mut self) {
        for &(member, kind) in Arc::clone(self.state.alarms().all()).iter() {
            if kind == AlarmKind::NoSpace && self.state.cluster().members.contains_key(&member) {
                self.disarm(member, kind);
            }
        }
    }

    /// On the leader, proposes to disarm the alarms of members that were removed, or that belonged
    /// to the cluster before a restore. They would block writes for a cause that is gone. An alarm
    /// without a member stays: it is about the whole cluster.
    pub(super) fn disarm_orphans(&mut self) {
        if !self.raft.leads() || mutant!(AlarmOutlivesMember) {
            return;
        }
        for &(member, kind) in Arc::clone(self.state.alarms().all()).iter() {
            if member != NodeId::NONE && !self.state.cluster().members.contains_key(&member) {
                self.disarm(member, kind);
            }
        }
    }

    /// Proposes to disarm an alarm, unless that is under way.
    fn disarm(&mut self, member: NodeId, kind: AlarmKind) {
        let why = InternalProposal::Disarm { member, kind };
        if self.requests.find_internal(&why).is_none() {
            let action = AlarmAction::Deactivate;
            self.propose_internal(Command::Alarm { action, member, kind: Some(kind) }, why);
        }
    }
}
