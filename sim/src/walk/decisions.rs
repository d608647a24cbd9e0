//! Checks that members have a cause for what they decide by themselves: to redirect clients, to hand over, and
//! to let a lease expire.

use super::Walk;
use super::member::Process;
use crate::history::{Call, Operation, Outcome};
use crate::invariants::Violation;
use crate::scenario::Action;
use keel_core::limits::LEASE_EXPIRY_INTERVAL;
use keel_core::{Instant, LeaseId, Note};
use std::time::Duration;

/// Follows the steps of a process, to tell when it was suspended.
#[derive(Default)]
pub(super) struct StepTimes {
    /// The last step, and the member's clock then.
    last: (Instant, Instant),
    /// The last gap of an election timeout or more.
    suspension: (Instant, Instant),
}

impl StepTimes {
    pub(super) fn on_step(&mut self, now: Instant, clock: Instant, election: Duration) {
        let (before, clock_before) = std::mem::replace(&mut self.last, (now, clock));
        if clock.since(clock_before) >= election {
            self.suspension = (before, now);
        }
    }
}

impl Walk {
    pub(super) fn check_redirection(&self, at: usize, life: &Process) -> Result<(), Violation> {
        let health = life.node.health();
        if health.redirects && !self.quiet && self.monitor.are_members_alike() {
            let what =
                format!("{} redirects to members that are no better: {health:?}", Walk::name(at));
            return Err(Violation::new("health", what));
        }
        Ok(())
    }

    pub(super) fn check_decision(
        &self,
        at: usize,
        life: &Process,
        note: &Note,
    ) -> Result<(), Violation> {
        let (invariant, what) = match *note {
            Note::DiskStalls { .. } | Note::ReplicationSlow { .. }
                if !self.quiet && self.monitor.are_members_alike() =>
            {
                ("handover", "hands over to a member that is no better")
            }
            Note::LeaseExpired { lease }
                if self.members[at].is_monitored && self.has_run_out_in_pause(life, lease) =>
            {
                ("lease", "lets a lease expire that nobody could renew")
            }
            Note::LeaseExpired { lease } if self.has_outlived_handover(lease) => {
                ("lease", "has renewed a lease by taking over")
            }
            _ => return Ok(()),
        };
        Err(Violation::new(invariant, format!("{} {what}", Walk::name(at))))
    }

    fn has_run_out_in_pause(&self, life: &Process, lease: LeaseId) -> bool {
        let (from, until) = life.steps.suspension;
        // No clock runs twice as fast.
        until == self.now
            && self
                .renewals(lease)
                .any(|(it, ttl)| ttl.is_some_and(|ttl| it.begun.after(ttl / 2) > from))
    }

    /// If a handover is all that has happened, it has added no more than an election timeout.
    fn has_outlived_handover(&self, lease: LeaseId) -> bool {
        let knobs = &self.scenario.knobs;
        let is_alone = matches!(self.scenario.actions[..], [(_, Action::MoveLeader(_))]);
        if !is_alone
            || knobs.skew > 0
            || self.leaders.count() > 2
            || !self.monitor.are_members_alike()
        {
            return false;
        }
        let allowance = knobs.election_timeout() * 2 + LEASE_EXPIRY_INTERVAL;
        self.renewals(lease).all(|(operation, ttl)| {
            let ended = operation.end.as_ref().map_or(self.now, |(at, _)| *at);
            ended.after(ttl.map_or(Duration::ZERO, |ttl| ttl + allowance)) < self.now
        })
    }

    /// The attempts to grant or renew a lease, with the time that each has got.
    fn renewals(&self, lease: LeaseId) -> impl Iterator<Item = (&Operation, Option<Duration>)> {
        let is_about = move |it: &&Operation| matches!(it.call, Call::Grant { lease: id, .. } | Call::Renew { lease: id } if id == lease);
        self.history.0.iter().filter(is_about).map(|operation| match operation.end {
            Some((_, Outcome::Lease { ttl: ttl @ 1.. })) => {
                (operation, Some(Duration::from_secs(ttl.unsigned_abs())))
            }
            _ => (operation, None),
        })
    }
}
