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
}

crate::code::code!(struct Samples { kept, pending, typical });

impl Samples {
    pub(super) fn measure(&mut self, span: Duration) {
        self.pending = self.pending.max(span);
    }

    /// Makes the measurements since the last review a sample, which counts `weight` times.
    pub(super) fn close(&mut self, weight: usize) {
        let sample = core::mem::take(&mut self.pending);
        self.kept.truncate(KEPT - weight);
        (0..weight).for_each(|_| self.kept.push_front(sample));
        let mut recent: [Duration; RECENT] =
            core::array::from_fn(|nth| self.kept.get(nth).copied().unwrap_or_default());
        recent.sort_unstable();
        self.typical = recent[RECENT / 2];
    }

    /// What half of the recent samples reach. One hiccup does not change it.
    pub(super) fn typical(&self) -> Duration {
        self.typical
    }

    pub(super) fn worst(&self) -> Duration {
        self.kept.iter().copied().fold(self.pending, Duration::max)
    }

    /// Whether the duration counts as long: from when half of the recent samples reach a limit until none does.
    pub(super) fn is_long(&self, limit: Duration, was_long: bool) -> bool {
        self.typical >= limit || was_long && self.kept.iter().take(RECENT).any(|it| *it >= limit)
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
            let (mut samples, mut is_long) = (Samples::default(), false);
            let verdicts = seconds.bytes().map(|digit| {
                samples.measure(Duration::from_secs((digit - b'0').into()));
                samples.close(1);
                is_long = samples.is_long(Duration::from_secs(5), is_long);
                if is_long { '+' } else { '-' }
            });
            assert_eq!(verdicts.collect::<String>(), expected);
        }
    }
}
