//! Revisions that are too large for one step, such as the deletion of a million keys.
//!
//! The hub keeps none of their events. It scans them in blocks, and notes for each watch the size of its events
//! and the blocks that have them. The watch's stream then reads those blocks, as its client takes them.

use super::hub::{Hub, QueuedResponse};
use super::readable::Readers;
use super::split::{ANSWER_COST, SplitOptions, event_cost};
use super::stored::{EventFilter, EventSpan, EventsSize, StoredDelivery, without_compacted};
use super::stream::{WatchState, Watcher};
use crate::basics::Revision;
use crate::basics::steps::Pace;
use crate::command::{Event, Keys};
use crate::store::mvcc::KvView;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

/// A revision is large if it has more changes than so many steps would read.
const LARGE_SCANS: usize = 4;

/// A scan serves this many times as many watches as another step: each costs only a search in a block.
const MEMBERS_FACTOR: usize = 8;

/// A search for the watches that a revision concerns.
#[derive(Clone, Debug)]
pub(super) struct LargeScan {
    /// It has the revision, whatever is compacted meanwhile.
    view: KvView,
    next: Revision,
    /// The watches that take part, each with what concerns it so far.
    members: BTreeMap<u32, Option<(Range<Revision>, EventsSize)>>,
    reader: Readers,
}

/// Consecutive changes.
#[derive(Default)]
struct Block<'a> {
    puts: SizesByKey<'a>,
    deletions: SizesByKey<'a>,
}

/// Keys in order, each with the encoded size of the events up to it: without and with previous versions.
#[derive(Default)]
struct SizesByKey<'a>(Vec<(&'a [u8], [usize; 2])>);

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
    /// Whether a revision with so many changes is too large for a step, whoever watches it.
    pub(super) fn is_large(&self, changes: usize) -> bool {
        changes > self.config.scan_max.saturating_mul(LARGE_SCANS)
    }

    /// Lets the watches that the large revisions of a batch may concern read it from the history. Returns
    /// the events of the other revisions, unless they are too many as well.
    pub(super) async fn set_large_aside(
        &mut self,
        events: &[Event],
        from: i64,
        pace: &mut Pace,
    ) -> Option<Vec<Event>> {
        let (mut small, mut bounds, mut rest) = (Vec::new(), None, events);
        while let Some(first) = rest.first() {
            let len = rest.partition_point(|event| event.revision.main == first.revision.main);
            let revision = rest.split_off(..len)?;
            if self.is_large(len) {
                for key in revision.iter().map(|event| &event.key[..]) {
                    let (lowest, highest) = bounds.unwrap_or((key, key));
                    bounds = Some((lowest.min(key), highest.max(key)));
                }
            } else if small.len() + len > self.config.step_max {
                return None;
            } else {
                small.extend_from_slice(revision);
            }
        }
        let (lowest, highest) = bounds?;
        self.make_unsynced_between(from, lowest, highest, pace).await;
        Some(small)
    }

    /// Lets the watches that may have a key within these bounds read the history from a revision on.
    pub(super) async fn make_unsynced_between(
        &mut self,
        from: i64,
        lowest: &[u8],
        highest: &[u8],
        pace: &mut Pace,
    ) {
        let is_concerned = |watcher: &Watcher| {
            let keys = keys_of(watcher);
            keys.contain(lowest) || (lowest..=highest).contains(&keys.start())
        };
        self.make_unsynced_where(from, is_concerned, pace).await;
    }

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
            reader: self.readers.clone(),
        });
    }

    /// Scans the next block, if a scan runs.
    pub(super) async fn scan_large_revision(&mut self, pace: &mut Pace) {
        let Some(LargeScan { view, next, members, .. }) = &mut self.large_scan else { return };
        let start = *next;
        let block = Block::read(view, next, self.config.scan_max);
        for (watcher, found) in members.iter_mut() {
            pace.visit(0).await;
            let more = block.size_for(self.watchers.get(*watcher));
            if more.count > 0 {
                found.take_if(|_| mutant!(LargeRevisionLosesStart));
                let (blocks, size) = found.get_or_insert((start..start, EventsSize::default()));
                (blocks.end, size.count, size.bytes) =
                    (*next, size.count + more.count, size.bytes + more.bytes);
            }
        }
        if (*next == start || members.is_empty())
            && let Some(scan) = self.large_scan.take()
        {
            self.finish_large_scan(scan, pace).await;
        }
    }

    /// Queues the responses, whether their streams still have credit or not: they take next to no memory.
    async fn finish_large_scan(&mut self, scan: LargeScan, pace: &mut Pace) {
        let revision = scan.revision();
        for (slot, found) in scan.members {
            pace.visit(0).await;
            let watcher = self.watchers.get_mut(slot);
            // For a step with fewer watches, the revision may not have been too large.
            if watcher.sync_state != WatchState::Unsynced(revision) {
                continue;
            }
            if let Some((revisions, size)) = found {
                let events = EventSpan {
                    filter: EventFilter::new(Arc::new(keys_of(watcher).clone()), &watcher.watch),
                    revisions,
                    compacted: scan.view.compacted(),
                    scan_max: self.config.scan_max,
                    _reader: scan.reader.clone(),
                };
                // Compactions have overtaken the scan. The watch stays unsynced, and learns of them.
                if events.view_in(&self.states).is_err() {
                    continue;
                }
                let stream = self.streams.get_mut(watcher.stream);
                stream.spend(ANSWER_COST);
                watcher.eventful = true;
                let (to, bound) = ((stream.id, watcher.id), self.config.fragment_bytes);
                let stored = StoredDelivery::of_revision(to, revision, (events, size), bound);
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
            let event = without_compacted(change.event(), view.compacted());
            let kind = if event.tombstone { &mut block.deletions } else { &mut block.puts };
            kind.0.push((change.key(), [false, true].map(|prev_kv| event_cost(&event, prev_kv))));
        }
        block.puts.sum_up();
        block.deletions.sum_up();
        block
    }

    fn size_for(&self, watcher: &Watcher) -> EventsSize {
        let (keys, options) = (keys_of(watcher), SplitOptions::of(&watcher.watch));
        let [puts, deletions] =
            [(false, &self.puts), (true, &self.deletions)].map(|(is_deletion, sizes)| {
                if options.wants(is_deletion) {
                    sizes.of(keys, options.prev_kv)
                } else {
                    EventsSize::default()
                }
            });
        EventsSize { count: puts.count + deletions.count, bytes: puts.bytes + deletions.bytes }
    }
}

impl SizesByKey<'_> {
    /// Sorts the keys, and turns the size of each event into the sum up to it.
    fn sum_up(&mut self) {
        self.0.sort_unstable();
        let mut sum = [0; 2];
        for (_, size) in &mut self.0 {
            sum = [sum[0] + size[0], sum[1] + size[1]];
            *size = sum;
        }
    }

    fn of(&self, keys: &Keys, prev_kv: bool) -> EventsSize {
        let start = self.0.partition_point(|(key, _)| *key < keys.start());
        let count = self.0[start..].partition_point(|(key, _)| keys.contain(key));
        let before =
            |at: usize| at.checked_sub(1).map_or(0, |last| self.0[last].1[usize::from(prev_kv)]);
        EventsSize { count, bytes: before(start + count) - before(start) }
    }
}

fn keys_of(watcher: &Watcher) -> &Keys {
    watcher.watch.keys.as_ref().expect("a watch without keys is refused")
}
