//! A member's clock. It may run faster or slower than the simulation's, but never goes back.

use keel_core::Instant;

/// A clock with a constant speed since a given time.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    rate: u64,
    /// The simulation's time at which the speed was set, and what this clock showed then.
    since: (Instant, Instant),
}

impl Clock {
    pub(crate) fn new(rate: u64) -> Clock {
        Clock { rate, since: (Instant(0), Instant(0)) }
    }

    /// What this clock shows at a time of the simulation.
    pub(crate) fn reading_at(&self, now: Instant) -> Instant {
        let (world, own) = self.since;
        let passed = now.0 - world.0;
        Instant(own.0 + passed / 1000 * self.rate + passed % 1000 * self.rate / 1000)
    }

    /// The earliest time of the simulation at which this clock shows at least `clock`.
    pub(crate) fn time_of_reading(&self, clock: Instant) -> Instant {
        let (world, own) = self.since;
        let passes = clock.0.saturating_sub(own.0);
        let passed = passes / self.rate * 1000 + (passes % self.rate * 1000).div_ceil(self.rate);
        Instant(world.0 + passed + 1)
    }

    /// Changes the speed, in thousandths.
    pub(crate) fn drift(&mut self, now: Instant, rate: u64) {
        self.since = (now, self.reading_at(now));
        self.rate = rate;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_drifts_never_goes_back_and_wakes_in_time() {
        let mut clock = Clock::new(1200);
        assert_eq!(clock.reading_at(Instant(1_000_000)), Instant(1_200_000));
        clock.drift(Instant(1_000_000), 800);
        assert_eq!(clock.reading_at(Instant(1_000_000)), Instant(1_200_000));
        assert_eq!(clock.reading_at(Instant(2_000_000)), Instant(2_000_000));
        for due in [1_200_001, 1_234_567, 9_999_999] {
            let wakes = clock.time_of_reading(Instant(due));
            assert!(clock.reading_at(wakes) >= Instant(due), "it wakes too early for {due}");
        }
    }
}
