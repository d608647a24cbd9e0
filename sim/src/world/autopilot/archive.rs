//! A made-up archive: a state that the cluster had a while ago.

use keel_core::autopilot::empty_state;
use keel_core::state::Checkpoint;
use keel_core::{Instant, View};
use keel_host::BoxedTask;
use keel_server::config::ArchiveReader;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a state takes to be read.
const READING: Duration = Duration::from_millis(700);

/// The archive of all machines.
#[derive(Debug, Default)]
pub(super) struct Archive {
    /// With the time at which it was written.
    state: Mutex<Option<(Instant, Arc<Checkpoint>)>>,
    consent: AtomicBool,
}

impl Archive {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Arc<Checkpoint>)>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a state if the last one is older than `lag`, and returns whether it did.
    pub(super) fn offer(&self, view: &View, now: Instant, lag: Duration) -> bool {
        let mut state = self.lock();
        let is_due = state.as_ref().is_none_or(|(written, _)| now.since(*written) >= lag);
        if is_due {
            let View { kv, index, term, alarms, cluster, auth } = view.clone();
            let checkpoint = Checkpoint { kv, index, term, alarms, cluster, auth, ..empty_state() };
            *state = Some((now, Arc::new(checkpoint)));
        }
        is_due
    }

    /// Whether the operator has agreed to restore it.
    pub(super) fn has_consent(&self) -> bool {
        self.consent.load(Ordering::Relaxed)
    }

    pub(super) fn give_consent(&self) {
        self.consent.store(true, Ordering::Relaxed);
    }
}

impl ArchiveReader for Archive {
    fn holds_data(&self) -> BoxedTask<Result<bool, String>> {
        Box::pin(std::future::ready(Ok(self.lock().is_some())))
    }

    fn newest_state(&self) -> BoxedTask<Result<Arc<Checkpoint>, String>> {
        let state = self.lock().as_ref().map(|(_, state)| Arc::clone(state));
        Box::pin(async move {
            tokio::time::sleep(READING).await;
            state.ok_or_else(|| String::from("the archive is empty"))
        })
    }
}
