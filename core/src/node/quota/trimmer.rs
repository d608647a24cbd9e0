//! `--compact-at-quota`: chooses ordinary compactions, so that only live data can fill the store.
//!
//! From 90% of its quota on, a member measures its oldest history. The leader compacts as much as takes the store
//! back to 80%. A follower does so from 95% on, since its leader may have a larger quota or lack the flag.

use crate::basics::Instant;
use crate::basics::limits::CHECKPOINT_LOG_BYTES;
use crate::command::AlarmKind;
use crate::node::state::StateMachine;
use crate::raft::Raft;
use crate::store::mvcc::{CompactionGain, Store};

#[derive(Debug)]
pub(super) struct HistoryTrimmer {
    quota: i64,
    gain: CompactionGain,
    /// The bytes that no compaction would free, as last measured. Zero if they are far from the quota.
    live: i64,
    is_measuring: bool,
    /// The end of the pause after a proposal that has failed.
    resume: Option<Instant>,
}

code!(struct HistoryTrimmer { quota, gain, live, is_measuring, resume });

impl HistoryTrimmer {
    pub(super) fn new(quota: i64, store: &Store) -> HistoryTrimmer {
        HistoryTrimmer {
            quota,
            gain: CompactionGain::new(store),
            live: 0,
            is_measuring: false,
            resume: None,
        }
    }

    /// Whether a change that exceeds the quota fits once the history is compacted. Writes may run ahead of the
    /// compactions, but not without a bound.
    pub(super) fn makes_room(&self, cost: i64, store: &Store) -> bool {
        let lead_max = self.quota / 4 + (2 * CHECKPOINT_LOG_BYTES as u64).cast_signed();
        self.live.saturating_add(cost) < self.quota && -self.room(store) < lead_max
    }

    /// The bytes of the newest revision's tombstones. No compaction frees them before the next write, so they must
    /// not keep that write out.
    pub(super) fn awaiting_write(&self, store: &Store) -> i64 {
        if self.gain.is_complete(store) { self.gain.tombstones } else { 0 }
    }

    pub(super) fn is_near_quota(&self, store: &Store) -> bool {
        self.room(store) <= self.quota / 10
    }

    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        if self.is_measuring { Some(now) } else { self.resume }
    }

    pub(super) fn pause(&mut self, until: Instant) {
        self.resume = Some(until);
    }

    /// Measures up to `max` changes. Returns the revision to compact, if that is due. The room for a write of
    /// `refused` bytes counts as used, because the alarm that it has raised stays until it fits.
    pub(super) fn step(
        &mut self,
        now: Instant,
        max: usize,
        refused: i64,
        raft: &Raft,
        state: &StateMachine,
    ) -> Option<i64> {
        let store = state.store();
        let is_stopped = state.alarms().is_raised(AlarmKind::NoSpace);
        let room = self.room(store) - if is_stopped { refused } else { 0 };
        self.resume.take_if(|resume| *resume <= now);
        self.is_measuring = false;
        if room > self.quota / 10 {
            self.live = 0;
            return None;
        }
        if store.compacting() || raft.is_damaged() || state.alarms().is_raised(AlarmKind::Corrupt) {
            return None;
        }
        let wanted = self.quota / 5 - room;
        self.gain.measure(store, wanted, max);
        let is_worthwhile = if self.gain.bytes >= wanted {
            self.live = 0;
            true
        } else if self.gain.is_complete(store) {
            self.live = store.database_usage().in_use - self.gain.bytes - self.gain.tombstones;
            // All of the history has to go. That waits until it doubles the room, or each write would cause it.
            self.gain.bytes >= room || is_stopped
        } else {
            self.is_measuring = true;
            false
        };
        let has_turn =
            (raft.leads() || is_stopped || room <= self.quota / 20) && self.resume.is_none();
        (is_worthwhile && has_turn && self.gain.bytes > 0).then_some(self.gain.revision)
    }

    fn room(&self, store: &Store) -> i64 {
        self.quota - store.database_usage().in_use
    }
}
