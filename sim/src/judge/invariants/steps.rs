//! No long step: whatever a request is about, and whatever ends, expires, or is promoted, compacted or checkpointed,
//! one step of a node, a planner or a hub goes through a bounded number of versions, leases, chunks, watches and
//! requests, besides a few for each entry that it applies. Otherwise heartbeats would wait for it.

use super::Violation;
use keel_core::limits::{SMALL_REQUEST_KEYS, STEP_WORK_MAX};

/// The versions that the work on one key visits: its newest, some older ones, and the new one.
const VISITS_PER_KEY: u64 = 8;

/// What the steps of a driver's turn have done.
#[derive(Clone, Copy, Debug, Default)]
pub struct TurnWork {
    /// The versions that all of them have visited.
    pub visits: u64,
    /// The work of the step that was furthest above its bound, and that bound.
    excess: Option<(u64, u64)>,
}

impl TurnWork {
    /// Adds a step that has applied so many entries.
    pub fn add_step(&mut self, work: u64, entries: u64) {
        let most = STEP_WORK_MAX + VISITS_PER_KEY * entries * SMALL_REQUEST_KEYS;
        self.excess = self.excess.max((work > most).then_some((work, most)));
    }

    /// Excuses the turn: its node has built the response to a write of any size, which a server reads in
    /// steps on a shard.
    pub fn excuse(&mut self) {
        self.excess = None;
    }

    /// Checks the steps.
    ///
    /// # Errors
    ///
    /// If one was too long.
    pub fn check(&self, name: &str) -> Result<(), Violation> {
        let Some((work, most)) = self.excess else { return Ok(()) };
        let what = format!("a step of {name} visits {work} items, more than {most}");
        Err(Violation::new("short-steps", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_steps_pass_and_one_long_one_does_not() {
        let mut turn = TurnWork::default();
        (0..100).for_each(|_| turn.add_step(4000, 0));
        turn.add_step(10_000, 10);
        turn.check("n1").expect("each is within its bound");
        turn.add_step(10_000, 1);
        assert!(turn.check("n1").is_err());
    }
}
