//! The faults that wait for the next election.

use super::WalkEvent;
use super::bus::Bus;
use super::environment::Environment;
use super::members::Members;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Ambush {
    /// If set, the next elected leader is silenced after this time.
    doom: Option<Duration>,
    /// If set, the next elected leader is killed after this time.
    strike: Option<Duration>,
}

impl Ambush {
    pub(super) fn isolate_next_leader(&mut self, after: Duration) {
        self.doom = Some(after);
    }

    pub(super) fn kill_next_leader(&mut self, after: Duration) {
        self.strike = Some(after);
    }

    /// Starts the actions that wait for an election.
    pub(super) fn elected(
        &mut self,
        at: usize,
        bus: &mut Bus,
        members: &Members,
        env: &mut Environment,
    ) {
        match self.doom.take() {
            // Not even the leader's first message is delivered.
            Some(Duration::ZERO) => bus.silence(at, members, env),
            Some(soon) => env.schedule_after(soon, WalkEvent::Silence { member: at }),
            None => {}
        }
        if let Some(soon) = self.strike.take() {
            env.schedule_after(soon, WalkEvent::Strike { member: at });
        }
    }
}
