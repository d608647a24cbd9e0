//! Tells the links where the autopilot has found their peers, and whose names do not resolve.

use super::missing_names::MissingNames;
use keel_core::NodeId;
use keel_core::membership::autopilot::{Routes, Survey};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Clones share the routes. Without the autopilot there are none, and the member list counts.
#[derive(Clone, Debug, Default)]
pub(in crate::member) struct SharedRoutes {
    found: Arc<Mutex<Option<Routes>>>,
    pub(in crate::member) missing_names: MissingNames,
}

impl SharedRoutes {
    pub(in crate::member) fn observe(&self, survey: &Survey) {
        self.lock().get_or_insert_default().observe(survey);
    }

    /// The URLs to try for a peer that is `listed` at these.
    pub(super) fn urls(&self, peer: NodeId, listed: &[String]) -> Vec<String> {
        self.lock().as_ref().map_or_else(|| listed.to_vec(), |routes| routes.urls(peer, listed))
    }

    pub(in crate::member) fn is_impostor(&self, sender: NodeId, urls: &[String]) -> bool {
        self.lock().as_ref().is_some_and(|routes| routes.is_impostor(sender, urls))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Routes>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
