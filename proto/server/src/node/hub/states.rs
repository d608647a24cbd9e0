//! Shares a hub's states with the streams that read stored events.

use keel_core::Refusal;
use keel_core::watch::{Hub, ReadableStates};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Clones share the states. There are none while no stream needs them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedStates(Arc<Mutex<Option<ReadableStates>>>);

impl SharedStates {
    pub(super) fn publish(&self, hub: &Hub) {
        *self.lock() = Some(hub.readable_states().clone());
    }

    pub(super) fn clear(&self) {
        *self.lock() = None;
    }

    /// Runs one step of a read. The hub is on the same thread, so it does not wait for this.
    pub(crate) fn read<T>(
        &self,
        step: impl FnOnce(&ReadableStates) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.lock().as_ref().ok_or(Refusal::Stopped).and_then(step)
    }

    fn lock(&self) -> MutexGuard<'_, Option<ReadableStates>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
