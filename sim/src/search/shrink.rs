//! Reduces a failing scenario to a small one that fails in the same way: with fewer actions, and
//! default knobs.
//!
//! The same invariant must be violated. The network's random numbers depend on what was sent
//! before, so a smaller scenario is tried with several network seeds before it is discarded.

use crate::language::{KNOBS, Scenario};
use crate::run::{Violation, panic_message};
use crate::search::known_failures::KnownFailure;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Network seeds that are tried for each candidate, besides its own.
const NETWORK_SEEDS: u64 = 20;

/// Knobs that stay: a default would not simplify the failure, but make it another one.
const KEPT_KNOBS: [&str; 4] = ["seed", "network", "miniature", "timeout"];

/// Returns how a scenario fails, if it does.
type Fails = fn(&Scenario) -> Option<Violation>;

/// The violation of a run. A failed assertion is one of `panic`.
pub(crate) fn violation(scenario: &Scenario) -> Option<Violation> {
    catch_unwind(AssertUnwindSafe(|| scenario.run().violation))
        .unwrap_or_else(|panic| Some(Violation::new("panic", panic_message(&*panic))))
}

fn difference(scenario: &Scenario) -> Option<Violation> {
    let differs = scenario.run().trace != scenario.run().trace;
    differs.then(|| Violation::new("determinism", "two runs differ"))
}

impl Scenario {
    /// Reduces it as long as it fails in the same way. `tried` is called for each candidate.
    ///
    /// # Errors
    ///
    /// If it does not fail.
    pub fn shrink(&self, tried: impl FnMut(&Scenario)) -> Result<Scenario, &'static str> {
        let (original, fails): (_, Fails) = match violation(self) {
            Some(original) => (original, violation),
            None => (difference(self).ok_or("the scenario does not fail")?, difference),
        };
        let is_survivable = self.is_survivable();
        let mut shrinker =
            Shrinker { smallest: self.clone(), original, fails, is_survivable, tried };
        loop {
            let before = shrinker.smallest.clone();
            shrinker.remove_actions();
            shrinker.reset_knobs();
            if shrinker.smallest == before {
                return Ok(before);
            }
        }
    }
}

struct Shrinker<F> {
    smallest: Scenario,
    original: Violation,
    fails: Fails,
    /// If the original is, a candidate must be, too: otherwise it would fail for a reason of its own.
    is_survivable: bool,
    tried: F,
}

impl<F: FnMut(&Scenario)> Shrinker<F> {
    fn remove_actions(&mut self) {
        let mut part = self.smallest.actions.len().div_ceil(2);
        while part > 0 {
            let mut from = 0;
            while from < self.smallest.actions.len() {
                let mut fewer = self.smallest.clone();
                fewer.actions.drain(from..(from + part).min(fewer.actions.len()));
                if !self.accept_if_failing(fewer) {
                    from += part;
                }
            }
            part /= 2;
        }
    }

    fn reset_knobs(&mut self) {
        for knob in KNOBS.iter().filter(|knob| !KEPT_KNOBS.contains(&knob.name)) {
            let mut plainer = self.smallest.clone();
            knob.reset(&mut plainer.knobs);
            // An action may need the knob: a long run, or a fifth member.
            if plainer != self.smallest && Scenario::parse(&plainer.to_string()).is_ok() {
                self.accept_if_failing(plainer);
            }
        }
    }

    /// Accepts a candidate that fails in the same way, if necessary with another network seed.
    fn accept_if_failing(&mut self, mut candidate: Scenario) -> bool {
        (self.tried)(&candidate);
        // An outage hardly depends on the timing of messages, and its runs are long.
        let is_outage = self.original.invariant == "availability"
            || candidate.objectives.iter().any(|it| it.name() == self.original.invariant);
        let other_seeds = if is_outage { 2 } else { NETWORK_SEEDS };
        for network in [candidate.knobs.network].into_iter().chain(1..=other_seeds) {
            candidate.knobs.network = network;
            if (self.fails)(&candidate).is_some_and(|it| cause(&it) == cause(&self.original))
                && (!self.is_survivable || candidate.is_survivable())
            {
                self.smallest = candidate;
                return true;
            }
        }
        false
    }
}

/// A new failure must not shrink to a known one.
fn cause(violation: &Violation) -> (&'static str, Option<KnownFailure>) {
    (violation.invariant, KnownFailure::of(&violation.to_string()))
}
