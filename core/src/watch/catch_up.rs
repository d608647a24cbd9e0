//! Unsynced watches read missed events from the history, in bounded steps.
//!
//! In every step one stream leads: the oldest missed revision of its watches determines where to
//! read. The unsynced watches of all other streams that need events from there on take part, so
//! watches that fell behind together read the history together. The streams take turns in leading,
//! so that one with many missed events does not delay the others.

use super::copies::EventOrigin;
use super::hub::{HeaderRevision, Hub};
use super::index::WatchIndex;
use super::stream::WatchState;
use super::{WatchResponse, stream::Watcher};
use crate::basics::Revision;
use crate::basics::limits::WATCH_FAN_OUT_MAX;
use crate::basics::steps::Pace;
use crate::command::Event;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

/// What a step has read.
#[derive(Default)]
struct Scanned {
    records: usize,
    /// The pairs of a record and a group of watches that wants it.
    matches: usize,
}

impl Scanned {
    fn add(&mut self, matches: usize) {
        self.records += 1;
        self.matches += matches;
    }
}

impl Hub {
    /// Runs one bounded step for unsynced watches.
    pub(super) async fn catch_up(&mut self, pace: &mut Pace) {
        self.scan_large_revision(pace).await;
        let Some(lead) = self.next_stream() else { return };
        let (base, _) = *self.streams.get(lead).unsynced.first().expect("a ready stream is behind");
        if self.large_scan.as_ref().is_some_and(|scan| scan.revision() == base) {
            return;
        }
        if base < self.view.kv.compacted() {
            return self.cancel_compacted(lead);
        }
        let members = self.members(lead, base..i64::MAX, self.config.catch_up_max);
        let mut index = WatchIndex::new(self.config.seed);
        let mut fan_out = 1;
        for (_, slot) in &members {
            let keys = self.watchers.get(*slot).watch.keys.as_ref();
            let place = index.insert(keys.expect("a watch without keys is refused"), *slot);
            fan_out = fan_out.max(place.group_len());
        }
        let (events, next) = self.read(base, &index, WATCH_FAN_OUT_MAX.div_ceil(fan_out));
        if next == base && next <= self.revision {
            return self.begin_large_scan(lead, base);
        }
        assert!(index.match_events(&events, usize::MAX), "nothing exceeds this limit");
        let header =
            if next > self.revision { HeaderRevision::OfStore } else { HeaderRevision::OfEvents };
        let withheld =
            self.send_events(&mut index, &events, EventOrigin::History, header, pace).await;
        let withheld: BTreeMap<u32, i64> = withheld.into_iter().collect();
        for (from, slot) in members {
            let reached = withheld.get(&slot).copied().unwrap_or(from.max(next));
            self.advance(slot, from, reached);
            pace.visit(0).await;
        }
    }

    /// The next stream in order that can receive events.
    fn next_stream(&mut self) -> Option<u32> {
        let after = self.ready.range(self.last_stream + 1..).next();
        let lead = *after.or_else(|| self.ready.first())?;
        self.last_stream = lead;
        Some(lead)
    }

    /// Up to `max` watches that need one of these revisions next, those of the leading stream first.
    pub(super) fn members(&self, lead: u32, next: Range<i64>, max: usize) -> Vec<(i64, u32)> {
        let streams = self.ready.range(lead..).chain(self.ready.range(..lead));
        let unsynced =
            |slot: &u32| self.streams.get(*slot).unsynced.range((next.start, 0)..(next.end, 0));
        streams.flat_map(unsynced).take(max).copied().collect()
    }

    /// Reads events that match `index` from revision `base` on, and returns the next revision to read. It
    /// stops at the end of the revision in which a limit is reached, or before one that is too large.
    fn read(&self, base: i64, index: &WatchIndex, events_max: usize) -> (Vec<Event>, i64) {
        let scan_max = self.config.scan_max;
        let mut events: Vec<Event> = Vec::new();
        let (mut all, mut of_revision, mut last) = (Scanned::default(), Scanned::default(), 0);
        for change in self.view.kv.changes(Revision { main: base, sub: 0 }) {
            let main = change.revision().main;
            if main != last {
                if all.records >= scan_max
                    || events.len() >= events_max
                    || all.matches >= WATCH_FAN_OUT_MAX
                {
                    return (events, main);
                }
                (of_revision, last) = (Scanned::default(), main);
            }
            let matches = index.count_matches(change.key());
            all.add(matches);
            of_revision.add(matches);
            let Scanned { records, matches: pairs } = of_revision;
            if self.is_large(records) || records + pairs > self.config.step_max {
                events.truncate(events.partition_point(|event| event.revision.main < main));
                return (events, main);
            }
            events.extend((matches > 0).then(|| change.event()));
        }
        (events, self.revision + 1)
    }

    /// Sets the next revision that an unsynced watch needs.
    pub(super) fn advance(&mut self, slot: u32, from: i64, reached: i64) {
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
            WatchState::Unsynced(from) | WatchState::Suspended { from, .. } => from,
            WatchState::Synced(_) if mutant!(FutureWatchHearsPast) => 0,
            WatchState::Synced(_) | WatchState::EndedByCompaction => self.start,
        }
    }
}
