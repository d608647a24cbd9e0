//! A stop signal that any number of tasks can wait for.

use std::sync::Arc;
use tokio::sync::Semaphore;

/// The signal; clones share it. It is a semaphore without permits that is closed once: waiting
/// tasks are woken in the order in which they came, so equal runs of the simulator stay equal.
#[derive(Clone, Debug)]
pub struct Stop(Arc<Semaphore>);

impl Default for Stop {
    fn default() -> Stop {
        Stop::new()
    }
}

impl Stop {
    /// A signal that is not set yet.
    #[must_use]
    pub fn new() -> Stop {
        Stop(Arc::new(Semaphore::new(0)))
    }

    /// Sets the signal. Setting it again changes nothing.
    pub fn trigger(&self) {
        self.0.close();
    }

    /// Whether the signal is set.
    #[must_use]
    pub fn is_triggered(&self) -> bool {
        self.0.is_closed()
    }

    /// Waits until the signal is set.
    pub async fn triggered(&self) {
        let permit = self.0.acquire().await;
        assert!(permit.is_err(), "the semaphore never has a permit");
    }
}
