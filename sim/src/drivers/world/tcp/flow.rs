//! One direction of a connection. Segments arrive in order, so a lost one holds up all later ones until a
//! retransmission gets through.

use super::NEVER;
use crate::drivers::world::links::{HostPair, Links, Passage};
use crate::drivers::world::scheduler::round_up;
use crate::machine::link::{BURST, SlowStart};
use bytes::Bytes;
use keel_core::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// Linux's first retransmission timeouts, of a handshake and of data.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
const DATA_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a timeout doubles. Linux goes on to two minutes, which would only make runs longer.
pub(super) const BACKOFFS_MAX: u32 = 5;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Segment {
    Syn,
    SynAck,
    Data(Bytes),
    KeepAlive,
    Fin,
    Reset,
}

#[derive(Default)]
pub(super) struct Flow {
    unsent: VecDeque<Segment>,
    /// With the times of their arrival.
    in_flight: VecDeque<(Instant, Segment)>,
    /// When the next segment may be sent.
    sends_at: Instant,
    slow_start: SlowStart,
    /// Losses since the last delivery.
    pub(super) losses: u32,
}

impl Flow {
    pub(super) fn push(&mut self, segment: Segment) {
        self.unsent.push_back(segment);
    }

    /// Adds bytes to a segment that still waits, since TCP keeps no boundaries of writes. Returns how many fit.
    pub(super) fn fill_last_segment(&mut self, bytes: &[u8]) -> usize {
        let Some(Segment::Data(data)) = self.unsent.back_mut() else { return 0 };
        let count = bytes.len().min(BURST.saturating_sub(data.len()));
        *data = [data, &bytes[..count]].concat().into();
        count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.in_flight.is_empty()
    }

    /// Sends what the link takes in this step.
    pub(super) fn transmit(&mut self, hosts: HostPair, links: &mut Links, now: Instant) {
        while self.sends_at <= now
            && let Some(segment) = self.unsent.pop_front()
        {
            let bytes = if let Segment::Data(data) = &segment { data.len() } else { 1 };
            let Some((left, arrives)) = links.transmit(hosts, bytes, now) else {
                self.sends_at = now.after(self.back_off(&segment));
                return self.unsent.push_front(segment);
            };
            // A step early, so that the link is never idle.
            self.sends_at = now.after(left.since(now).saturating_sub(links.step));
            let faults = links.faults(hosts);
            self.slow_start.admit(now, bytes, faults);
            self.sends_at = self.sends_at.max(self.slow_start.admit(now, 0, faults));
            self.in_flight.push_back((arrives, segment));
        }
    }

    /// The next segment that has arrived.
    pub(super) fn receive(&mut self, passage: Passage, now: Instant) -> Option<Segment> {
        let (_, segment) =
            self.in_flight.pop_front_if(|(at, _)| *at <= now && passage != Passage::Held)?;
        if passage == Passage::Delivered
            || (passage, &segment) == (Passage::Rejected, &Segment::Syn)
        {
            self.losses = 0;
            return Some(segment);
        }
        let again = now.after(self.back_off(&segment));
        self.in_flight.push_front((again, segment));
        None
    }

    /// When it has something to do, unless the faults change before.
    pub(super) fn next_due(&self, hosts: HostPair, links: &Links) -> Instant {
        let sends = self.unsent.front().map(|_| self.sends_at);
        let first = self.in_flight.front().filter(|_| links.passage(hosts) != Passage::Held);
        let due = sends.into_iter().chain(first.map(|(at, _)| *at)).min();
        due.map_or(NEVER, |due| round_up(due, links.step))
    }

    fn back_off(&mut self, lost: &Segment) -> Duration {
        let is_handshake = matches!(lost, Segment::Syn | Segment::SynAck);
        let factor = 1 << self.losses.min(BACKOFFS_MAX);
        self.losses += 1;
        factor * if is_handshake { HANDSHAKE_TIMEOUT } else { DATA_TIMEOUT }
    }
}
