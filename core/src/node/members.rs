//! Membership changes, the cluster version and changes of the leader.
//!
//! A membership change is checked twice. Before it is proposed, the member that received the
//! request also checks its links to the peers. When it is applied, all members check nothing but
//! the membership itself, so that all reach the same decision.

use super::change_check::ChangeCheck;
use super::leadership::hand_over_leases;
use super::next_change::NextChange;
use super::requests::InternalProposal;
use super::{Node, change_fields};
use crate::basics::{NodeId, Ticket};
use crate::command::{Member, Payload, Refusal};
use crate::node::{Order, Output};
use crate::raft::Change;
use crate::report::Note;
use crate::store::Reply;
use alloc::sync::Arc;
use bytes::Bytes;

impl Node {
    /// Proposes a membership change, with this member's limit of learners.
    pub(super) fn admit_change(&mut self, ticket: Ticket, bytes: Bytes, change: Arc<Change>) {
        let bytes = match change_fields::needs_learner_limit(&change) {
            true => change_fields::with_learner_limit(&bytes, self.config.learners_max),
            false => bytes,
        };
        self.propose_change(ticket, bytes, change);
    }

    /// Writes this member's limit into the change by which a learner replaces its id, which has no ticket. Without a
    /// limit, each member would decide by its own flag, and offline tools would admit a learner that was refused.
    pub(super) fn limit_rejoining_learner(&self, payload: &mut Payload) {
        if let Payload::Change { bytes, change } = payload
            && change.ticket == Ticket::default()
            && change_fields::needs_learner_limit(change)
            && change_fields::learner_limit(bytes).is_none()
        {
            *bytes = change_fields::with_learner_limit(bytes, self.config.learners_max);
        }
    }

    /// Checks a membership change and proposes it. A retry is checked, too: the members may be others by
    /// then.
    pub(super) fn propose_change(&mut self, ticket: Ticket, bytes: Bytes, change: Arc<Change>) {
        if self.must_change_wait() {
            self.next_change = Some(NextChange::Own { ticket, bytes, change });
            return;
        }
        let check = ChangeCheck {
            now: self.now,
            leads: self.leadership.leads(),
            config: &self.config,
            cluster: self.state.cluster(),
            links: &self.links,
            raft: &self.raft,
        };
        if let Err(refusal) = check.check(&change) {
            return self.send_reply(ticket, Err(refusal));
        }
        if self.awaits_leader() && self.can_hold_change() {
            self.next_change = Some(NextChange::Own { ticket, bytes, change });
            return;
        }
        let payload = Payload::Change { bytes, change };
        if let Err(refusal) = self.requests.submit(self.now, ticket, payload, &mut self.raft) {
            self.send_reply(ticket, Err(refusal));
        }
    }

    /// Applies a committed membership change to raft's configuration and to the list of members. If
    /// the change is invalid, neither changes.
    pub(super) fn apply_change(&mut self, bytes: &[u8], change: &Change) {
        let stated = change_fields::learner_limit(bytes).filter(|_| !mutant!(LearnerLimitOfToday));
        if stated.is_none() && change_fields::needs_learner_limit(change) {
            // The next start may have another flag, and must not decide again.
            self.checkpoints.require(self.state.index().next());
        }
        let learners_max = stated.unwrap_or(self.config.learners_max);
        let cluster = self.state.cluster();
        let reply = match cluster.validate_change(change, self.raft.config(), learners_max) {
            Ok(()) => {
                self.raft.apply_change(change);
                self.state.change_members(change, change_fields::declaration(bytes));
                self.on_members_changed();
                Ok(Reply::Members(Arc::clone(self.state.cluster())))
            }
            Err(refusal) => Err(refusal),
        };
        if change.ticket != Ticket::default() {
            self.send_reply(change.ticket, reply);
        }
    }

    fn on_members_changed(&mut self) {
        self.emit_members();
        self.update_cluster_version();
        self.disarm_orphans();
        if self.state.cluster().removed.contains(&self.config.id) {
            self.outbox.note(Note::RemovedSelf);
            self.outbox.push(Output::Leave);
        }
    }

    /// Hands the membership to the driver.
    pub(super) fn emit_members(&mut self) {
        self.outbox.push(Output::Members(Arc::clone(self.state.cluster())));
    }

    /// Whether this member is still a [shadow](crate::membership::shadow).
    #[doc(hidden)]
    #[must_use]
    pub fn is_shadow(&self) -> bool {
        self.raft.is_shadow()
    }

    /// On the leader, proposes a change of the cluster version if one is due: up to the lowest
    /// version of all members, or down to the target of a downgrade. Ends a downgrade when all
    /// members run the target version.
    pub(super) fn update_cluster_version(&mut self) {
        if !self.leadership.leads()
            || self.raft.begins_term()
            || self.requests.find_internal(&InternalProposal::Version).is_some()
        {
            return;
        }
        if let Some(command) = self.links.next_version(&self.config, self.state.cluster()) {
            self.propose_internal(command, InternalProposal::Version);
        }
    }

    /// Transfers the leadership, and replies when the new leader is known.
    pub(super) fn admit_transfer(&mut self, ticket: Ticket, order: &Order) {
        if *order == Order::HandOver {
            self.raft.withdraw_candidacy();
        }
        if !self.leadership.leads() {
            return self.send_reply(ticket, Err(Refusal::NotLeader));
        }
        let me = self.config.id;
        let to = match *order {
            Order::MoveLeader { to } => to,
            _ => match self.best_successor() {
                Some(to) => to,
                None => return self.send_reply(ticket, Ok(Reply::Done)),
            },
        };
        let votes =
            self.state.cluster().members.get(&to).is_some_and(|member: &Member| !member.learner);
        if !votes {
            return self.send_reply(ticket, Err(Refusal::BadTransferee));
        }
        if to == me {
            return self.send_reply(ticket, Ok(Reply::Done));
        }
        self.leadership.transfer(self.now, ticket, to, &mut self.raft);
    }

    /// Of equal voters, the one whose link has been up for the longest time is most likely up to date.
    fn best_successor(&self) -> Option<NodeId> {
        let voters = || {
            self.state
                .cluster()
                .voters()
                .map(|(id, _)| id)
                .filter(|id| *id != self.config.id && self.links.is_up(*id))
        };
        let best = voters().map(|id| self.raft.rank_as_successor(id)).max()?;
        self.links.longest_connected(voters().filter(|id| self.raft.rank_as_successor(*id) == best))
    }

    /// Reacts to a change of the leader.
    pub(super) fn update_leadership(&mut self) {
        if self.leadership.leads() && !self.raft.leads() {
            self.on_stepped_down();
        }
        if !self.leadership.follow(self.now, &mut self.raft) {
            return;
        }
        for ticket in self.leadership.take_finished_transfers() {
            self.send_reply(ticket, Ok(Reply::Done));
        }
        for asker in self.reads.leader_changed() {
            self.send_reply(asker.ticket, Err(Refusal::LeaderChanged));
        }
        self.retry_read_round();
        if mutant!(RetriesTooEarly) {
            self.retry_before(self.raft.term());
        }
        if !self.incarnation.is_published()
            && !self.is_shadow()
            && self.requests.find_internal(&InternalProposal::Publish).is_none()
        {
            self.publish_self();
        }
    }

    fn on_stepped_down(&mut self) {
        hand_over_leases(self.now, &mut self.raft, self.state.lessor());
        if !mutant!(OldLeaderExpires) {
            self.state.lease_timers().demote();
        }
        for ticket in self.lease_waiters.take_all_renewals() {
            self.send_reply(ticket, Err(Refusal::NotPrimary));
        }
        // The next leader may renew the leases that these revoke.
        for ticket in self.requests.parked_internal() {
            self.send_reply(ticket, Err(Refusal::NotPrimary));
        }
    }

    pub(super) fn inherit_lease_times(&mut self) {
        // As after an election, clients get an election timeout to find the new leader.
        let start = self.now.after(self.config.election);
        self.leadership.inherit_lease_times(start, &self.raft, self.state.lease_timers());
    }
}
