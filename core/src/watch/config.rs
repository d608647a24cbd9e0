//! The configuration of a watch hub.

use crate::basics::limits::{
    GRPC_OVERHEAD_BYTES, REQUEST_BYTES_MAX, WATCH_ANSWER_BYTES, WATCH_CATCH_UP_MAX,
    WATCH_PROGRESS_INTERVAL, WATCH_SCAN_MAX, WATCH_STEP_MAX,
};
use core::time::Duration;

/// The configuration of a hub.
#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// The interval of progress notifications for idle watches that requested them.
    pub progress_interval: Duration,
    /// The encoded size from which on a response is split, if its watch allows that: etcd's maximum
    /// request size plus 512 KiB.
    pub fragment_bytes: usize,
    /// The events of several revisions are combined into one response up to this encoded size.
    pub answer_bytes: usize,
    /// The number of history records to read in one step. The last revision is always read
    /// completely.
    pub scan_max: usize,
    /// The maximum number of unsynced watches to process together in one step.
    pub catch_up_max: usize,
    /// About how many events one step handles, each counted once and again for each range of keys that it
    /// matches. A revision that is too large for a step stays in the history.
    pub step_max: usize,
    /// Determines the jitter of the progress timers and the balance of the index.
    pub seed: u64,
}

impl Default for HubConfig {
    fn default() -> HubConfig {
        HubConfig {
            progress_interval: WATCH_PROGRESS_INTERVAL,
            fragment_bytes: REQUEST_BYTES_MAX + GRPC_OVERHEAD_BYTES,
            answer_bytes: WATCH_ANSWER_BYTES,
            scan_max: WATCH_SCAN_MAX,
            catch_up_max: WATCH_CATCH_UP_MAX,
            step_max: WATCH_STEP_MAX,
            seed: 0,
        }
    }
}
