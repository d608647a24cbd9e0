//! The states from which streams read the events that have stayed in the history.
//!
//! Responses keep no state alive themselves: thousands that nobody reads would keep thousands. They are read
//! from the newest one. So that a compaction does not take them from a client that is reading, the state before
//! it is kept for a limited time, unless writes need the disk space of its files.

use crate::basics::Instant;
use crate::basics::limits::{WATCH_GRACE, WATCH_GRACE_STATES};
use crate::store::mvcc::KvView;
use alloc::collections::VecDeque;
use alloc::sync::Arc;

/// A hub's newest state, and those before its last compactions. A driver shares clones with its streams.
#[derive(Clone, Debug)]
pub struct ReadableStates {
    newest: KvView,
    /// With the end of their time, the oldest first.
    before: VecDeque<(Instant, KvView)>,
}

/// Each response that refers to the history has a clone of its hub's.
#[derive(Clone, Debug, Default)]
pub(super) struct Readers(Arc<()>);

impl Readers {
    pub(super) fn has_any(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl ReadableStates {
    pub(super) fn new(newest: KvView) -> ReadableStates {
        ReadableStates { newest, before: VecDeque::new() }
    }

    /// All of them, the newest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &KvView> {
        [&self.newest].into_iter().chain(self.before.iter().rev().map(|(_, view)| view))
    }

    /// Continues with a newer state.
    pub(super) fn advance(&mut self, now: Instant, newest: KvView, readers: &Readers) {
        let old = core::mem::replace(&mut self.newest, newest);
        if old.compacted() < self.newest.compacted() && readers.has_any() {
            if self.before.len() == WATCH_GRACE_STATES {
                self.before.pop_front();
            }
            self.before.push_back((now.after(WATCH_GRACE), old));
        }
    }

    /// Drops the states that nobody needs, or whose time is over.
    pub(super) fn expire(&mut self, now: Instant, readers: &Readers) {
        while self.before.pop_front_if(|(end, _)| *end <= now || !readers.has_any()).is_some() {}
    }

    /// Keeps only the newest.
    pub(super) fn release_older(&mut self) {
        self.before.clear();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.before.front().map(|(end, _)| *end)
    }
}
