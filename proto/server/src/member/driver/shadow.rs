//! The driver's part in a shadow.

use super::Driver;
use crate::api::shadow::{Shadow, ShadowEvent};
use crate::peer::PeerInput;

impl<H> Driver<H> {
    pub(in crate::member) fn with_shadow(mut self, shadow: Option<Shadow>) -> Self {
        self.shadow = shadow;
        self.follow_promotion();
        self
    }

    pub(super) fn follow_promotion(&mut self) {
        if let Some(shadow) = self.shadow.take_if(|_| !self.node.is_shadow()) {
            shadow.promote();
        }
    }

    pub(super) fn silence_shadow(&self) {
        if let Some(shadow) = &self.shadow {
            shadow.pause_for(ShadowEvent::Contradicted);
        }
    }

    /// Shows an event to the trial, if there is one. Returns whether the event ends there.
    pub(super) fn is_taken_by_shadow(&self, input: &PeerInput) -> bool {
        let Some(shadow) = &self.shadow else { return false };
        match input {
            // A leader that hears the shadow but cannot dial it would begin a snapshot at each heartbeat.
            PeerInput::Message { from, .. } => {
                shadow.is_paused() || self.links.awaits_stream(*from)
            }
            // Another member would end here. A shadow stays, to report it.
            PeerInput::Unreadable { index, why, .. } => {
                shadow.pause_for(ShadowEvent::Unreadable(format!("entry {}: {why}", index.0)));
                true
            }
            PeerInput::SnapshotReceived { state, .. } => {
                let entries = state.index.0.saturating_sub(self.node.status().applied.0);
                shadow.tell(ShadowEvent::Skipped { entries, revision: state.store.revision() });
                false
            }
            _ => false,
        }
    }
}
