//! A client's watch stream: its watches, its credit and its progress timer.

use super::index::IndexSlot;
use super::intervals::mix;
use super::polling::StreamPolling;
use super::{StreamId, Watch, WatchPermit};
use crate::basics::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

/// The state of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchState {
    /// The watch has received all events up to the hub's revision (etcd: synced).
    Synced(IndexSlot),
    /// The watch has missed events from this revision on (etcd: unsynced).
    Unsynced(i64),
    /// The watch was canceled because of a compaction. Its id stays in use until the client cancels
    /// it.
    EndedByCompaction,
    /// Its user has lost the permission. If that returns in time, it goes on from this revision.
    Suspended { from: i64, until: Instant },
}

#[derive(Clone, Debug)]
pub(super) struct Watcher {
    /// The slot of its stream.
    pub(super) stream: u32,
    /// Its id on the stream.
    pub(super) id: i64,
    pub(super) watch: Watch,
    /// Its user, if it ends with that user's permission.
    pub(super) permit: WatchPermit,
    /// Its start revision.
    pub(super) start: i64,
    /// Its client knows that it has all events up to this revision, or a later one.
    pub(super) reported: i64,
    pub(super) sync_state: WatchState,
    /// Whether it has received events since the last tick of the progress timer.
    pub(super) eventful: bool,
}

#[derive(Clone, Debug)]
pub(super) struct OpenStream {
    pub(super) id: StreamId,
    /// The watches, by id.
    pub(super) watches: BTreeMap<i64, u32>,
    /// The next id to try when the hub chooses one.
    next_id: i64,
    /// The number of bytes that may be sent. The last response may overdraw it.
    credit: i64,
    /// The highest credit so far.
    window: i64,
    /// Whether the credit was used up while events were waiting. Sending resumes when half of the
    /// window is free, because each resumption costs a search in the history.
    is_paused: bool,
    /// The unsynced watches, by the next revision that they need.
    pub(super) unsynced: BTreeSet<(i64, u32)>,
    /// The number of watches that requested progress notifications.
    pub(super) progress_watches: usize,
    /// The first tick of the progress timer, and its period.
    first_tick: Instant,
    period: Duration,
    /// The next tick, if the timer is active.
    pub(super) next_tick: Option<Instant>,
    pub(super) polling: StreamPolling,
}

impl OpenStream {
    /// A stream without watches or credit. The period of its progress timer is `interval` plus up
    /// to a tenth, so that the streams' timers are not synchronized.
    pub(super) fn new(id: StreamId, now: Instant, interval: Duration, seed: u64) -> OpenStream {
        let tenth = u64::try_from(interval.as_nanos() / 10).unwrap_or(u64::MAX).max(1);
        let period = interval + Duration::from_nanos(mix(seed ^ mix(id.0)) % tenth);
        OpenStream {
            id,
            watches: BTreeMap::new(),
            next_id: 0,
            credit: 0,
            window: 0,
            is_paused: false,
            unsynced: BTreeSet::new(),
            progress_watches: 0,
            first_tick: now.after(period),
            period,
            next_tick: None,
            polling: StreamPolling::default(),
        }
    }

    /// The id for a new watch: the requested one, or for zero the next free one. `None` if the
    /// requested id is in use.
    pub(super) fn choose_id(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watches.contains_key(&wanted)).then_some(wanted);
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    /// Whether events may be sent.
    pub(super) fn has_credit(&self) -> bool {
        self.credit > 0
    }

    /// Uses credit for a response.
    pub(super) fn spend(&mut self, cost: usize) {
        self.credit = self.credit.saturating_sub_unsigned(cost as u64);
    }

    /// Records that events had to wait for credit.
    pub(super) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Adds credit after the client has received responses.
    pub(super) fn add_credit(&mut self, bytes: usize) {
        self.credit = self.credit.saturating_add_unsigned(bytes as u64);
        self.window = self.window.max(self.credit);
        self.is_paused &= !self.has_credit_to_resume();
    }

    pub(super) fn has_credit_to_resume(&self) -> bool {
        self.has_credit() && self.credit >= self.window / 2
    }

    /// Whether unsynced watches of the stream can receive events.
    pub(super) fn is_ready(&self) -> bool {
        !self.unsynced.is_empty() && !self.is_paused && self.has_credit()
    }

    /// The first tick of the progress timer after `now`. The ticks are counted from the opening of
    /// the stream, even while the timer is inactive.
    pub(super) fn tick_after(&self, now: Instant) -> Instant {
        let period = u64::try_from(self.period.as_nanos()).unwrap_or(u64::MAX).max(1);
        let missed = match now.0.checked_sub(self.first_tick.0) {
            Some(late) => late / period + 1,
            None => 0,
        };
        Instant(self.first_tick.0.saturating_add(missed.saturating_mul(period)))
    }
}
