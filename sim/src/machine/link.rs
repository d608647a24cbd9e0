//! When data arrives over a TCP connection whose link is slow or loses packets.

use crate::machine::faults::{LinkFaults, SMALL_PACKET_BYTES};
use crate::machine::random::Random;
use keel_core::Instant;
use std::time::Duration;

/// Linux's least retransmission timeout. It doubles with each loss of the same packet.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// After so many losses in a row, 25 seconds, both ends have given up the connection.
const LOSSES_MAX: usize = 7;

/// Linux's initial congestion window.
const INITIAL_WINDOW: usize = 10 * SMALL_PACKET_BYTES;
/// The size of segments on a far or narrow link, at which its connections take turns.
pub(crate) const BURST: usize = 2 * SMALL_PACKET_BYTES;

/// TCP's slow start: a connection sends one window in each round trip. The window doubles whenever it is used up,
/// and is small again after a pause.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlowStart {
    window: usize,
    used: usize,
    round_began: Instant,
}

impl SlowStart {
    /// When a segment that is ready now may leave.
    pub(crate) fn admit(&mut self, now: Instant, bytes: usize, faults: LinkFaults) -> Instant {
        let round_ends = self.round_began.after(faults.delay * 2);
        if now >= round_ends {
            let window = if now.since(round_ends) < RETRANSMISSION { self.window } else { 0 };
            *self = SlowStart { window, used: 0, round_began: now };
        }
        let window = self.window.max(INITIAL_WINDOW);
        if self.used >= window {
            *self = SlowStart { window: window * 2, used: 0, round_began: round_ends };
        }
        self.used += bytes;
        self.round_began.max(now)
    }
}

/// One direction of a connection. Data arrives in order, so a lost packet delays all later ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkQueue {
    /// When the last byte so far has left.
    sent: Instant,
    /// When it arrives.
    arrived: Instant,
}

impl LinkQueue {
    /// When bytes that are sent now arrive, apart from the usual latency; `None` if they do not
    /// while the faults last. Without loss it draws no random number.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        bytes: usize,
        faults: LinkFaults,
        random: &mut Random,
    ) -> Option<Instant> {
        if faults.loses_large_packets && bytes > SMALL_PACKET_BYTES {
            return None;
        }
        let packets = if faults.loss > 0 { bytes.div_ceil(SMALL_PACKET_BYTES) } else { 0 };
        let losses = |_| (0..LOSSES_MAX).take_while(|_| random.happens(faults.loss)).count();
        let losses = (0..packets).map(losses).max().unwrap_or(0);
        if losses == LOSSES_MAX {
            return None;
        }
        let takes = faults.bandwidth.map_or(0, |rate| bytes as u64 * 1_000_000_000 / rate);
        self.sent = self.sent.max(now).after(Duration::from_nanos(takes));
        let repeats = RETRANSMISSION * ((1 << losses) - 1);
        self.arrived = self.arrived.max(self.sent.after(faults.delay + repeats));
        Some(self.arrived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds at which messages of these sizes arrive, if all are sent at once.
    fn arrivals(faults: LinkFaults, sizes: &[usize]) -> Vec<Option<u64>> {
        let (mut queue, mut random) = (LinkQueue::default(), Random::stream(1, "link"));
        let arrival = |bytes: &usize| queue.send(Instant(0), *bytes, faults, &mut random);
        sizes.iter().map(arrival).map(|at| Some(at?.0 / 1_000_000)).collect()
    }

    #[test]
    fn a_far_connection_starts_slowly_and_does_so_again_after_a_pause() {
        let faults = LinkFaults { delay: Duration::from_millis(50), ..LinkFaults::default() };
        let mut start = SlowStart::default();
        for now in [Instant(0), Instant(0).after(Duration::from_secs(1))] {
            let waits = [INITIAL_WINDOW; 8].map(|bytes| start.admit(now, bytes, faults).since(now));
            assert_eq!(waits.map(|it| it.as_millis()), [0, 100, 100, 200, 200, 200, 200, 300]);
        }
    }

    #[test]
    fn each_fault_delays_or_stops_data() {
        let healthy = LinkFaults::default();
        for (faults, expected) in [
            (healthy, [Some(0), Some(0)]),
            (LinkFaults { delay: Duration::from_millis(7), ..healthy }, [Some(7), Some(7)]),
            (LinkFaults { bandwidth: Some(1000), ..healthy }, [Some(100), Some(2100)]),
            (LinkFaults { loses_large_packets: true, ..healthy }, [Some(0), None]),
            (LinkFaults { loss: 1000, ..healthy }, [None, None]),
        ] {
            assert_eq!(arrivals(faults, &[100, 2000]), expected, "{faults:?}");
        }
        let lossy = arrivals(LinkFaults { loss: 250, ..healthy }, &[100; 20]);
        assert!(lossy.is_sorted() && lossy[19] >= Some(200), "{lossy:?}");
    }
}
