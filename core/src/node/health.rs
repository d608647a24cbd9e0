//! The node's part of health monitoring: reviews, extensions from peers, and the resulting state.

use super::Node;
use crate::basics::NodeId;
use crate::command::AlarmKind;
use crate::raft::{Extension, Message};
use crate::report::{HealthCause, MemberHealth};

impl Node {
    /// The member's health.
    #[must_use]
    pub fn health(&self) -> MemberHealth {
        let health = self.raft.health();
        if health.redirects || !health.counts_for_quorum() {
            return health;
        }
        let alarms = [
            (AlarmKind::Corrupt, HealthCause::Corrupt),
            (AlarmKind::NoSpace, HealthCause::NoSpace),
        ];
        let alarm = alarms.into_iter().find(|(kind, _)| self.state.alarms().is_raised(*kind));
        let lacks_space = self.quorum_lacks_disk_space() && !mutant!(FullQuorumIsHealthy);
        let shared =
            alarm.map(|(_, cause)| cause).or(lacks_space.then_some(HealthCause::QuorumDiskFull));
        MemberHealth { cause: shared.or(health.cause), ..health }
    }

    pub(super) fn quorum_lacks_disk_space(&self) -> bool {
        let may_be_up = |id| id == self.config.id || self.links.may_be_up(self.now, id);
        self.raft.quorum_lacks_disk_space(may_be_up)
    }

    /// Checks the leases against all keys, and so is for simulations.
    #[doc(hidden)]
    pub fn assert_invariants(&self) {
        self.state.assert_invariants();
    }

    /// The member that takes this one's requests for the leader: the leader itself, or a relay.
    #[doc(hidden)]
    #[must_use]
    pub fn upstream(&self) -> NodeId {
        self.raft.upstream()
    }

    /// Whether a peer reports a higher leader priority than this member has.
    #[doc(hidden)]
    #[must_use]
    pub fn has_higher_priority(&self, peer: NodeId) -> bool {
        self.raft.has_higher_priority(peer)
    }

    pub(super) fn review_if_due(&mut self) {
        if self.raft.review_deadline().is_none_or(|due| due > self.now) {
            return;
        }
        let upstream = self.upstream();
        self.raft.review(self.quota.report(&self.raft, &self.state));
        if self.upstream() != upstream {
            self.retry_read_round();
        }
        if self.quota.has_room_lasted(self.now, &self.raft, &self.state) {
            self.disarm_no_space();
        }
    }

    pub(super) fn on_extension(&mut self, from: NodeId, message: Message) {
        match Extension::decode(message) {
            Some(Extension::Report(report)) => self.raft.on_report(from, report),
            Some(Extension::Committed { term, entries, commit, .. }) => {
                self.raft.on_committed(from, term, entries, commit);
            }
            Some(Extension::LeaseTimes(times)) => {
                self.leadership.on_lease_times(times);
                self.inherit_lease_times();
            }
            Some(Extension::Progress) => self.raft.on_progress(from),
            Some(Extension::AwaitsRoom(awaits)) if from == NodeId::NONE => {
                self.raft.set_awaits_room(awaits)
            }
            Some(Extension::AwaitsRoom(_)) | None => {}
        }
    }
}
