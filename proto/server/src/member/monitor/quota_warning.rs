//! Warns of history that is about to fill the store, at a member without `--compact-at-quota`.

use keel_core::store::mvcc::Usage;
use keel_host::Logger;

/// The tenths of the quota at which the first warning is due.
const FIRST_TENTHS: i64 = 5;

/// Warns once for each tenth of the quota, so that a store which regular compactions keep in bounds stays quiet.
#[derive(Debug)]
pub(in crate::member) struct QuotaWarning {
    quota: i64,
    next_tenths: i64,
}

impl QuotaWarning {
    pub(in crate::member) fn new(quota: i64) -> QuotaWarning {
        QuotaWarning { quota, next_tenths: FIRST_TENTHS }
    }

    pub(super) fn observe(&mut self, usage: Usage, logger: &Logger) {
        let tenths = usage.in_use.saturating_mul(10).checked_div(self.quota).unwrap_or(0);
        if tenths < FIRST_TENTHS / 2 {
            self.next_tenths = FIRST_TENTHS;
        }
        if tenths < self.next_tenths || usage.records <= usage.keys {
            return;
        }
        self.next_tenths = tenths + 1;
        logger.warn(
            "the store is filling its quota, at which writes stop; compact its history, or set --compact-at-quota",
            &[
                ("current-db-size-in-use-bytes", usage.in_use.into()),
                ("quota-size-bytes", self.quota.into()),
                ("keys", usage.keys.into()),
                ("old-versions", (usage.records - usage.keys).into()),
            ],
        );
    }
}
