//! The last measurements of a duration, one for each review.

use alloc::collections::VecDeque;
use core::time::Duration;

/// The samples that show what is typical.
const RECENT: usize = 8;
/// Those that show what is possible.
const KEPT: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Samples {
    /// The newest first.
    kept: VecDeque<Duration>,
    /// The longest measurement since the last review.
    pending: Duration,
    typical: Duration,
    is_long: bool,
}

code!(struct Samples { kept, pending, typical, is_long });

impl Samples {
    pub(super) fn measure(&mut self, span: Duration) {
        self.pending = self.pending.max(span);
    }

    /// Makes the measurements since the last review a sample, which counts `weight` times, and returns it.
    pub(super) fn close(&mut self, weight: usize, limit: Duration) -> Duration {
        let sample = core::mem::take(&mut self.pending);
        self.kept.truncate(KEPT - weight);
        (0..weight).for_each(|_| self.kept.push_front(sample));
        let mut recent: [Duration; RECENT] =
            core::array::from_fn(|nth| self.kept.get(nth).copied().unwrap_or_default());
        recent.sort_unstable();
        self.typical = recent[RECENT / 2];
        self.is_long = self.typical >= limit || self.is_long && recent[RECENT - 1] >= limit;
        sample
    }

    /// What half of the recent samples reach. One hiccup does not change it.
    pub(super) fn typical(&self) -> Duration {
        self.typical
    }

    pub(super) fn newest(&self) -> Duration {
        self.kept.front().copied().unwrap_or_default()
    }

    pub(super) fn worst(&self) -> Duration {
        self.kept.iter().copied().fold(self.pending, Duration::max)
    }

    /// Whether the duration counts as long: from when half of the recent samples reach the limit until none does.
    pub(super) fn is_long(&self) -> bool {
        self.is_long
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;

    #[test]
    fn a_hiccup_does_not_count_and_neither_does_a_lucky_sample() {
        for (seconds, expected) in [
            ("0099900000000", "-------------"),
            ("9090909000000000", "------++++++++--"),
            ("99990000000900", "---+++++++++++"),
        ] {
            let mut samples = Samples::default();
            let verdicts = seconds.bytes().map(|digit| {
                samples.measure(Duration::from_secs((digit - b'0').into()));
                samples.close(1, Duration::from_secs(5));
                if samples.is_long() { '+' } else { '-' }
            });
            assert_eq!(verdicts.collect::<String>(), expected);
        }
    }
}
