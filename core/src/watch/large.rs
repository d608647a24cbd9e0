//! Revisions that are too large for one step, such as the deletion of a million keys.
//!
//! The hub builds none of their events. It scans the keys in blocks, and notes for each watch the first and
//! the last block that concerns it. The watch's stream then reads its events from those blocks, as its client
//! takes them.

use super::hub::{Hub, QueuedResponse};
use super::split::{ANSWER_COST, SplitOptions};
use super::stored::{EventFilter, EventSpan, StoredDelivery};
use super::stream::{WatchState, Watcher};
use crate::command::Keys;
use crate::mvcc::KvView;
use crate::types::Revision;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

/// A scan serves this many times as many watches as another step: each costs only a search in a block.
const MEMBERS_FACTOR: usize = 8;

/// A search for the watches that a revision concerns.
#[derive(Clone, Debug)]
pub(super) struct LargeScan {
    /// It has the revision, whatever is compacted meanwhile.
    view: KvView,
    next: Revision,
    /// The watches that take part, each with the blocks that concern it so far.
    members: BTreeMap<u32, Option<Range<Revision>>>,
}

/// The keys of consecutive changes, sorted.
#[derive(Default)]
struct Block<'a> {
    puts: Vec<&'a [u8]>,
    deletions: Vec<&'a [u8]>,
}

impl LargeScan {
    pub(super) fn revision(&self) -> i64 {
        self.next.main
    }

    /// Forgets a watch that has ended.
    pub(super) fn remove(&mut self, watcher: u32) {
        self.members.remove(&watcher);
    }
}

impl Hub {
    /// Begins a scan for the watches that need this revision next, unless another one runs.
    pub(super) fn begin_large_scan(&mut self, lead: u32, revision: i64) {
        if self.large_scan.is_some() {
            return;
        }
        let max = self.config.catch_up_max.saturating_mul(MEMBERS_FACTOR);
        let members = self.members(lead, revision..revision + 1, max);
        self.large_scan = Some(LargeScan {
            view: self.view.kv.clone(),
            next: Revision { main: revision, sub: 0 },
            members: members.into_iter().map(|(_, watcher)| (watcher, None)).collect(),
        });
    }

    /// Scans the next block, if a scan runs.
    pub(super) fn scan_large_revision(&mut self) {
        let Some(LargeScan { view, next, members }) = &mut self.large_scan else { return };
        let start = *next;
        let block = Block::read(view, next, self.config.scan_max);
        for (watcher, blocks) in members.iter_mut() {
            if block.concerns(self.watchers.get(*watcher)) {
                let first = blocks.as_ref().filter(|_| !mutant!(LargeRevisionLosesStart));
                *blocks = Some(first.map_or(start, |blocks| blocks.start)..*next);
            }
        }
        if (*next == start || members.is_empty())
            && let Some(scan) = self.large_scan.take()
        {
            self.finish_large_scan(scan);
        }
    }

    /// Queues the responses, whether their streams still have credit or not: they take next to no memory.
    fn finish_large_scan(&mut self, scan: LargeScan) {
        let revision = scan.revision();
        for (slot, blocks) in scan.members {
            let watcher = self.watchers.get_mut(slot);
            // For a step with fewer watches, the revision may not have been too large.
            if watcher.sync_state != WatchState::Unsynced(revision) {
                continue;
            }
            if let Some(blocks) = blocks {
                let stream = self.streams.get_mut(watcher.stream);
                stream.spend(ANSWER_COST);
                watcher.eventful = true;
                let filter = EventFilter::new(Arc::new(keys_of(watcher).clone()), &watcher.watch);
                let events = EventSpan::new(filter, blocks, &scan.view, &self.config);
                let to = (stream.id, watcher.id);
                let stored = StoredDelivery::of_revision(to, self.revision, events, &self.config);
                self.queue.push_back(QueuedResponse::Stored(Box::new(stored)));
            }
            self.advance(slot, revision, revision + 1);
        }
    }
}

impl<'a> Block<'a> {
    /// Reads up to `max` changes of one revision, and moves `next` behind them.
    fn read(view: &'a KvView, next: &mut Revision, max: usize) -> Block<'a> {
        let (mut block, main) = (Block::default(), next.main);
        for change in view.changes(*next).take(max).take_while(|it| it.revision().main == main) {
            next.sub = change.revision().sub + 1;
            match change.is_deletion() {
                true => block.deletions.push(change.key()),
                false => block.puts.push(change.key()),
            }
        }
        block.puts.sort_unstable();
        block.deletions.sort_unstable();
        block
    }

    fn concerns(&self, watcher: &Watcher) -> bool {
        let (keys, options) = (keys_of(watcher), SplitOptions::of(&watcher.watch));
        let has_key = |sorted: &[&[u8]]| {
            let first = sorted.get(sorted.partition_point(|key| *key < keys.start()));
            first.is_some_and(|key| keys.contain(key))
        };
        options.wants(false) && has_key(&self.puts)
            || options.wants(true) && has_key(&self.deletions)
    }
}

fn keys_of(watcher: &Watcher) -> &Keys {
    watcher.watch.keys.as_ref().expect("a watch without keys is refused")
}
