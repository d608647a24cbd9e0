//! The changes that applied entries have made, for the watches.

use super::View;
use super::mvcc::OmittedEvents;
use crate::command::Event;
use alloc::vec::Vec;

/// The changes of one or more committed entries, and the state after them.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The state after the changes.
    pub view: View,
    /// The store's main revision before the changes. The previous batch ended there.
    pub before: i64,
    /// The changes of the key space, in revision order, except those that it [omits](Batch::omits_events).
    pub events: Vec<Event>,
}

impl Batch {
    /// Whether the events of a very large revision are only in the view's history. A hub reads them there.
    #[must_use]
    pub fn omits_events(&self) -> bool {
        self.omitted().is_some()
    }

    pub(crate) fn omitted(&self) -> Option<&OmittedEvents> {
        self.view.kv.omitted_after(self.before)
    }
}
