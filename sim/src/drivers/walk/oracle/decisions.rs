//! Checks that members have a cause for what they decide by themselves: to redirect clients, to hand over, and
//! to let a lease expire.

use super::Oracle;
use crate::drivers::walk::client::Clients;
use crate::drivers::walk::environment::Environment;
use crate::drivers::walk::member::Process;
use crate::drivers::walk::member_name;
use crate::language::Action;
use crate::run::Violation;
use keel_core::limits::LEASE_EXPIRY_INTERVAL;
use keel_core::{HealthCause, Instant, LeaseId, Note};
use std::time::Duration;

/// Follows the steps of a process, to tell when it was suspended.
#[derive(Default)]
pub(in crate::drivers::walk) struct StepTimes {
    /// The last step, and the member's clock then.
    last: (Instant, Instant),
    /// The last gap of an election timeout or more.
    suspension: (Instant, Instant),
}

impl StepTimes {
    pub(in crate::drivers::walk) fn on_step(
        &mut self,
        now: Instant,
        clock: Instant,
        election: Duration,
    ) {
        let (before, clock_before) = std::mem::replace(&mut self.last, (now, clock));
        if clock.since(clock_before) >= election {
            self.suspension = (before, now);
        }
    }
}

impl Oracle {
    pub(in crate::drivers::walk) fn check_decision(
        &self,
        at: usize,
        life: &Process,
        note: &Note,
        clients: &Clients,
        env: &Environment,
    ) -> Result<(), Violation> {
        let (invariant, what) = match *note {
            Note::DiskStalls { .. } | Note::ReplicationSlow { .. }
                if !env.is_quiet() && env.monitor().are_members_alike() =>
            {
                ("handover", "hands over to a member that is no better")
            }
            Note::LeaseExpired { lease } if has_run_out_in_pause(life, lease, clients, env) => {
                ("lease", "lets a lease expire that nobody could renew")
            }
            Note::LeaseExpired { lease } if self.has_outlived_handover(lease, clients, env) => {
                ("lease", "has renewed a lease by taking over")
            }
            _ => return Ok(()),
        };
        Err(Violation::new(invariant, format!("{} {what}", member_name(at))))
    }

    /// If a handover is all that has happened, it has added no more than an election timeout.
    fn has_outlived_handover(&self, lease: LeaseId, clients: &Clients, env: &Environment) -> bool {
        let knobs = env.knobs();
        let is_alone = matches!(env.scenario().actions[..], [(_, Action::MoveLeader(_))]);
        if !is_alone
            || knobs.skew > 0
            || self.leaders.count() > 2
            || !env.monitor().are_members_alike()
        {
            return false;
        }
        let allowance = knobs.election_timeout() * 2 + LEASE_EXPIRY_INTERVAL;
        clients.renewals(lease).all(|(operation, ttl)| {
            let ended = operation.end.as_ref().map_or(env.now(), |(at, _)| *at);
            ended.after(ttl.map_or(Duration::ZERO, |ttl| ttl + allowance)) < env.now()
        })
    }
}

pub(in crate::drivers::walk) fn check_health(
    at: usize,
    life: &Process,
    env: &Environment,
) -> Result<(), Violation> {
    let health = life.node.health();
    if health.redirects && !env.is_quiet() && env.monitor().are_members_alike() {
        let what =
            format!("{} redirects to members that are no better: {health:?}", member_name(at));
        return Err(Violation::new("health", what));
    }
    let refuses = health.cause == Some(HealthCause::QuorumDiskFull);
    if refuses && !env.is_quiet() && env.monitor().has_faultless_quorum(at) {
        let what = format!("{} refuses writes, although a quorum has room", member_name(at));
        return Err(Violation::new("health", what));
    }
    if life.planner.is_disk_full() && has_room_for_store(life, env) {
        let what = format!("{} finds its disk full, although its store fits", member_name(at));
        return Err(Violation::new("space", what));
    }
    Ok(())
}

/// Whether small disks from the start are the only fault, and hold one and a half stores and a short log.
fn has_room_for_store(life: &Process, env: &Environment) -> bool {
    let [(Duration::ZERO, Action::LimitDisk(_, size))] = env.scenario().actions[..] else {
        return false;
    };
    let store = life.node.view().kv.database_usage().in_use.cast_unsigned();
    size.0 >= store * 3 / 2 + 8 * env.knobs().segment
}

fn has_run_out_in_pause(
    life: &Process,
    lease: LeaseId,
    clients: &Clients,
    env: &Environment,
) -> bool {
    let (from, until) = life.steps.suspension;
    // No clock runs twice as fast.
    until == env.now()
        && clients
            .renewals(lease)
            .any(|(it, ttl)| ttl.is_some_and(|ttl| it.begun.after(ttl / 2) > from))
}
