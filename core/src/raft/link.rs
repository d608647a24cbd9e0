//! What a member knows about a peer that sends reports, and about the way to it.
//!
//! Neither distance nor load makes a link sick. Each limit grows with the link's shortest round trip, and a delay
//! is not held against a link while a backlog passes through it.

use super::extension::PeerReport;
use super::relay::Fetch;
use super::samples::Samples;
use crate::basics::Instant;
use core::time::Duration;

/// The reviews without an answer after which a link without distance is down. Two members' reviews drift past
/// each other, so a healthy link misses up to three.
const SILENT_REVIEWS: u32 = 4;
/// A longer round trip becomes the usual one after this many times the difference: 100 ms after five minutes.
const HABITUATION: u32 = 3000;

#[derive(Debug, Default)]
pub(super) struct ReportedLink {
    /// The last report, and when it arrived.
    pub(super) last: Option<(PeerReport, Instant)>,
    /// The reviews since then.
    unreported: u32,
    /// When anything last arrived, and the reviews since then.
    heard_at: Instant,
    unheard: u32,
    /// The reviews since the peer last showed that it hears this member.
    unanswered: u32,
    /// The reviews that TCP needs to repeat a packet at this distance.
    grace: u32,
    /// When a part of the peer's backlog last arrived.
    progress_at: Option<Instant>,
    /// Whether that was just before the last review.
    pub(super) is_receiving: bool,
    /// They include queues, and the time that either process needs to get to a message.
    pub(super) round_trips: Samples,
    /// The same without those that a backlog explains.
    pub(super) idle_round_trips: Samples,
    fastest: Option<Duration>,
    /// Whether the peer's process has ended.
    pub(super) is_gone: bool,
    /// When a quorum confirmed the peer's leader, at the earliest.
    pub(super) confirmed_at: Option<Instant>,
    pub(super) fetch: Fetch,
}

code!(struct ReportedLink {
    last,
    unreported,
    heard_at,
    unheard,
    unanswered,
    grace,
    progress_at,
    is_receiving,
    round_trips,
    idle_round_trips,
    fastest,
    is_gone,
    confirmed_at,
    fetch,
});

impl ReportedLink {
    /// Any message has arrived. An answer proves the other direction, too.
    pub(super) fn on_message(&mut self, now: Instant, is_answer: bool) {
        (self.heard_at, self.unheard) = (now, 0);
        if is_answer {
            self.unanswered = 0;
        }
    }

    pub(super) fn on_progress(&mut self, now: Instant) {
        self.on_message(now, false);
        self.progress_at = Some(now);
    }

    pub(super) fn on_report(&mut self, now: Instant, report: PeerReport) {
        let echoed = self.last.replace((report, now)).and_then(|(before, _)| before.echo);
        self.on_message(now, report.hears);
        (self.unreported, self.is_gone, self.confirmed_at) = (0, false, None);
        // A time that is still to come is from this member's previous process.
        let Some((sent, held)) = report.echo.filter(|(sent, _)| *sent <= now) else { return };
        let round_trip = now.since(sent).saturating_sub(held);
        let confirmed =
            report.confirmed.and_then(|ago| u64::try_from((ago + round_trip).as_nanos()).ok());
        self.confirmed_at = confirmed.map(|ago| Instant(now.0.saturating_sub(ago)));
        self.round_trips.measure(round_trip);
        self.fastest = Some(self.fastest.map_or(round_trip, |fastest| fastest.min(round_trip)));
        if echoed.is_none_or(|(before, _)| before != sent) {
            self.unanswered = 0;
        }
    }

    /// The peer's host refuses connections. A process that ends closes its streams at once, so a refusal after
    /// a silence may as well come from a firewall.
    pub(super) fn on_refusal(&mut self) {
        self.is_gone = !self.is_silent();
    }

    pub(super) fn review(
        &mut self,
        now: Instant,
        interval: Duration,
        slow: Duration,
        weight: usize,
    ) {
        // Its last messages may arrive after the refusal, but they do not keep coming.
        self.is_gone &= self.unheard > 0 || !self.exceeds_patience(self.unreported);
        for reviews in [&mut self.unreported, &mut self.unheard, &mut self.unanswered] {
            *reviews = reviews.saturating_add(1);
        }
        let repeat = self.distance() * 2;
        self.grace = u32::try_from(repeat.as_nanos() / interval.as_nanos().max(1)).unwrap_or(0);
        self.is_receiving = self.progress_at.is_some_and(|at| now.since(at) <= interval + repeat);
        if self.last.is_none() {
            return;
        }

        // A message that is overdue, in either direction, takes at least that long.
        let unanswered = self.report().filter(|it| !it.hears).and_then(|it| it.echo);
        let held = unanswered.map_or(Duration::ZERO, |(_, held)| held);
        let reported = self.report().and(self.last).map(|(_, arrived)| arrived);
        let silence = now.since(reported.unwrap_or(self.heard_at));
        self.round_trips.measure(silence.max(held).saturating_sub(interval));
        let sample = self.round_trips.close(weight, repeat + slow);
        self.idle_round_trips.measure(if self.is_busy() { self.distance() } else { sample });
        self.idle_round_trips.close(weight, repeat + slow);
        self.fastest = self.fastest.map(|fastest| fastest + interval / HABITUATION);
    }

    /// The shortest round trip.
    pub(super) fn distance(&self) -> Duration {
        self.fastest.unwrap_or_default()
    }

    /// Whether a backlog passes in either direction.
    pub(super) fn is_busy(&self) -> bool {
        self.is_receiving || self.report().is_some_and(|report| report.receives)
    }

    /// Whether round trips take much longer than the distance explains.
    pub(super) fn is_slow(&self) -> bool {
        self.round_trips.is_long()
    }

    /// Whether the load does not explain that either.
    pub(super) fn is_sick(&self) -> bool {
        self.idle_round_trips.is_long()
    }

    /// Whether messages fail to pass in one direction, or in both. Missing reports alone do not show that: they
    /// need a stream, and raft does not.
    pub(super) fn is_down(&self) -> bool {
        self.is_gone || self.is_silent() || self.report().is_some() && self.is_unanswered()
    }

    /// Whether a peer that has reported has not shown for a while that it hears this member.
    pub(super) fn is_unanswered(&self) -> bool {
        self.last.is_some() && self.exceeds_patience(self.unanswered)
    }

    /// Whether anything has arrived since the review before the last.
    pub(super) fn is_heard(&self) -> bool {
        self.unheard <= 1 && self.heard_at != Instant::default()
    }

    /// Whether nothing arrives from a peer that may still run.
    pub(super) fn is_silent(&self) -> bool {
        !self.is_gone && self.exceeds_patience(self.unheard)
    }

    /// The last report, unless it is outdated.
    pub(super) fn report(&self) -> Option<&PeerReport> {
        let is_current = !self.is_gone && !self.exceeds_patience(self.unreported);
        self.last.as_ref().filter(|_| is_current).map(|(report, _)| report)
    }

    /// The round trip that a client has to expect.
    pub(super) fn delay(&self) -> Duration {
        if self.is_slow() { self.round_trips.worst() } else { self.round_trips.typical() }
    }

    fn exceeds_patience(&self, reviews: u32) -> bool {
        reviews.saturating_sub(self.grace) >= SILENT_REVIEWS
    }
}
