//! Logs the flag whose limit has refused a request. The errors cannot name it, because clients match their texts.

use super::ServiceContext;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The shortest time between two lines about one limit.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(super) enum SizeLimit {
    RequestBytes,
    TxnOps,
}

/// When the next line about each limit may be written.
#[derive(Debug, Default)]
pub(super) struct SizeLimitLog {
    request_bytes: AtomicU64,
    txn_ops: AtomicU64,
}

impl ServiceContext {
    pub(super) fn log_exceeded(&self, limit: SizeLimit) {
        let (log, info) = (&self.size_limit_log, &self.info);
        let (due, flag, value) = match limit {
            SizeLimit::RequestBytes => {
                (&log.request_bytes, "--max-request-bytes", info.request_bytes)
            }
            SizeLimit::TxnOps => (&log.txn_ops, "--max-txn-ops", info.txn_ops),
        };
        let (now, before) = (info.timing.now(), due.load(Ordering::Relaxed));
        if before <= now.0 && due.swap(now.after(LOG_INTERVAL).0, Ordering::Relaxed) == before {
            info.logger.warn(
                "refused a request that is too large; split it, or raise the limit on all members",
                &[("flag", flag.into()), ("limit", value.into())],
            );
        }
    }
}
