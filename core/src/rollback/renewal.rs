//! What it costs to write etcd's database anew, and how often that is affordable.

use crate::mvcc::KvView;
use core::time::Duration;

const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(30 * 60);
/// Renewals for age alone write at most so many bytes a second, and take one part in so many of the time.
const BYTES_PER_SECOND: u64 = 2_000_000;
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
        for (megabytes, took, seconds) in [(1, 0, 5), (100, 1, 50), (100, 9, 90), (8000, 60, 1800)]
        {
            let cost = RenewalCost { took: Duration::from_secs(took), ..RenewalCost::UNKNOWN };
            assert_eq!(cost.interval(megabytes * 1_000_000).as_secs(), seconds);
        }
    }
}
