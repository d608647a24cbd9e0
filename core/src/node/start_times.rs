//! The times and revisions of a member's earlier starts, by which periodic compaction survives restarts.
//!
//! Versions have no times, and the compactor's samples end with the process. But a process either runs for longer
//! than the retention, or is soon followed by another start. So one stored sample for each start is enough.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

/// Samples of Unix time and revision, oldest first. As text, each is a line with seconds and revision.
#[derive(Debug)]
pub struct StartTimes {
    samples: Vec<(Duration, i64)>,
    now: Duration,
    retention: Duration,
}

impl StartTimes {
    /// Reads the samples at a start. It drops lines that are damaged.
    #[must_use]
    pub fn parse(text: &str, now: Duration, retention: Duration) -> StartTimes {
        let sample = |line: &str| {
            let (seconds, revision) = line.split_once(' ')?;
            Some((Duration::from_secs(seconds.parse().ok()?), revision.parse().ok()?))
        };
        let samples = text.lines().filter_map(sample).collect();
        StartTimes { samples, now, retention }
    }

    /// The newest revision that is known to be older than the retention.
    #[must_use]
    pub fn expired_revision(&self) -> Option<i64> {
        self.last_expired().map(|at| self.samples[at].1)
    }

    /// Adds this start. Samples are a tenth of the retention apart, so a crash loop cannot make them many. A
    /// clock that is behind, as before its first synchronization, adds none: that would soon look old.
    pub fn record(&mut self, revision: i64) {
        self.samples.drain(..self.last_expired().unwrap_or(0));
        if self
            .samples
            .last()
            .is_none_or(|(time, _)| self.now.saturating_sub(*time) >= self.retention / 10)
        {
            self.samples.push((self.now, revision));
        }
    }

    fn last_expired(&self) -> Option<usize> {
        self.samples.iter().rposition(|(time, _)| self.now.saturating_sub(*time) >= self.retention)
    }
}

impl fmt::Display for StartTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.samples.iter().try_for_each(|(time, revision)| {
            // Rounded up, so that no revision seems older than it is.
            writeln!(f, "{} {revision}", time.as_secs() + u64::from(time.subsec_nanos() > 0))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::{String, ToString};

    #[test]
    fn frequent_starts_expire_what_is_older_than_the_retention_and_keep_few_samples() {
        let mut text = String::from("damaged\n");
        for second in 0..400_u32 {
            let now = Duration::from_secs(second.into());
            let mut starts = StartTimes::parse(&text, now, Duration::from_secs(100));
            let expected = second.checked_sub(100).map(|old| i64::from(old / 10 * 10));
            assert_eq!(starts.expired_revision(), expected);
            starts.record(second.into());
            text = starts.to_string();
            assert!(text.lines().count() <= 11, "{text}");
        }
    }

    #[test]
    fn a_start_with_an_unset_clock_changes_nothing() {
        let mut starts = StartTimes::parse("9000 7\n", Duration::ZERO, Duration::from_secs(100));
        starts.record(8);
        assert_eq!((starts.expired_revision(), starts.to_string().as_str()), (None, "9000 7\n"));
    }
}
