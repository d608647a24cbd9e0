//! The age of the newest restorable moment, as the metrics see it.

use crate::clock::SystemClock;
use keel_core::Instant;
use keel_host::Time;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// An age that goes on growing after it was set.
#[derive(Clone, Debug)]
pub(super) struct SharedAge {
    clock: SystemClock,
    known: Arc<Mutex<Option<(Duration, Instant)>>>,
}

impl SharedAge {
    pub(super) fn new(clock: SystemClock) -> SharedAge {
        SharedAge { clock, known: Arc::default() }
    }

    pub(super) fn set(&self, age: Option<Duration>, at: Instant) {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = age.map(|age| (age, at));
    }

    pub(super) fn get(&self) -> Option<Duration> {
        let (age, at) = (*self.known.lock().unwrap_or_else(PoisonError::into_inner))?;
        Some(age.saturating_add(self.clock.now().since(at)))
    }
}
