//! Remembers whether something has happened within the last second.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

const RECENT: Duration = Duration::from_secs(1);

/// The last time that something has happened.
#[derive(Default)]
pub(super) struct LastTime(Cell<Option<Instant>>);

impl LastTime {
    pub(super) fn record(&self) {
        self.0.set(Some(Instant::now()));
    }

    pub(super) fn is_recent(&self) -> bool {
        self.0.get().is_some_and(|at| at.elapsed() < RECENT)
    }
}
