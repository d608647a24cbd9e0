//! Metrics of watch streams, watches and events, summed over all shards.

use super::histogram;
use crate::telemetry::timing::Timing;
use keel_core::Instant;
use keel_core::watch::{Counts, Delivery, Outgoing, WatchResponse};
use prometheus::{Histogram, IntCounter, IntGauge, Opts, Registry};

/// The metrics that all hubs share.
#[derive(Clone, Debug)]
pub(super) struct Watches {
    streams: IntGauge,
    watches: IntGauge,
    slow: IntGauge,
    pending: IntGauge,
    events: IntCounter,
    sending: Sending,
}

/// How long responses take from the hub to the connection.
#[derive(Clone, Debug)]
struct Sending {
    events: Histogram,
    each_event: Histogram,
    control: Histogram,
    progress: Histogram,
}

impl Watches {
    pub(super) fn new(registry: &Registry) -> Watches {
        let sending = |name: &str, help: &str| {
            let name = format!("etcd_debugging_server_watch_send_loop_{name}_duration_seconds");
            histogram(registry, &name, help, 0.001, 14)
        };
        Watches {
            streams: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_watch_stream_total",
                "Open watch streams."
            ),
            watches: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_watcher_total",
                "Watches on all open streams."
            ),
            slow: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watches that have not received all events yet."
            ),
            pending: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_pending_events_total",
                "Events that wait in the queues of watch streams."
            ),
            events: metric!(
                registry,
                IntCounter,
                "etcd_debugging_mvcc_events_total",
                "Events sent to watches: one for each watch that gets it."
            ),
            sending: Sending {
                events: sending("watch_stream", "Time to send a watch response with events."),
                each_event: histogram(
                    registry,
                    "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                    "Time to send a watch response, divided by its events.",
                    0.001,
                    14,
                ),
                control: sending(
                    "control_stream",
                    "Time to send the response to the creation or the end of a watch.",
                ),
                progress: sending("progress", "Time to send a progress notification."),
            },
        }
    }

    pub(super) fn hub(&self) -> HubCounts {
        HubCounts { shared: self.clone(), before: Counts::default() }
    }
}

impl super::Metrics {
    /// Counts events that a stream sends from the history.
    pub(crate) fn count_stored_events(&self, events: usize) {
        self.0.watches.events.inc_by(events as u64);
    }
}

/// What one hub adds to the gauges, until it is dropped.
#[derive(Debug)]
pub struct HubCounts {
    shared: Watches,
    /// The numbers that were last added.
    before: Counts,
}

impl HubCounts {
    /// Sets the hub's numbers of streams and watches, and adds the events sent since the last call.
    pub(crate) fn update_counts(&mut self, now: Counts, events_sent: usize) {
        let Watches { streams, watches, slow, events, pending, .. } = &self.shared;
        let before = std::mem::replace(&mut self.before, now);
        for (gauge, before, now) in [
            (streams, before.streams, now.streams),
            (watches, before.watches, now.watches),
            (slow, before.behind, now.behind),
        ] {
            if before != now {
                gauge.add(signed(now) - signed(before));
            }
        }
        if events_sent > 0 {
            events.inc_by(events_sent as u64);
            pending.add(signed(events_sent));
        }
    }

    /// A counter for the queue of a stream.
    pub(crate) fn queue(&self) -> QueuedEvents {
        QueuedEvents { pending: self.shared.pending.clone(), taken: 0 }
    }
}

impl Drop for HubCounts {
    fn drop(&mut self) {
        self.update_counts(Counts::default(), 0);
    }
}

/// Takes the events of one stream's queue out of the number of pending ones, several at once.
#[derive(Debug)]
pub(crate) struct QueuedEvents {
    pending: IntGauge,
    taken: usize,
}

impl QueuedEvents {
    /// Counts the events of a response that left the queue.
    pub(crate) fn take(&mut self, response: &Outgoing) {
        self.taken += events(response);
    }

    /// Updates the metric.
    pub(crate) fn settle(&mut self) {
        match std::mem::take(&mut self.taken) {
            0 => {}
            taken => self.pending.sub(signed(taken)),
        }
    }
}

impl Drop for QueuedEvents {
    fn drop(&mut self) {
        self.settle();
    }
}

/// The number of events in a response. Those in the history are counted when they are read.
pub(crate) fn events(response: &Outgoing) -> usize {
    match response {
        Outgoing::Whole(Delivery { answer: WatchResponse::Events { events, .. }, .. }) => {
            events.len()
        }
        _ => 0,
    }
}

/// Measures the responses that a stream sends in one go: the clock is read twice for all of them.
#[derive(Debug, Default)]
pub(crate) struct SentTogether {
    begun: Option<Instant>,
    responses: u32,
    events: usize,
    control: u32,
    progress: u32,
}

impl SentTogether {
    /// Counts a response that is about to be sent.
    pub(crate) fn add(&mut self, timing: &Timing, response: &WatchResponse) {
        self.begun.get_or_insert_with(|| timing.now());
        match response {
            WatchResponse::Events { events, .. } => {
                self.responses += 1;
                self.events += events.len();
            }
            WatchResponse::Progress => self.progress += 1,
            WatchResponse::Created
            | WatchResponse::Refused { .. }
            | WatchResponse::Canceled { .. } => self.control += 1,
        }
    }

    /// Records them: nothing more is to be sent now.
    pub(crate) fn finish(&mut self, timing: &Timing, metrics: &super::Metrics) {
        let SentTogether { begun: Some(begun), responses, events, control, progress } =
            std::mem::take(self)
        else {
            return;
        };
        let all = timing.since(begun).as_secs_f64();
        let each = all / f64::from(responses + control + progress);
        let sending = &metrics.0.watches.sending;
        for _ in 0..responses {
            sending.events.observe(each);
            sending.each_event.observe(each * f64::from(responses) / events.max(1) as f64);
        }
        (0..control).for_each(|_| sending.control.observe(each));
        (0..progress).for_each(|_| sending.progress.observe(each));
    }
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(streams: usize, watches: usize, behind: usize) -> Counts {
        Counts { streams, watches, behind, queued: 0 }
    }

    #[test]
    fn hubs_add_up_and_take_back() {
        let watches = Watches::new(&Registry::new());
        let (mut one, mut other) = (watches.hub(), watches.hub());
        one.update_counts(counts(2, 5, 1), 3);
        other.update_counts(counts(1, 1, 1), 4);
        one.update_counts(counts(1, 2, 0), 0);
        let shown = || {
            let Watches { streams, watches, slow, events, .. } = &watches;
            (streams.get(), watches.get(), slow.get(), events.get())
        };
        assert_eq!(shown(), (2, 3, 1, 7));
        drop(one);
        assert_eq!(shown(), (1, 1, 1, 7));
    }

    #[test]
    fn responses_that_leave_together_are_measured_together() {
        let metrics = crate::Metrics::new();
        let timing = Timing::still();
        let mut sent = SentTogether::default();
        sent.add(&timing, &WatchResponse::Created);
        for _ in 0..3 {
            let answer =
                WatchResponse::Events { events: [].into(), prev_kv: false, fragment: false };
            sent.add(&timing, &answer);
        }
        sent.finish(&timing, &metrics);
        sent.finish(&timing, &metrics);
        let sending = &metrics.0.watches.sending;
        let counts = [&sending.events, &sending.each_event, &sending.control, &sending.progress];
        assert_eq!(counts.map(Histogram::get_sample_count), [3, 3, 1, 0]);
    }
}
