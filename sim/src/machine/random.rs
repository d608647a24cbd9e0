//! Deterministic randomness from a seed, with one stream for each part of the simulation.
//!
//! The network, the disks, the clients and the nemesis have separate streams: if one of them draws
//! more or fewer numbers, the others do not change. So a plan can be shrunk step by step.

use keel_core::basics::Rng;
use std::time::Duration;

/// One stream of random numbers.
#[derive(Clone, Debug)]
pub struct Random(Rng);

impl Random {
    /// The stream for a seed and a name.
    #[must_use]
    pub fn stream(seed: u64, concern: &str) -> Random {
        // FNV-1a: different names only have to give different numbers.
        let name = concern.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        Random(Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ name))
    }

    /// The next number.
    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// A number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "nothing lies between {low} and {high}");
        low + self.0.below(high - low + 1)
    }

    /// Returns true with a probability of `per_mille` / 1000.
    pub fn happens(&mut self, per_mille: u64) -> bool {
        self.0.below(1000) < per_mille
    }

    /// One element of a slice.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = usize::try_from(self.0.below(from.len() as u64)).expect("it is an index");
        &from[at]
    }

    /// Puts a slice into any order.
    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in (1..all.len()).rev() {
            all.swap(last, usize::try_from(self.0.below(last as u64 + 1)).expect("it is an index"));
        }
    }

    /// A duration with this mean and a long tail: half of them are shorter, some are several times
    /// longer.
    pub fn span(&mut self, mean: Duration) -> Duration {
        let nanos = u64::try_from(mean.as_nanos()).unwrap_or(u64::MAX);
        // The number of leading zeros is geometrically distributed: each further one is half as
        // likely.
        let doubled = u64::from(self.number().leading_zeros().min(5));
        let part = self.below(nanos.max(1)) / 2;
        Duration::from_nanos(nanos / 4 + part + (nanos / 4).saturating_mul(doubled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_equal_for_equal_names_and_differ_for_others() {
        let draw = |seed, name| {
            let mut stream = Random::stream(seed, name);
            [stream.number(), stream.number()]
        };
        assert_eq!(draw(1, "disk"), draw(1, "disk"));
        assert_ne!(draw(1, "disk"), draw(1, "network"));
        assert_ne!(draw(1, "disk"), draw(2, "disk"));
    }

    #[test]
    fn spans_spread_around_their_mean() {
        let mut stream = Random::stream(1, "spans");
        let mean = Duration::from_millis(1);
        let spans: Vec<Duration> = (0..10_000).map(|_| stream.span(mean)).collect();
        let average = spans.iter().sum::<Duration>() / 10_000;
        assert!(average > mean / 2 && average < mean * 2, "{average:?}");
        assert!(spans.iter().any(|span| *span > mean * 3 / 2));
    }
}
