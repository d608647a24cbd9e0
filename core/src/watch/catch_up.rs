//! Unsynced watches read missed events from the history, in bounded steps.
//!
//! In every step one stream leads: the oldest missed revision of its watches determines where to
//! read. The unsynced watches of all other streams that need events from there on take part, so
//! watches that fell behind together read the history together. The streams take turns in leading,
//! so that one with many missed events does not delay the others.

use super::hub::{HeaderRevision, Hub};
use super::index::WatchIndex;
use super::stream::WatchState;
use super::{WatchResponse, stream::Watcher};
use crate::command::Event;
use crate::limits::WATCH_FAN_OUT_MAX;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

impl Hub {
    /// Runs one bounded step for unsynced watches.
    pub(super) fn catch_up(&mut self) {
        let Some(lead) = self.next_stream() else { return };
        let (base, _) = *self.streams.get(lead).unsynced.first().expect("a ready stream is behind");
        if base < self.view.kv.compacted() {
            return self.cancel_compacted(lead);
        }
        let members = self.members(lead, base);
        let mut index = WatchIndex::new(self.config.seed);
        let mut fan_out = 1;
        for (_, slot) in &members {
            let keys = self.watchers.get(*slot).watch.keys.as_ref();
            let place = index.insert(keys.expect("a watch without keys is refused"), *slot);
            fan_out = fan_out.max(place.group_len());
        }
        let (events, next) = self.read(base, &index, WATCH_FAN_OUT_MAX.div_ceil(fan_out));
        let withheld = self.send_events(&mut index, &events, HeaderRevision::OfStore);
        let withheld: BTreeMap<u32, i64> = withheld.into_iter().collect();
        for (from, slot) in members {
            let reached = withheld.get(&slot).copied().unwrap_or(from.max(next));
            self.advance(slot, from, reached);
        }
    }

    /// The next stream in order that can receive events.
    fn next_stream(&mut self) -> Option<u32> {
        let after = self.ready.range(self.last_stream + 1..).next();
        let lead = *after.or_else(|| self.ready.first())?;
        self.last_stream = lead;
        Some(lead)
    }

    /// The watches that take part from revision `base` on, those of the leading stream first.
    fn members(&self, lead: u32, base: i64) -> Vec<(i64, u32)> {
        let streams = self.ready.range(lead..).chain(self.ready.range(..lead));
        let behind = streams.flat_map(|slot| self.streams.get(*slot).unsynced.range((base, 0)..));
        behind.take(self.config.catch_up_max).copied().collect()
    }

    /// Reads events that match `index` from revision `base` on. It stops at the end of the revision
    /// in which a limit is reached, and returns the next revision to read.
    fn read(&self, base: i64, index: &WatchIndex, events_max: usize) -> (Vec<Event>, i64) {
        let mut events = Vec::new();
        let mut last = 0;
        let mut history = self
            .view
            .kv
            .history(base)
            .expect("watches behind the compacted revision were canceled");
        let mut count = 0;
        while let Some((main, event)) = history.next_where(|key| index.is_watched(key)) {
            if (count >= self.config.scan_max || events.len() >= events_max) && main != last {
                return (events, main);
            }
            last = main;
            count += 1;
            events.extend(event);
        }
        (events, self.revision + 1)
    }

    /// Sets the next revision that an unsynced watch needs.
    fn advance(&mut self, slot: u32, from: i64, reached: i64) {
        let watcher = self.watchers.get_mut(slot);
        let stream = watcher.stream;
        let behind = &mut self.streams.get_mut(stream).unsynced;
        self.behind -= usize::from(behind.remove(&(from, slot)));
        if reached > self.revision {
            self.make_synced(slot);
        } else {
            watcher.sync_state = WatchState::Unsynced(reached);
            behind.insert((reached, slot));
            self.behind += 1;
        }
        self.update_ready(stream);
    }

    /// Cancels the stream's watches whose next revision was compacted.
    fn cancel_compacted(&mut self, lead: u32) {
        let compacted = self.view.kv.compacted();
        for _ in 0..self.config.catch_up_max {
            let stream = self.streams.get_mut(lead);
            let Some((from, slot)) = stream.unsynced.first().copied() else { break };
            if from >= compacted || !stream.has_credit() {
                break;
            }
            stream.unsynced.pop_first();
            self.behind -= 1;
            if mutant!(CompactedWatchGoesOn) {
                self.advance(slot, from, compacted);
                continue;
            }
            let watcher = self.watchers.get_mut(slot);
            watcher.sync_state = WatchState::EndedByCompaction;
            let id = watcher.id;
            let answer = WatchResponse::Canceled { compacted, reason: String::new() };
            self.respond(lead, id, 0, answer);
        }
        self.update_ready(lead);
    }
}

impl Watcher {
    /// The first revision that the watch still needs.
    pub(super) fn next_revision(&self) -> i64 {
        match self.sync_state {
            WatchState::Unsynced(from) => from,
            WatchState::Synced(_) if mutant!(FutureWatchHearsPast) => 0,
            WatchState::Synced(_) | WatchState::EndedByCompaction => self.start,
        }
    }
}
