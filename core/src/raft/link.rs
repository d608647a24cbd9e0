//! What a member knows about a peer that sends reports, and about the way to it.

use super::extension::PeerReport;
use super::relay::Fetch;
use super::samples::Samples;
use crate::types::Instant;
use core::time::Duration;

/// The reviews without an answer after which a link is down. Two members' reviews drift past each other, so
/// a healthy link misses up to three.
const SILENT_REVIEWS: u32 = 4;
/// A longer round trip becomes the usual one after this many times the difference: 100 ms after five minutes.
const HABITUATION: u32 = 3000;

#[derive(Debug, Default)]
pub(super) struct ReportedLink {
    /// The last report, and when it arrived.
    pub(super) last: Option<(PeerReport, Instant)>,
    /// The reviews since then.
    unheard: u32,
    /// The reviews since the peer last echoed a new report of this member.
    unanswered: u32,
    /// They include the time that either process needs to get to a message.
    pub(super) round_trips: Samples,
    /// The shortest one: distance is no sickness.
    fastest: Option<Duration>,
    pub(super) is_slow: bool,
    /// Whether the peer's process has ended.
    pub(super) is_gone: bool,
    /// When a quorum confirmed the peer's leader, at the earliest.
    pub(super) confirmed_at: Option<Instant>,
    pub(super) fetch: Fetch,
}

crate::code::code!(struct ReportedLink {
    last,
    unheard,
    unanswered,
    round_trips,
    fastest,
    is_slow,
    is_gone,
    confirmed_at,
    fetch,
});

impl ReportedLink {
    pub(super) fn on_report(&mut self, now: Instant, report: PeerReport) {
        let echoed = self.last.replace((report, now)).and_then(|(before, _)| before.echo);
        (self.unheard, self.is_gone, self.confirmed_at) = (0, false, None);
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

    pub(super) fn review(
        &mut self,
        now: Instant,
        interval: Duration,
        slow: Duration,
        weight: usize,
    ) {
        self.unheard = self.unheard.saturating_add(1);
        self.unanswered = self.unanswered.saturating_add(1);
        let Some((report, arrived)) = self.last else { return };
        // A report that is overdue, in either direction, takes at least that long.
        let held = report.echo.map_or(Duration::ZERO, |(_, held)| held);
        self.round_trips.measure(now.since(arrived).max(held).saturating_sub(interval));
        self.round_trips.close(weight);
        self.fastest = self.fastest.map(|fastest| fastest + interval / HABITUATION);
        self.is_slow =
            self.round_trips.is_long(self.fastest.unwrap_or_default() + slow, self.is_slow);
    }

    /// Whether messages fail to pass in one direction, or in both.
    pub(super) fn is_down(&self) -> bool {
        self.is_gone || self.unanswered >= SILENT_REVIEWS
    }

    /// Whether nothing arrives from a peer that may still run.
    pub(super) fn is_silent(&self) -> bool {
        !self.is_gone && self.unheard >= SILENT_REVIEWS
    }

    /// The last report, unless it is outdated.
    pub(super) fn report(&self) -> Option<&PeerReport> {
        self.last.as_ref().filter(|_| !self.is_gone && !self.is_silent()).map(|(report, _)| report)
    }

    /// The round trip that a client has to expect.
    pub(super) fn delay(&self) -> Duration {
        if self.is_slow { self.round_trips.worst() } else { self.round_trips.typical() }
    }
}
