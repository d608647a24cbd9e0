//! What it costs to write etcd's database anew, and how often that is affordable.
//!
//! A renewal writes the whole store however little has changed, and a rollback does not need it: etcd replays its
//! log. So renewals for age are paid for by writes, out of what etcd would have spent on its database.

use crate::limits::PAGE;
use crate::mvcc::KvView;
use crate::types::Instant;
use core::time::Duration;

const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// What a second with writes earns. etcd commits its database then, which takes four pages or more.
const BYTES_PER_BUSY_SECOND: u64 = 2 * PAGE as u64;
/// What a start earns, so that a small database soon has the first writes.
const BYTES_PER_START: u64 = 4 << 20;
/// What a renewal writes besides the database: a `.snap` file, and the file system's journal for each sync.
const RENEWAL_OVERHEAD: u64 = 128 << 10;

/// What etcd's format adds to a record.
const RECORD_OVERHEAD: u64 = 48;

/// The figures of the last database, and the credit for the next.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenewalCost {
    /// Its length in percent of its records. How well they fill pages depends on their sizes.
    percent: u64,
    /// The bytes that were earned and not spent.
    credit: u64,
    /// The end of the last second that has earned any.
    earned_until: Instant,
}

impl RenewalCost {
    pub(super) const UNKNOWN: RenewalCost =
        RenewalCost { percent: 100, credit: BYTES_PER_START, earned_until: Instant(0) };

    pub(super) fn learn(&mut self, record_bytes: u64, database_bytes: u64) {
        // The fixed pages of a nearly empty database say nothing about a larger one.
        self.percent = (100 * database_bytes).div_ceil(record_bytes.max(1)).min(250);
    }

    /// The expected length of a database.
    pub(super) fn database_bytes(&self, record_bytes: u64) -> u64 {
        record_bytes * self.percent / 100
    }

    /// Counts a write.
    pub(super) fn earn(&mut self, now: Instant) {
        if now >= self.earned_until {
            self.earned_until = now.after(Duration::from_secs(1));
            self.credit += BYTES_PER_BUSY_SECOND;
        }
    }

    /// Counts a database that was written, for whatever reason.
    pub(super) fn spend(&mut self, database_bytes: u64) {
        self.credit = self.credit.saturating_sub(database_bytes + RENEWAL_OVERHEAD);
    }

    /// For how long a database may lack a write before the next one begins, given the lengths of both.
    pub(super) fn interval(&self, old_bytes: u64, next_bytes: u64) -> Duration {
        // The operator of a store that has shrunk waits for the disk space.
        let affordable = self.credit.max(old_bytes / 4);
        if next_bytes + RENEWAL_OVERHEAD <= affordable { INTERVAL_MIN } else { INTERVAL_MAX }
    }
}

/// The bytes of a store's records in etcd's format.
pub(super) fn record_bytes(store: &KvView) -> u64 {
    let usage = store.database_usage();
    usage.in_use.cast_unsigned() + RECORD_OVERHEAD * usage.records
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that renewals write in a day, with a write every so many milliseconds.
    fn daily_bytes(database: u64, pause: usize) -> u64 {
        let (mut cost, mut renewed, mut bytes) = (RenewalCost::UNKNOWN, Instant(0), 0);
        for millis in (0..=86_400_000).step_by(pause) {
            let now = Instant(0).after(Duration::from_millis(millis));
            cost.earn(now);
            if now.since(renewed) >= cost.interval(database, database) {
                cost.spend(database);
                (renewed, bytes) = (now, bytes + database + RENEWAL_OVERHEAD);
            }
        }
        bytes
    }

    #[test]
    fn age_costs_in_proportion_to_the_seconds_with_writes_or_one_database_a_day() {
        for database in [30_000, 1_000_000, 20_000_000, 2_000_000_000] {
            for (pause, most) in [(250, 713_000_000), (1000, 713_000_000), (60_000, 17_000_000)] {
                let (bytes, one) = (daily_bytes(database, pause), database + RENEWAL_OVERHEAD);
                assert!((one..=one.max(most)).contains(&bytes), "{bytes} for {database}, {pause}");
            }
        }
    }

    #[test]
    fn a_store_that_has_shrunk_needs_no_credit() {
        for (old, interval) in [(20 << 20, INTERVAL_MAX), (100 << 20, INTERVAL_MIN)] {
            assert_eq!(RenewalCost::UNKNOWN.interval(old, 20 << 20), interval);
        }
    }
}
