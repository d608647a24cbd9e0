//! The hub's checks of itself. A watch that no set tracks any more would fall silent without an error.

use super::hub::Hub;
use super::stream::WatchState;

impl Hub {
    /// The cheap part, after each step.
    pub(super) fn assert_counts(&self) {
        assert!(self.behind + self.suspended.len() <= self.watchers.len(), "a watch has one state");
        assert!(self.ready.len() <= self.behind, "a ready stream has an unsynced watch");
    }

    /// Looks at each watch and stream, and so is for simulations.
    #[doc(hidden)]
    pub fn assert_invariants(&self) {
        let (mut unsynced, mut suspended) = (0, 0);
        for (slot, watcher) in self.watchers.iter() {
            let stream = self.streams.get(watcher.stream);
            assert_eq!(stream.watches.get(&watcher.id), Some(&slot), "a stream knows its watches");
            match watcher.sync_state {
                WatchState::Unsynced(from) => {
                    assert!(
                        stream.unsynced.contains(&(from, slot)),
                        "an unsynced watch gets a turn"
                    );
                    unsynced += 1;
                }
                WatchState::Suspended { until, .. } => {
                    assert!(self.suspended.contains(&(until, slot)), "a suspension ends");
                    suspended += 1;
                }
                WatchState::Synced(_) | WatchState::EndedByCompaction => {}
            }
        }
        let listed: usize = self.streams.iter().map(|(_, stream)| stream.unsynced.len()).sum();
        assert_eq!([self.behind, listed], [unsynced; 2], "each unsynced watch counts once");
        assert_eq!(self.suspended.len(), suspended, "each suspended watch counts once");
        for (slot, stream) in self.streams.iter() {
            let is_due = !stream.unsynced.is_empty() && stream.has_credit_to_resume();
            assert!(!is_due || self.ready.contains(&slot), "a stream with credit catches up");
        }
    }
}
