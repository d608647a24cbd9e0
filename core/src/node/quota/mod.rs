//! The quota, which each member checks against its own store.
//!
//! A member that replays its log or catches up passes through states that are long gone, faster
//! than it removes the versions that the log's compactions have freed. So a store above the quota
//! is only a shortage at first. It raises the NOSPACE alarm if it is still there when the member
//! has applied what the cluster had committed, and has finished those compactions.

mod recovery;
mod trimmer;

use super::state::StateMachine;
use crate::basics::{Index, Instant, NodeId};
use crate::command::AlarmKind;
use crate::raft::Raft;
use crate::store::mvcc::Usage;
use recovery::QuotaRecovery;
use trimmer::HistoryTrimmer;

/// The result of a quota check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpaceCheck {
    /// The change fits.
    Enough,
    /// The change fits once the space of removed versions is released.
    NeedsDefragmentation,
    /// The change does not fit.
    Lacking,
}

/// Checks whether a change of `cost` bytes fits the quota. The space of compacted versions counts
/// as free even before it is released. Releasing it is worthwhile if it is at least a sixteenth of
/// the quota.
fn check_space(usage: Usage, cost: i64, quota: i64) -> SpaceCheck {
    let full = |held: i64| held.saturating_add(cost) >= quota;
    if cost <= 0 || quota <= 0 {
        return SpaceCheck::Enough;
    }
    if full(usage.in_use) {
        return SpaceCheck::Lacking;
    }
    let dead = usage.total - usage.in_use;
    if full(usage.total) && dead >= quota / 16 {
        SpaceCheck::NeedsDefragmentation
    } else {
        SpaceCheck::Enough
    }
}

/// A lack of space that may pass by itself, and what must happen before it counts.
#[derive(Clone, Copy, Debug, Default)]
struct Shortage {
    /// The entry to apply first: what the cluster had committed when the shortage began.
    index: Option<Index>,
    /// The compaction to finish after that.
    compacted: Option<i64>,
}

code!(struct Shortage { index, compacted });

#[derive(Debug)]
pub(super) struct Quota {
    me: NodeId,
    /// Zero or less means no quota.
    bytes: i64,
    shortage: Option<Shortage>,
    recovery: QuotaRecovery,
    trimmer: Option<HistoryTrimmer>,
}

code!(struct Quota { me, bytes, shortage, recovery, trimmer });

impl Quota {
    pub(super) fn new(me: NodeId, bytes: i64, compacts: bool, state: &StateMachine) -> Quota {
        let trimmer = (compacts && bytes > 0).then(|| HistoryTrimmer::new(bytes, state.store()));
        Quota { me, bytes, shortage: None, recovery: QuotaRecovery::default(), trimmer }
    }

    /// Whether `cost` more bytes fit at the moment. If not, a shortage begins.
    pub(super) fn check(&mut self, cost: i64, state: &StateMachine) -> SpaceCheck {
        let space = check_space(state.store().database_usage(), cost, self.bytes);
        if space == SpaceCheck::Lacking {
            if self.makes_room(cost, state) {
                return SpaceCheck::Enough;
            }
            self.shortage.get_or_insert_default();
        }
        space
    }

    fn makes_room(&self, cost: i64, state: &StateMachine) -> bool {
        self.trimmer.as_ref().is_some_and(|trimmer| trimmer.makes_room(cost, state.store()))
    }

    /// Whether writes depend on the compactions in progress.
    pub(super) fn is_short(&self, state: &StateMachine) -> bool {
        self.shortage.is_some()
            || self.trimmer.as_ref().is_some_and(|it| it.is_near_quota(state.store()))
    }

    /// See [`HistoryTrimmer::step`].
    pub(super) fn compaction_due(
        &mut self,
        now: Instant,
        max: usize,
        raft: &Raft,
        state: &StateMachine,
    ) -> Option<i64> {
        self.trimmer.as_mut()?.step(now, max, self.recovery.refused_bytes, raft, state)
    }

    pub(super) fn postpone_compaction(&mut self, until: Instant) {
        if let Some(trimmer) = &mut self.trimmer {
            trimmer.pause(until);
        }
    }

    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.trimmer.as_ref()?.deadline(now)
    }

    /// Whether to refuse a change that does not fit, because no pending work makes room.
    pub(super) fn refuses(&mut self, cost: i64, raft: &Raft, state: &StateMachine) -> bool {
        let refuses = self.has_shortage_lasted(raft, state);
        if refuses {
            self.recovery.count_refused(cost);
        }
        refuses
    }

    /// Ends a shortage whose pending work is done. Returns whether the store is still full and needs an alarm.
    pub(super) fn review_shortage(&mut self, raft: &Raft, state: &StateMachine) -> bool {
        if !self.has_shortage_lasted(raft, state) {
            return false;
        }
        self.shortage = None;
        let is_full = state.store().database_usage().in_use >= self.bytes;
        is_full && !self.makes_room(0, state) && !state.alarms().is_raised(AlarmKind::NoSpace)
    }

    /// Whether there is a shortage that has outlasted the work that was pending at its beginning.
    /// Later entries and compactions are not waited for, so that no load can put off the alarm.
    fn has_shortage_lasted(&mut self, raft: &Raft, state: &StateMachine) -> bool {
        let Some(shortage) = &mut self.shortage else { return false };
        if mutant!(ReplayRaisesNoSpace) {
            return true;
        }
        shortage.index = shortage.index.or(raft.cluster_commit());
        if shortage.index.is_none_or(|index| index > state.index()) {
            return false;
        }
        let compacted = *shortage.compacted.get_or_insert(state.store().compacted());
        state.store().has_finished_compaction(compacted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_compaction_freed_is_room_under_the_quota() {
        let (enough, defragmented, lacking) =
            (SpaceCheck::Enough, SpaceCheck::NeedsDefragmentation, SpaceCheck::Lacking);
        for (in_use, total, cost, quota, expected) in [
            (0, 0, 99, 100, enough),
            (0, 0, 100, 100, lacking),
            (90, 90, 9, 100, enough),
            (90, 90, 10, 100, lacking),
            // Half of the space is dead, or nearly all of it.
            (50, 100, 10, 100, defragmented),
            (1, 100, 10, 100, defragmented),
            (50, 100, 50, 100, lacking),
            // Too little space is dead for a defragmentation.
            (88, 92, 10, 100, enough),
            // A change that costs nothing always fits, and so does everything without a quota.
            (100, 100, 0, 100, enough),
            (100, 100, 10, 0, enough),
            (100, 100, 10, -1, enough),
            (i64::MAX, i64::MAX, i64::MAX, i64::MAX, lacking),
        ] {
            let usage = Usage { total, in_use, ..Usage::default() };
            assert_eq!(
                check_space(usage, cost, quota),
                expected,
                "{usage:?} and {cost} of {quota}"
            );
        }
    }
}
