//! When etcd's database is written anew.
//!
//! A renewal writes the whole store however little has changed, and a rollback does not need it: etcd replays its
//! log. But all that the replay adds (`growth.rs`) has to fit under the quota.

use crate::basics::limits::PAGE;
use crate::store::mvcc::KvView;
use core::time::Duration;

pub(super) const AGE_MIN: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// What renewals for age may write. etcd commits its database in each second with writes, in four pages or more.
const BYTES_PER_SECOND: u64 = 2 * PAGE as u64;
/// What a renewal writes besides the database: a `.snap` file, and the file system's journal for each sync.
const RENEWAL_OVERHEAD: u64 = 128 << 10;

/// What etcd's format adds to a record.
pub(super) const RECORD_OVERHEAD: u64 = 48;
/// etcd syncs its database for each lease that ends, also in a replay. That counts as so much log.
pub(super) const REVOCATION_BYTES: u64 = 8 * PAGE as u64;

/// One part in so many of the room under the quota is left for writes that come faster than before.
const SPARE_FRACTION: u64 = 8;
/// However fast they come, one part in so many of the room may be added before the next renewal begins.
const ROOM_FRACTION_MIN: u64 = 3;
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

/// For how long a database may lack a write before the next one begins, given the lengths of both.
pub(super) fn age_max(old_bytes: u64, next_bytes: u64) -> Duration {
    let cost = next_bytes + RENEWAL_OVERHEAD;
    // The operator of a store that has shrunk waits for the disk space.
    if cost <= old_bytes / 4 {
        AGE_MIN
    } else {
        Duration::from_secs(cost / BYTES_PER_SECOND).min(AGE_MAX)
    }
}

/// By how much a replay may grow the old database before the next one begins. It stays in place until that is
/// written, and `meanwhile` is what was added during the last renewal, if that is known.
pub(super) fn growth_max(quota: u64, old_bytes: u64, meanwhile: Option<u64>) -> u64 {
    let room = quota.saturating_sub(old_bytes);
    let allowed = meanwhile.map_or(0, |it| (room - room / SPARE_FRACTION).saturating_sub(2 * it));
    allowed.max(room / ROOM_FRACTION_MIN).max(quota / GROWTH_FRACTION_MIN)
}

/// Whether a replay that adds these bytes takes the old database too near the quota, and the next one would help.
pub(super) fn endangers_quota(
    quota: u64,
    (old_bytes, next_bytes): (u64, u64),
    added: u64,
    allowed: u64,
) -> bool {
    let has_shrunk = next_bytes + allowed <= old_bytes && old_bytes + added >= quota;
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
            assert_eq!(age_max(old * MB, next * MB).as_secs(), seconds, "from {old} to {next} MB");
        }
    }

    #[test]
    fn two_thirds_of_the_room_are_spare_until_the_pace_of_writes_is_known() {
        assert_eq!(growth_max(1000 * MB, 700 * MB, None), 100 * MB);
    }

    #[test]
    fn a_replay_may_add_most_of_the_room_under_the_quota() {
        for (case, old, next, added, meanwhile, is_due) in [
            ("much room", 200, 200, 699, 0, false),
            ("seven eighths of it", 200, 200, 700, 0, true),
            ("writes during the last renewal", 200, 200, 500, 100, true),
            ("more of them than fit", 100, 100, 299, 900, false),
            ("little room", 920, 920, 70, 0, true),
            ("nearly none, and little to add", 999, 999, 2, 0, false),
            ("no database fits", 1100, 1100, 500, 0, false),
            ("one fits after a compaction", 1100, 900, 0, 0, true),
        ] {
            let allowed = growth_max(1000 * MB, old * MB, Some(meanwhile * MB));
            let found = endangers_quota(1000 * MB, (old * MB, next * MB), added * MB, allowed);
            assert_eq!(found, is_due, "{case}");
        }
    }
}
