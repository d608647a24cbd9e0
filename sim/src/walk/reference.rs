//! Keeps the reference level with the members, and checks them against it.

use super::Walk;
use super::member::Process;
use crate::coverage::CoveragePoint;
use crate::history::Call;
use crate::invariants::Violation;
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::{Index, NodeId, Payload};

impl Walk {
    /// Applies the entries that a member is the first to apply.
    pub(super) fn advance_reference(&mut self, at: usize, upto: Index) -> Result<(), Violation> {
        while self.reference.index() < upto {
            let before = self.reference.index();
            let (entry, batch) =
                self.reference.apply_next(self.members[at].durable.term(before.next()))?;
            self.committed_history.record_batch(NodeId::NONE, &batch, self.now)?;
            let Payload::Command(proposal) = entry.payload else { continue };
            self.check_disarm(&proposal)?;
            let [before, after] = self.reference.states_from(before) else {
                unreachable!("one entry")
            };
            match *proposal.command {
                // Not only the plan compacts, and watchers may be canceled by any compaction.
                Command::Compact { revision, .. } => {
                    self.history.begin(usize::MAX, Call::Compact { revision }, self.now);
                }
                Command::Revoke { lease } if after.leases.len() < before.leases.len() => {
                    self.committed_history.record_revocation(lease, self.now);
                }
                Command::Checkpoint(_) => {
                    self.reached_points.count_reached(CoveragePoint::LeaseCheckpoint)
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Notes a member's proposals for its own NOSPACE alarm among those that it hands to its disk or
    /// its leader.
    pub(super) fn note_own_alarms<'a>(
        &mut self,
        at: usize,
        life: &mut Process,
        payloads: impl Iterator<Item = &'a Payload>,
    ) {
        let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::NoSpace));
        let alarm = Command::Alarm { action, member: Walk::id(at), kind };
        for payload in payloads {
            let Payload::Command(proposal) = payload else { continue };
            // A node draws the tickets of its own proposals at random.
            let is_own = *proposal.command == alarm && proposal.ticket.0 > self.next_ticket;
            life.has_raised_alarm |= is_own && self.own_alarms.insert(proposal.ticket);
        }
    }

    /// Checks such an alarm at the end of the turn, when the entries that led to it are published.
    pub(super) fn check_own_alarm(
        &mut self,
        at: usize,
        life: &mut Process,
    ) -> Result<(), Violation> {
        if !std::mem::take(&mut life.has_raised_alarm) {
            return Ok(());
        }
        self.reached_points.count_reached(CoveragePoint::NoSpace);
        let states = self.reference.states_from(life.space.since);
        life.space
            .check_alarm(&Walk::name(at), states.iter().map(|it| it.kv.database_usage().in_use))
    }
}
