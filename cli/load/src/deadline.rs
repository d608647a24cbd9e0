//! Paces a loop that polls for a condition, and ends it when its time is over.

use std::time::{Duration, Instant};

/// The end of a wait, and the interval between its polls.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    end: Instant,
    interval: Duration,
}

impl Deadline {
    /// A wait that begins now.
    #[must_use]
    pub fn new(timeout: Duration, interval: Duration) -> Deadline {
        Deadline { end: Instant::now() + timeout, interval }
    }

    /// Sleeps until the next poll. Returns `false` at once if the time is over.
    #[must_use]
    pub async fn tick(self) -> bool {
        let has_time = Instant::now() < self.end;
        if has_time {
            tokio::time::sleep(self.interval).await;
        }
        has_time
    }

    /// Like [`tick`](Deadline::tick), but blocks the thread.
    #[must_use]
    pub fn tick_blocking(self) -> bool {
        let has_time = Instant::now() < self.end;
        if has_time {
            std::thread::sleep(self.interval);
        }
        has_time
    }
}
