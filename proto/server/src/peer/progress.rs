//! Notices that a peer's stream has a backlog which moves.
//!
//! On an idle link a message arrives all at once. On a full one, or while TCP's window is still small, the reader
//! waits in the middle of messages. The node sees only whole messages, so it could not tell that from a stall.

use std::time::Duration;

/// A sign of progress takes at least so many bytes, so that a trickle does not pass for load.
const BYTES_MIN: usize = 4096;
/// It also takes so much waiting, which limits the rate of signs.
const WAIT_MIN: Duration = Duration::from_millis(10);

/// Decides when a reader passes [a sign of progress](keel_core::raft::Message::progress) to its node.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProgressMeter {
    bytes: usize,
    waited: Duration,
}

impl ProgressMeter {
    /// Counts bytes, and the time that an incomplete message has waited for them. Returns whether a sign is due.
    pub fn count(&mut self, bytes: usize, waited: Duration) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.waited += waited;
        let is_due = self.bytes >= BYTES_MIN && self.waited >= WAIT_MIN;
        if is_due {
            *self = ProgressMeter::default();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_moves_gives_signs() {
        for (link, bytes, waited_millis, signs_in_100_reads) in [
            ("idle", 100_000, 0, 0),
            ("full", 1400, 1, 10),
            ("in slow start", 14_000, 300, 100),
            ("nearly dead", 100, 200, 2),
        ] {
            let (mut meter, waited) =
                (ProgressMeter::default(), Duration::from_millis(waited_millis));
            let signs = (0..100).filter(|_| meter.count(bytes, waited)).count();
            assert_eq!(signs, signs_in_100_reads, "{link}");
        }
    }
}
