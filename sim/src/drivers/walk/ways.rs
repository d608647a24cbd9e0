//! At random moments, takes the states of two members shortly after each other. The first one goes
//! one of the [ways](crate::judge::ways), and must arrive at the second with the entries between them.

use super::WalkEvent;
use super::environment::Environment;
use super::oracle::Oracle;
use crate::judge::ways::{self, Sample, Way};
use crate::language::CoveragePoint;
use crate::machine::random::Random;
use crate::run::Violation;
use keel_core::{Checkpoint, Instant};
use std::sync::Arc;

/// The pairs of states in a run.
const SAMPLES: u32 = 2;
/// The most entries that follow a state: each is compared on its own.
const FOLLOWING_MAX: usize = 40;

pub(super) struct Sampler {
    random: Random,
    first_sample: Option<Arc<Checkpoint>>,
}

impl Sampler {
    pub(super) fn new(seed: u64) -> Sampler {
        Sampler { random: Random::stream(seed, "samples"), first_sample: None }
    }

    /// Chooses the moments.
    pub(super) fn schedule_samples(&mut self, env: &mut Environment) {
        let (run, tick) = (env.knobs().run, env.knobs().tick);
        for _ in 0..SAMPLES {
            let at = Instant(0).after(run / 1000 * (self.random.below(1000) as u32));
            env.schedule_at(at, WalkEvent::Sample { is_first: true });
            env.schedule_at(at.after(tick * 3), WalkEvent::Sample { is_first: false });
        }
    }

    /// Chooses the member to ask for its state.
    pub(super) fn choose(&mut self, is_first: bool, awake: &[usize]) -> Option<usize> {
        if is_first {
            self.first_sample = None;
        }
        (!awake.is_empty()).then(|| *self.random.pick(awake))
    }

    pub(super) fn on_sample(
        &mut self,
        sample: Arc<Checkpoint>,
        oracle: &Oracle,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        let Some(other) = self.first_sample.take() else {
            self.first_sample = Some(sample);
            return Ok(());
        };
        let (state, after) =
            if other.index <= sample.index { (other, sample) } else { (sample, other) };
        let between = usize::try_from(after.index.0 - state.index.0).expect("runs are short");
        let following =
            &oracle.reference().entries_after(state.index)[..between.min(FOLLOWING_MAX)];
        // As in etcd, a long election timeout raises the time to live of leases, and tools know none.
        let is_comparable = between <= FOLLOWING_MAX && env.knobs().tick.as_millis() <= 100;
        let sample = Sample { state: &state, following, after: is_comparable.then_some(&after) };
        env.count_reached(CoveragePoint::WayChecked);
        ways::check(Way::chosen_by(self.random.number()), sample)
    }
}
