//! Keeps the reference level with the members, and checks them against it.

use super::Oracle;
use crate::drivers::walk::client::Clients;
use crate::drivers::walk::environment::Environment;
use crate::drivers::walk::member::Process;
use crate::drivers::walk::member_name;
use crate::drivers::walk::members::Members;
use crate::language::CoveragePoint;
use crate::run::Violation;
use crate::run::history::Call;
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::{Index, NodeId, Payload};

impl Oracle {
    /// Applies the entries that a member is the first to apply.
    pub(in crate::drivers::walk) fn advance_reference(
        &mut self,
        at: usize,
        upto: Index,
        clients: &mut Clients,
        members: &Members,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        while self.reference.index() < upto {
            let before = self.reference.index();
            let (entry, batch) =
                self.reference.apply_next(members[at].durable.term(before.next()))?;
            self.committed_history.record_batch(NodeId::NONE, &batch, env.now())?;
            let Payload::Command(proposal) = entry.payload else { continue };
            self.check_disarm(&proposal, members, env)?;
            let [before, after] = self.reference.states_from(before) else {
                unreachable!("one entry")
            };
            match *proposal.command {
                // Not only the plan compacts, and watchers may be canceled by any compaction.
                Command::Compact { revision, .. } => {
                    clients.begin_unowned(Call::Compact { revision }, env.now());
                }
                Command::Revoke { lease } if after.leases.len() < before.leases.len() => {
                    self.committed_history.record_revocation(lease, env.now());
                }
                Command::Checkpoint(_) => env.count_reached(CoveragePoint::LeaseCheckpoint),
                _ => {}
            }
        }
        Ok(())
    }

    /// Notes a member's proposals for its own NOSPACE alarm among those that it hands to its disk or
    /// its leader.
    pub(in crate::drivers::walk) fn note_own_alarms<'a>(
        &mut self,
        member: NodeId,
        life: &mut Process,
        payloads: impl Iterator<Item = &'a Payload>,
        env: &Environment,
    ) {
        let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::NoSpace));
        let alarm = Command::Alarm { action, member, kind };
        for payload in payloads {
            let Payload::Command(proposal) = payload else { continue };
            // A node draws the tickets of its own proposals at random.
            let is_own = *proposal.command == alarm && !env.has_issued(proposal.ticket);
            life.has_raised_alarm |= is_own && self.own_alarms.insert(proposal.ticket);
        }
    }

    /// Checks such an alarm at the end of the turn, when the entries that led to it are published.
    pub(in crate::drivers::walk) fn check_own_alarm(
        &mut self,
        at: usize,
        life: &mut Process,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        if !std::mem::take(&mut life.has_raised_alarm) {
            return Ok(());
        }
        env.count_reached(CoveragePoint::NoSpace);
        let states = self.reference.states_from(life.space.since);
        life.space
            .check_alarm(&member_name(at), states.iter().map(|it| it.kv.database_usage().in_use))
    }
}
