//! When etcd's database is written anew.
//!
//! A renewal writes the whole store however little has changed, and a rollback does not need it: etcd replays its
//! log. But compactions free nothing during that replay, so all that the log adds has to fit under the quota.

use crate::limits::PAGE;
use crate::mvcc::KvView;
use core::time::Duration;

pub(super) const AGE_MIN: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// What renewals for age may write. etcd commits its database in each second with writes, in four pages or more.
const BYTES_PER_SECOND: u64 = 2 * PAGE as u64;
/// What a renewal writes besides the database: a `.snap` file, and the file system's journal for each sync.
const RENEWAL_OVERHEAD: u64 = 128 << 10;

/// What etcd's format adds to a record.
const RECORD_OVERHEAD: u64 = 48;
/// etcd syncs its database for each lease that ends, also in a replay. That counts as so much log.
pub(super) const REVOCATION_BYTES: u64 = 8 * PAGE as u64;

/// The room under the quota, over what the log may add. etcd's pages may be half empty, and writes go on during a
/// renewal.
const ROOM_FACTOR: u64 = 3;
/// However full the store is, one part in so many of the quota may be added. That bounds the wear.
const GROWTH_FRACTION_MIN: u64 = 64;

/// The length of the last database in percent of its records. How well they fill pages depends on their sizes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageOverhead(u64);

impl PageOverhead {
    pub(super) const UNKNOWN: PageOverhead = PageOverhead(100);

    pub(super) fn of(record_bytes: u64, database_bytes: u64) -> PageOverhead {
        // The fixed pages of a nearly empty database say nothing about a larger one.
        PageOverhead((100 * database_bytes).div_ceil(record_bytes.max(1)).min(250))
    }

    /// The expected length of a database.
    pub(super) fn database_bytes(self, record_bytes: u64) -> u64 {
        record_bytes * self.0 / 100
    }
}

/// For how long a database may lack a write before the next one begins, given the lengths of both. A replay gives
/// the tokens in the log a new life, so the next one has to be in place before their `token_ttl` is over.
pub(super) fn age_max(old_bytes: u64, next_bytes: u64, token_ttl: Option<Duration>) -> Duration {
    let cost = next_bytes + RENEWAL_OVERHEAD;
    // The operator of a store that has shrunk waits for the disk space.
    if cost <= old_bytes / 4 {
        AGE_MIN
    } else {
        Duration::from_secs(cost / BYTES_PER_SECOND)
            .min(token_ttl.map_or(AGE_MAX, |ttl| (ttl / 4 * 3).clamp(AGE_MIN, AGE_MAX)))
    }
}

/// Whether a replay that adds these bytes takes the old database too near the quota, and the next one would help.
pub(super) fn endangers_quota(quota: u64, old_bytes: u64, next_bytes: u64, added: u64) -> bool {
    let allowed = (quota.saturating_sub(old_bytes) / ROOM_FACTOR).max(quota / GROWTH_FRACTION_MIN);
    let has_shrunk = next_bytes + allowed <= old_bytes && old_bytes + added * ROOM_FACTOR >= quota;
    next_bytes < quota && (added >= allowed || has_shrunk)
}

/// The bytes of a store's records in etcd's format.
pub(super) fn record_bytes(store: &KvView) -> u64 {
    let usage = store.database_usage();
    usage.in_use.cast_unsigned() + RECORD_OVERHEAD * usage.records
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn age_costs_about_700_mb_or_one_database_a_day_unless_the_store_has_shrunk() {
        for (old, next, seconds) in [(0, 0, 16), (20, 20, 2457), (2000, 2000, 86_400), (100, 20, 5)]
        {
            assert_eq!(
                age_max(old * MB, next * MB, None).as_secs(),
                seconds,
                "from {old} to {next} MB"
            );
        }
    }

    #[test]
    fn a_login_leaves_the_log_before_its_token_can_expire() {
        for (ttl, seconds) in [(1, 5), (300, 225), (1 << 40, 2457)] {
            assert_eq!(
                age_max(20 * MB, 20 * MB, Some(Duration::from_secs(ttl))).as_secs(),
                seconds
            );
        }
    }

    #[test]
    fn the_log_may_add_a_third_of_the_room_under_the_quota() {
        for (case, old, next, added, is_due) in [
            ("much room", 100, 100, 299, false),
            ("a third of it", 100, 100, 300, true),
            ("little room", 910, 910, 30, true),
            ("nearly none, and little to add", 999, 999, 2, false),
            ("no database fits", 1100, 1100, 500, false),
            ("one fits after a compaction", 1100, 900, 0, true),
        ] {
            assert_eq!(
                endangers_quota(1000 * MB, old * MB, next * MB, added * MB),
                is_due,
                "{case}"
            );
        }
    }
}
