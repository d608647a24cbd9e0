//! Which state files old views hold. Rewriting such a file takes room for its copy, and frees none.
//!
//! A view maps no file that is newer than its [placement](WeakPlacement). Most views are gone in a moment, so
//! one counts only once the disk shows that a removed file goes on taking space.

use crate::store::mvcc::{KvView, WeakPlacement};
use alloc::vec::Vec;

#[derive(Debug, Default)]
pub(super) struct HeldFiles {
    /// The placements that some view has, the oldest first. Each comes with the number of the first file after it.
    placements: Vec<(WeakPlacement, u64)>,
    /// No file from this number on is known to be held.
    end: u64,
}

impl HeldFiles {
    /// Takes the current view, the number of the next file, and the newest removed file that still takes space.
    pub(super) fn review(&mut self, view: &KvView, next_file: u64, newest_unlinked: Option<u64>) {
        self.placements.retain(|(placement, _)| placement.is_in_use());
        if !self.placements.iter().any(|(placement, _)| placement.is_of(view)) {
            self.placements.push((view.placement(), next_file));
        }
        // The oldest view that may hold this file explains all that are removed. A later one shows itself in its turn.
        let mut ends = self.placements.iter().map(|(_, end)| *end);
        self.end = newest_unlinked.and_then(|newest| ends.find(|end| *end > newest)).unwrap_or(0);
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::mvcc::{Chunk, Store};

    #[test]
    fn a_view_holds_the_files_from_before_it_once_a_removed_one_shows_that() {
        let (mut held, mut store) = (HeldFiles::default(), Store::new());
        let [first, second, current] = [4, 8, 12].map(|next_file| {
            store.adopt(&Chunk { number: 0, version: 1, bytes: Default::default() });
            held.review(&store.view(), next_file, None);
            store.view()
        });
        let mut end_with = |newest_unlinked| {
            held.review(&current, 20, newest_unlinked);
            held.end()
        };
        assert_eq!([None, Some(3), Some(4), Some(3)].map(&mut end_with), [0, 4, 8, 4]);
        drop(first);
        assert_eq!(end_with(Some(3)), 8);
        drop(second);
    }
}
