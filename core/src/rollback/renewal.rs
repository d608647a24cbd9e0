//! What it costs to write etcd's database anew, and how often that is affordable.

use crate::mvcc::KvView;
use core::time::Duration;

const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Renewals for age alone write at most so many bytes a second, and take one part in so many of the time. They
/// write the whole store however little has changed, and a rollback does not need them: etcd replays its log.
const BYTES_PER_SECOND: u64 = 10_000;
const TIME_SHARE: u32 = 10;

/// What etcd's format adds to a record.
const RECORD_OVERHEAD: u64 = 48;

/// The figures of the last database.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenewalCost {
    /// Its length in percent of its records. How well they fill pages depends on their sizes.
    percent: u64,
    pub(super) took: Duration,
}

impl RenewalCost {
    pub(super) const UNKNOWN: RenewalCost = RenewalCost { percent: 100, took: Duration::ZERO };

    pub(super) fn learn(&mut self, record_bytes: u64, database_bytes: u64) {
        // The fixed pages of a nearly empty database say nothing about a larger one.
        self.percent = (100 * database_bytes).div_ceil(record_bytes.max(1)).min(250);
    }

    /// The expected length of a database.
    pub(super) fn database_bytes(&self, record_bytes: u64) -> u64 {
        record_bytes * self.percent / 100
    }

    /// For how long a database of this length may lack a write before the next one begins.
    pub(super) fn interval(&self, database_bytes: u64) -> Duration {
        let by_bytes = Duration::from_secs(database_bytes / BYTES_PER_SECOND);
        by_bytes.max(self.took * TIME_SHARE).clamp(INTERVAL_MIN, INTERVAL_MAX)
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

    #[test]
    fn the_interval_bounds_the_share_of_bytes_and_of_time() {
        for (kilobytes, took, seconds) in
            [(30, 0, 5), (500, 1, 50), (500, 9, 90), (8_000_000, 60, 86_400)]
        {
            let cost = RenewalCost { took: Duration::from_secs(took), ..RenewalCost::UNKNOWN };
            assert_eq!(cost.interval(kilobytes * 1000).as_secs(), seconds);
        }
    }

    #[test]
    fn age_alone_costs_at_most_a_gigabyte_or_one_database_a_day() {
        for megabytes in [1, 20, 100, 2000, 8000] {
            let interval = RenewalCost::UNKNOWN.interval(megabytes * 1_000_000);
            let daily = megabytes * 86_400 / interval.as_secs();
            assert!(daily <= megabytes.max(1000), "{daily} MB a day for {megabytes} MB");
        }
    }
}
