//! What can be restored from a line, by the names of its objects that are good.

use crate::archive::heartbeat::Heartbeat;
use crate::archive::names::{CheckpointFolder, RunName};
use crate::basics::Index;
use alloc::vec::Vec;

/// Consecutive entries that no run holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryGap {
    /// The first of them.
    pub first: Index,
    /// The last of them.
    pub last: Index,
}

/// The entries after `after` and up to `until` that none of these runs holds. Runs may come in any order.
#[must_use]
pub fn entry_gaps(runs: &[RunName], after: Index, until: Index) -> Vec<EntryGap> {
    let mut spans: Vec<_> = runs.iter().map(|run| (run.first, run.last)).collect();
    if !mutant!(ListingTakenForSorted) {
        spans.sort_unstable();
    }
    let (mut gaps, mut next) = (Vec::new(), after.next());
    for (first, last) in spans.into_iter().filter(|(first, _)| *first <= until) {
        if first > next {
            gaps.push(EntryGap { first: next, last: first.prev() });
        }
        next = next.max(last.next());
    }
    gaps.extend((next <= until).then_some(EntryGap { first: next, last: until }));
    gaps
}

/// What a line is good for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimelineSurvey {
    /// The entries that are missing between its first checkpoint and its end.
    pub gaps: Vec<EntryGap>,
    /// Whether it has had a whole checkpoint, and has none now.
    pub has_lost_checkpoints: bool,
    /// The last entry that can be restored, and the newest time at which the cluster is known to have
    /// had that state, in milliseconds since 1970.
    pub newest: Option<(Index, u64)>,
}

impl TimelineSurvey {
    /// Surveys a line with these whole checkpoints and runs, in any order. `end` is the last entry that it
    /// is known to have had.
    #[must_use]
    pub fn new(
        checkpoints: &[CheckpointFolder],
        runs: &[RunName],
        heartbeat: Option<&Heartbeat>,
        end: Index,
    ) -> TimelineSurvey {
        let (Some(first), Some(last)) = (checkpoints.iter().min(), checkpoints.iter().max()) else {
            let has_lost_checkpoints = heartbeat.is_some() && !mutant!(SoundWithoutCheckpoint);
            return TimelineSurvey { has_lost_checkpoints, ..TimelineSurvey::default() };
        };
        let end = heartbeat.map_or(end, |heartbeat| heartbeat.last.max(end));
        let gaps = entry_gaps(runs, first.index, end);
        let after_last = gaps.iter().find(|gap| gap.last > last.index);
        let reach = after_last.map_or(end, |gap| gap.first.prev()).max(last.index);
        let applied = runs.iter().filter(|run| last.index < run.last && run.last <= reach);
        let confirmed = heartbeat.filter(|it| it.last <= reach).map(|it| it.time);
        let time = applied.map(|run| run.latest).chain(confirmed).fold(last.time, u64::max);
        TimelineSurvey { gaps, has_lost_checkpoints: false, newest: Some((reach, time)) }
    }

    /// Whether nothing is missing.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.gaps.is_empty() && !self.has_lost_checkpoints
    }
}
