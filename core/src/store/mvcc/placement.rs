//! Tells the planner of the files which views there still are.

use super::view::KvView;
use alloc::sync::{Arc, Weak};

/// Stands for where a store's chunks lie. The store gets a new one whenever a chunk moves into a file, so all views
/// that share one map only files that existed when it was made.
#[derive(Clone, Debug, Default)]
pub(super) struct Placement(Arc<()>);

/// Refers to a placement without counting as its user.
#[derive(Debug)]
pub(crate) struct WeakPlacement(Weak<()>);

impl KvView {
    pub(crate) fn placement(&self) -> WeakPlacement {
        WeakPlacement(Arc::downgrade(&self.state().placement.0))
    }
}

impl WeakPlacement {
    /// Whether a store or a view has it.
    pub(crate) fn is_in_use(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(crate) fn is_of(&self, view: &KvView) -> bool {
        self.0.ptr_eq(&view.placement().0)
    }
}
