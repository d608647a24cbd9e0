//! Progress notifications between the requests of a client that polls for them.
//!
//! Kubernetes' API server answers a consistent read from its cache once its watch has reached the store's
//! revision. It requests progress at once, unless it has done so in the last 100 ms: then the read waits for
//! the rest of that time. So a request opens a *window* of that length, in which the stream's watches are
//! notified whenever the revision moves. It does not matter at which member the client reads.
//!
//! Notifications cost the client CPU time, and a read that comes alone gains nothing from them. So a stream
//! gets windows only after two requests in close succession have shown that its reads wait.

use super::WatchResponse;
use super::hub::Hub;
use crate::basics::Instant;
use crate::basics::steps::Pace;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The shortest time between two progress requests of an API server.
const WINDOW: Duration = Duration::from_millis(100);

/// A stream polls if it repeats a request within this time: a window, and room for jitter.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(150);

/// For how long it then counts as polling. Consecutive reads keep renewing this, since the first read after a
/// window sends a request. A pair of lists that were close by chance must not cost the client much.
const POLLING_LASTS: Duration = Duration::from_secs(3);

/// The pause between notifications, for each watch of the stream. It limits a stream to 250 a second,
/// whatever the rate of writes and the number of watches.
const PAUSE_PER_WATCH: Duration = Duration::from_millis(4);

/// What follows from a stream's progress requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamPolling {
    last_request: Option<Instant>,
    polls_until: Instant,
    /// The keys of its open window in [`ProgressWindows`].
    window: Option<ProgressWindow>,
}

impl StreamPolling {
    fn has_requested_within(&self, span: Duration, at: Instant) -> bool {
        self.last_request.is_some_and(|last| at < last.after(span))
    }
}

/// The next notifications are due when the pause has ended, and the hub has passed the revision.
#[derive(Clone, Copy, Debug)]
struct ProgressWindow {
    pause_end: Instant,
    revision: i64,
}

/// The streams with an open window. Each is in one of the sets.
#[derive(Clone, Debug, Default)]
pub(super) struct ProgressWindows {
    paused: BTreeSet<(Instant, u32)>,
    /// These need no timer: a window whose time is up is closed at the next revision.
    awaiting_revision: BTreeSet<(i64, u32)>,
}

impl ProgressWindows {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.paused.first().map(|(end, _)| *end)
    }
}

impl Hub {
    /// Whether a stream waits for the next revision. The hub must then also hear of the batches that have no
    /// event for any of its watches.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_all_batches(&self) -> bool {
        !self.windows.awaiting_revision.is_empty()
    }

    /// Opens or extends the stream's window, if it polls.
    pub(super) fn record_progress_request(&mut self, slot: u32) {
        let polling = &mut self.streams.get_mut(slot).polling;
        if polling.has_requested_within(POLL_INTERVAL_MAX, self.now) {
            polling.polls_until = self.now.after(POLLING_LASTS);
        }
        polling.last_request = Some(self.now);
        if self.now >= polling.polls_until {
            self.close_window(slot);
        } else if polling.window.is_none() {
            self.begin_pause(slot);
        }
    }

    /// Sends the notifications that are due in open windows.
    pub(super) async fn notify_polling_streams(&mut self, pace: &mut Pace) {
        while let Some(&(end, slot)) = self.windows.paused.first()
            && end <= self.now
        {
            self.windows.paused.pop_first();
            let window = self.streams.get(slot).polling.window.expect("only an open window pauses");
            self.windows.awaiting_revision.insert((window.revision, slot));
            pace.visit(0).await;
        }
        while let Some(&(revision, slot)) = self.windows.awaiting_revision.first()
            && revision < self.revision
        {
            self.close_window(slot);
            if self.streams.get(slot).polling.has_requested_within(WINDOW, self.now) {
                self.notify_of_new_revision(slot, pace).await;
                self.begin_pause(slot);
            }
        }
    }

    pub(super) fn close_window(&mut self, slot: u32) {
        if let Some(window) = self.streams.get_mut(slot).polling.window.take() {
            self.windows.paused.remove(&(window.pause_end, slot));
            self.windows.awaiting_revision.remove(&(window.revision, slot));
        }
    }

    /// Opens the window with a pause, unless no notification could follow that.
    fn begin_pause(&mut self, slot: u32) {
        let stream = self.streams.get_mut(slot);
        let watches =
            u32::try_from(stream.watches.len()).expect("there are fewer than 2^32 watches");
        let pause_end = self.now.after(PAUSE_PER_WATCH * watches);
        if stream.progress_watches > 0 && stream.polling.has_requested_within(WINDOW, pause_end) {
            stream.polling.window = Some(ProgressWindow { pause_end, revision: self.revision });
            self.windows.paused.insert((pause_end, slot));
        }
    }

    /// Notifies the stream's watches that have opted in, unless an event has told them the revision.
    async fn notify_of_new_revision(&mut self, slot: u32, pace: &mut Pace) {
        let watches: Vec<_> = self.streams.get(slot).watches.values().copied().collect();
        for watch in watches {
            pace.visit(0).await;
            let watcher = self.watchers.get(watch);
            if mutant!(PolledProgressAhead) && watcher.start <= self.revision {
                self.respond(slot, watcher.id, self.revision, WatchResponse::Progress);
            } else if watcher.watch.progress && watcher.reported < self.revision {
                self.notify(watch);
            }
        }
    }
}
