//! The replication progress of one peer, as its leader tracks it.

use super::flow::FollowerPace;
use crate::basics::{Index, Instant};
use alloc::collections::VecDeque;
use core::time::Duration;

/// How the log is sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feed {
    /// One append at a time, until it is known where the logs match (etcd: `StateProbe`).
    Probe,
    /// Appends are sent without waiting for responses (etcd: `StateReplicate`).
    Stream,
    /// The peer needs a snapshot up to this index. No appends are sent until it has that (etcd:
    /// `StateSnapshot`).
    Snapshot(Index),
}

code!(enum Feed { 1 Probe, 2 Stream, 3 Snapshot(to) });

/// The progress of one peer.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The last index that the peer has acknowledged.
    pub matched: Index,
    /// The next index to send.
    pub next: Index,
    /// How the log is sent to it.
    pub feed: Feed,
    /// After a snapshot, the end of the current catch-up round.
    round_end: Index,
    /// The number of entries that the peer lacked at the start of the round.
    round_lag: u64,
    /// Whether the peer was heard from since the last quorum check.
    pub active: bool,
    /// Whether a probe or a full window waits for a response.
    paused: bool,
    /// The last indexes of appends that were not acknowledged, and the memory of their entries.
    flying: VecDeque<(Index, usize)>,
    flying_bytes: usize,
    window: Window,
    /// When the peer last responded, unless its link went down since.
    pub(super) heard_at: Option<Instant>,
    /// How long the peer needed for the entry that it acknowledged last, if it was faster than the
    /// leader's own disk.
    pub(super) write_time: Option<Duration>,
    pub(super) pace: FollowerPace,
}

code!(struct Progress {
    matched,
    next,
    feed,
    round_end,
    round_lag,
    active,
    paused,
    flying,
    flying_bytes,
    window,
    heard_at,
    write_time,
    pace,
});

/// How much may be in flight to one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) appends: usize,
    pub(super) bytes: usize,
}

code!(struct Window { appends, bytes });

impl Progress {
    pub(super) fn new(next: Index, window: Window) -> Progress {
        Progress {
            matched: Index::default(),
            next,
            feed: Feed::Probe,
            round_end: Index::default(),
            round_lag: 0,
            active: false,
            paused: false,
            flying: VecDeque::new(),
            flying_bytes: 0,
            window,
            heard_at: None,
            write_time: None,
            pace: FollowerPace::NEW,
        }
    }

    /// Whether nothing may be sent at the moment.
    pub(super) fn is_paused(&self) -> bool {
        match self.feed {
            Feed::Probe => self.paused,
            Feed::Stream => {
                self.paused || self.flying.len() >= self.window.appends || self.is_throttled()
            }
            Feed::Snapshot(_) => true,
        }
    }

    /// Whether the entries in flight take all the memory that they may.
    pub(super) fn is_throttled(&self) -> bool {
        self.flying_bytes > self.window.bytes
    }

    /// Whether the peer is receiving a snapshot or catching up after it. The log after the snapshot
    /// must be kept, however slow the peer's disk is; otherwise it would need one snapshot after
    /// the other.
    pub(super) fn is_restoring(&self) -> bool {
        matches!(self.feed, Feed::Snapshot(_)) || self.round_end > self.matched
    }

    /// Starts the next catch-up round if the last one is complete. Each round covers the entries
    /// that were written during the one before (Raft §4.2.1). The rounds end when one is more than
    /// half as long as the one before: then the peer is slower than the clients and will never
    /// catch up.
    pub(super) fn begin_round(&mut self, last: Index) {
        if !self.is_restoring() {
            let lag = last.0.saturating_sub(self.matched.0);
            let nears = lag <= self.round_lag / 2;
            (self.round_end, self.round_lag) = if nears { (last, lag) } else { (self.matched, 0) };
        }
    }

    /// A heartbeat response shows that the peer is reachable: allow one more append.
    pub(super) fn unpause(&mut self) {
        self.paused &= mutant!(ProbesOnce);
        if self.flying.len() >= self.window.appends
            && let Some((_, bytes)) = self.flying.pop_front()
        {
            // Its entries may still be in a queue, so they count until the next append is acknowledged.
            match self.flying.front_mut() {
                Some((_, next)) => *next += bytes,
                None => self.flying_bytes = 0,
            }
        }
    }

    /// An append with entries up to `last` was sent, which take `bytes` of memory, or a probe without entries.
    pub(super) fn sent(&mut self, last: Option<Index>, bytes: usize) {
        match (self.feed, last) {
            (Feed::Stream, Some(last)) => {
                self.next = last.next();
                self.flying.push_back((last, bytes));
                self.flying_bytes += bytes;
            }
            (Feed::Probe, _) => self.paused = true,
            _ => {}
        }
    }

    /// The peer acknowledged the log up to `index`. Returns whether that is new.
    pub(super) fn acked(&mut self, index: Index) -> bool {
        let news = index > self.matched;
        if news {
            self.matched = index;
            self.paused = false;
        }
        self.next = self.next.max(index.next());
        while let Some((_, bytes)) = self.flying.pop_front_if(|(last, _)| *last <= index) {
            self.flying_bytes -= bytes;
        }
        news
    }

    /// The peer rejected an append after `index` and may match at `hint`. Returns `false` if the
    /// rejection is outdated.
    pub(super) fn refused(&mut self, index: Index, hint: Index) -> bool {
        if self.feed == Feed::Stream {
            if index <= self.matched {
                return false;
            }
            self.next = self.matched.next();
            return true;
        }
        if self.next.prev() != index || mutant!(RefusalsIgnored) {
            return false;
        }
        self.next = index.min(hint.next()).max(self.matched.next());
        self.paused = false;
        true
    }

    pub(super) fn become_probe(&mut self) {
        self.next = self.matched.next();
        if let Feed::Snapshot(index) = self.feed {
            // The peer may have received the snapshot: probe after it.
            self.next = self.next.max(index.next());
            (self.round_end, self.round_lag) = (index, u64::MAX);
        }
        self.reset(Feed::Probe);
    }

    pub(super) fn become_stream(&mut self) {
        self.next = self.matched.next();
        self.reset(Feed::Stream);
    }

    pub(super) fn become_snapshot(&mut self, index: Index) {
        self.reset(Feed::Snapshot(index));
    }

    /// The snapshot was not delivered: continue where the logs last matched.
    pub(super) fn snapshot_failed(&mut self) {
        if !mutant!(StateSentOnce)
            && let Feed::Snapshot(_) = self.feed
        {
            self.feed = Feed::Snapshot(Index::default());
            self.become_probe();
        }
        (self.round_end, self.round_lag) = (Index::default(), 0);
    }

    fn reset(&mut self, feed: Feed) {
        self.feed = feed;
        self.paused = false;
        self.flying.clear();
        self.flying_bytes = 0;
    }
}
