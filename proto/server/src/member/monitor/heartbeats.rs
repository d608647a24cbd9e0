//! Detects heartbeats of a leader that are sent too late. Followers are then about to elect another
//! leader, and operators look for etcd's log line about it.

use keel_core::{Instant, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// When each peer was last sent a heartbeat.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// The heartbeat interval.
    pub(super) interval: Duration,
    last: BTreeMap<NodeId, Instant>,
}

impl Heartbeats {
    pub(super) fn every(interval: Duration) -> Heartbeats {
        Heartbeats { interval, last: BTreeMap::new() }
    }

    /// The longest expected time between two heartbeats.
    pub(super) fn expected(&self) -> Duration {
        self.interval.saturating_mul(2)
    }

    /// Records a heartbeat. Returns by how much it was later than expected.
    pub(super) fn record_sent(&mut self, to: NodeId, now: Instant) -> Option<Duration> {
        let waited = now.since(self.last.insert(to, now)?);
        waited.checked_sub(self.expected()).filter(|late| !late.is_zero())
    }

    /// Forgets all heartbeats, after another member has become the leader, or none is.
    pub(super) fn forget(&mut self) {
        self.last.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_waited_for_more_than_two_is_late() {
        let at = |millis: u64| Instant(millis * 1_000_000);
        let (one, other) = (NodeId(1), NodeId(2));
        let mut heartbeats = Heartbeats::every(Duration::from_millis(100));
        for (to, now, late) in
            [(one, 0, None), (one, 200, None), (other, 450, None), (one, 450, Some(50))]
        {
            assert_eq!(heartbeats.record_sent(to, at(now)), late.map(Duration::from_millis));
        }
        heartbeats.forget();
        assert_eq!(heartbeats.record_sent(one, at(9_000)), None);
    }
}
