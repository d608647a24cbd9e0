//! When a shadow ignores its leader, which then takes it for stopped.

use super::{SNAPSHOT_PERIOD, SNAPSHOTS_MAX, VoterFacts, snapshot_delay};
use crate::basics::Instant;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// The state of a trial in one process.
#[derive(Clone, Debug)]
pub struct ShadowTrial {
    /// The time between two surveys of the voters.
    interval: Duration,
    /// Until when, and why.
    pub(super) pause: Option<(Instant, String)>,
    is_listed_as_voter: bool,
    has_unreadable_entry: bool,
    pub(super) is_ahead_of_voters: bool,
}

#[derive(Clone, Debug)]
pub enum TrialEvent {
    /// The voters were asked for their members.
    Surveyed { lists_shadow_as_voter: bool },
    /// The leader has sent an entry that keel cannot apply.
    UnreadableEntry,
    /// The voters lack entries that they had committed, so their disks were restored.
    AheadOfVoters,
    /// A snapshot cannot be counted durably, for this reason.
    Unrecorded(String),
}

impl ShadowTrial {
    #[must_use]
    pub fn new(interval: Duration) -> ShadowTrial {
        ShadowTrial {
            interval,
            pause: None,
            is_listed_as_voter: false,
            has_unreadable_entry: false,
            is_ahead_of_voters: false,
        }
    }

    pub fn step(&mut self, now: Instant, event: TrialEvent) {
        match event {
            TrialEvent::Surveyed { lists_shadow_as_voter } => {
                self.is_listed_as_voter = lists_shadow_as_voter
            }
            TrialEvent::UnreadableEntry => {
                self.has_unreadable_entry = true;
                self.pause = Some((now.after(SNAPSHOT_PERIOD), "it cannot apply an entry".into()));
            }
            TrialEvent::AheadOfVoters => self.is_ahead_of_voters = true,
            TrialEvent::Unrecorded(why) => self.pause = Some((now.after(self.interval), why)),
        }
    }

    /// Why the shadow is silent, if it is.
    #[must_use]
    pub fn silence(&self, now: Instant) -> Option<&str> {
        if self.is_ahead_of_voters {
            return Some("it has entries that the voters have lost");
        }
        self.pause
            .as_ref()
            .filter(|(until, _)| now < *until && !self.is_needed())
            .map(|(_, why)| why.as_str())
    }

    /// Takes the leader's offer of a snapshot, and pauses unless that may begin. Otherwise it adds `date` to the
    /// dates at which the latest have `begun`. The driver stores those first, since a snapshot may end the process.
    pub fn offer_snapshot(
        &mut self,
        now: Instant,
        leader: Option<&VoterFacts>,
        begun: &mut Vec<u64>,
        date: u64,
    ) {
        let (unknown, delay) = (
            "it needs a snapshot, and no leader answers at --shadow-of",
            snapshot_delay(begun, date),
        );
        self.pause = match leader.map_or_else(|| Err(unknown.into()), VoterFacts::check_room) {
            Err(why) => Some((now.after(self.interval), why)),
            Ok(()) if delay.is_zero() => None,
            Ok(()) => {
                let advice = "check its disk, memory and network";
                Some((
                    now.after(delay),
                    format!("it has needed {SNAPSHOTS_MAX} snapshots in an hour: {advice}"),
                ))
            }
        };
        if self.silence(now).is_none() {
            begun.push(date);
            begun.drain(..begun.len().saturating_sub(SNAPSHOTS_MAX));
        }
    }

    /// Whether a transfer has taken the leader too near its quota.
    #[must_use]
    pub fn ends_snapshot(&self, leader: &VoterFacts) -> bool {
        leader.check_room().is_err() && !self.is_needed()
    }

    /// Whether the shadow was promoted, and can catch up to learn it. The quorum may depend on that.
    fn is_needed(&self) -> bool {
        self.is_listed_as_voter && !self.has_unreadable_entry
    }
}
