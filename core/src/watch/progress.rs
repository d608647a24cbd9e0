//! Progress notifications, which tell a client the revision after which it can resume a watch.

use super::hub::{Hub, NO_WATCH};
use super::stream::{WatchState, Watcher};
use super::{StreamId, WatchResponse};
use crate::basics::steps::Pace;
use alloc::vec::Vec;
use core::mem;

impl Hub {
    /// Sends one progress notification for the whole stream if it has watches and all of them are
    /// synced; otherwise nothing. As in etcd, a watch that a compaction ended prevents it until the
    /// client cancels that watch. Without credit, the notification is dropped.
    pub(super) async fn on_progress(&mut self, id: StreamId, pace: &mut Pace) {
        let Some(&slot) = self.slots.get(&id) else { return };
        self.record_progress_request(slot);
        let stream = self.streams.get(slot);
        for watch in stream.watches.values() {
            let watcher = self.watchers.get(*watch);
            // A client resumes after the answer's revision, which must not take it to before a watch's start.
            let is_ready = watcher.is_synced() && watcher.watch.start <= self.revision + 1;
            if !is_ready && !mutant!(ProgressAhead) {
                return;
            }
            pace.visit(0).await;
        }
        if !stream.watches.is_empty() && stream.has_credit() {
            self.respond(slot, NO_WATCH, self.revision, WatchResponse::Progress);
        }
    }

    /// Sends a progress notification to each watch of a stream that is up to date or suspended, so that its client
    /// can resume from there. It is for a stream that is about to end, and needs no credit.
    #[doc(hidden)]
    pub async fn report_resume_points(&mut self, pace: &mut Pace, stream: StreamId) {
        let Some(&slot) = self.slots.get(&stream) else { return };
        for watch in self.watches_of(slot, pace).await {
            let watcher = self.watchers.get(watch);
            if let Some(revision) = self.resume_point(watcher) {
                self.respond(slot, watcher.id, revision, WatchResponse::Progress);
            }
            pace.visit(0).await;
        }
    }

    /// The watches of a stream, for a loop that changes the hub.
    async fn watches_of(&self, slot: u32, pace: &mut Pace) -> Vec<u32> {
        let mut watches = Vec::new();
        for watch in self.streams.get(slot).watches.values() {
            watches.push(*watch);
            pace.visit(0).await;
        }
        watches
    }

    fn resume_point(&self, watcher: &Watcher) -> Option<i64> {
        match watcher.sync_state {
            WatchState::Suspended { from, .. } => {
                Some(self.revision.min(from - 1)).filter(|it| *it >= watcher.watch.start)
            }
            _ => self.is_up_to_date(watcher).then_some(self.revision),
        }
    }

    /// Whether a watch has received all events up to now and its start revision is reached.
    fn is_up_to_date(&self, watcher: &Watcher) -> bool {
        watcher.is_synced() && self.revision >= watcher.watch.start
    }

    pub(super) fn set_timer(&mut self, slot: u32) {
        let stream = self.streams.get_mut(slot);
        if stream.next_tick.is_none() {
            let tick = stream.tick_after(self.now);
            stream.next_tick = Some(tick);
            self.timers.insert((tick, slot));
        }
    }

    pub(super) async fn run_timers(&mut self, pace: &mut Pace) {
        while let Some((at, slot)) = self.timers.first().copied() {
            if at > self.now {
                return;
            }
            self.timers.pop_first();
            self.streams.get_mut(slot).next_tick = None;
            if self.streams.get(slot).progress_watches > 0 {
                self.on_progress_tick(slot, pace).await;
                self.set_timer(slot);
            }
        }
    }

    /// Sends a progress notification to each watch that requested them, is synced, and has received
    /// nothing since the last tick.
    async fn on_progress_tick(&mut self, slot: u32, pace: &mut Pace) {
        for watch in self.watches_of(slot, pace).await {
            pace.visit(0).await;
            let watcher = self.watchers.get_mut(watch);
            let eventful = mem::replace(&mut watcher.eventful, false);
            if watcher.watch.progress && !eventful {
                self.notify(watch);
            }
        }
    }

    /// After a compaction, notifies the watches that have missed nothing, but could not resume from the last
    /// revision that they were told.
    pub(super) async fn notify_overtaken(&mut self, pace: &mut Pace) {
        let (compacted, mut next) = (self.view.kv.compacted(), 0);
        while let Some(watch) = self.watchers.next_from(next) {
            let watcher = self.watchers.get(watch);
            if watcher.watch.progress && watcher.reported < compacted {
                self.notify(watch);
            }
            next = watch + 1;
            if !mutant!(CompactionStallsHub) {
                pace.visit(0).await;
            }
        }
    }

    /// Notifies a watch if it is up to date and its stream has credit.
    pub(super) fn notify(&mut self, watch: u32) {
        let watcher = self.watchers.get(watch);
        if self.is_up_to_date(watcher) && self.streams.get(watcher.stream).has_credit() {
            self.respond(watcher.stream, watcher.id, self.revision, WatchResponse::Progress);
            self.watchers.get_mut(watch).reported = self.revision;
        }
    }
}

impl Watcher {
    pub(super) fn is_synced(&self) -> bool {
        matches!(self.sync_state, WatchState::Synced(_))
    }
}
