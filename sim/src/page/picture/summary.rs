//! Counts any number of calls in bounded memory, by their time and their latency.

use super::model::Micros;
use std::collections::BTreeMap;
use std::ops::Range;

/// A run has at most this many slices, which is more than the pixels of most windows.
const SLICES_MAX: u64 = 2048;

/// Time is cut into slices whose length is a power of two, so slices can be joined as a run grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slicing(u32);

impl Slicing {
    /// The finest one for this time.
    pub(super) fn of(time: &Range<Micros>) -> Slicing {
        let length = time.end.saturating_sub(time.start).div_ceil(SLICES_MAX);
        Slicing(length.next_power_of_two().ilog2())
    }

    pub(super) fn length(self) -> Micros {
        1 << self.0
    }

    /// When the slice with this moment begins.
    pub(super) fn start(self, at: Micros) -> Micros {
        at >> self.0 << self.0
    }
}

/// The calls that began in one slice, ended alike, and took about equally long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallGroup {
    pub(super) slice: Micros,
    pub(super) has_failed: bool,
    /// Four classes for each doubling of the latency.
    class: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CallTally {
    pub(super) count: u64,
    pub(super) longest: Micros,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CallSummary {
    slicing: Slicing,
    groups: BTreeMap<CallGroup, CallTally>,
}

impl CallSummary {
    pub(super) fn add(&mut self, time: &Range<Micros>, has_failed: bool) {
        let latency = time.end.saturating_sub(time.start);
        let class = u128::from(latency.clamp(1, u32::MAX.into())).pow(4).ilog2();
        let group = CallGroup { slice: time.start, has_failed, class };
        self.add_group(group, CallTally { count: 1, longest: latency });
    }

    pub(super) fn append(&mut self, other: &CallSummary) {
        self.coarsen(other.slicing);
        other.groups().for_each(|(group, tally)| self.add_group(group, tally));
    }

    /// Makes the slices at least as long as these, and returns the slicing in force.
    pub(super) fn coarsen(&mut self, slicing: Slicing) -> Slicing {
        if slicing > self.slicing {
            self.slicing = slicing;
            std::mem::take(&mut self.groups)
                .into_iter()
                .for_each(|(it, tally)| self.count(it, tally));
        }
        self.slicing
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = (CallGroup, CallTally)> {
        self.groups.iter().map(|(group, tally)| (*group, *tally))
    }

    /// The calls that have failed, or those that were served.
    pub(super) fn total(&self, has_failed: bool) -> CallTally {
        let groups = self.groups().filter(|(group, _)| group.has_failed == has_failed);
        groups.fold(CallTally::default(), |sum, (_, tally)| sum.and(tally))
    }

    fn add_group(&mut self, group: CallGroup, tally: CallTally) {
        self.count(group, tally);
        if let (Some((first, _)), Some((last, _))) =
            (self.groups.first_key_value(), self.groups.last_key_value())
        {
            self.coarsen(Slicing::of(&(first.slice..last.slice)));
        }
    }

    fn count(&mut self, group: CallGroup, tally: CallTally) {
        let group = CallGroup { slice: self.slicing.start(group.slice), ..group };
        let sum = self.groups.entry(group).or_default();
        *sum = sum.and(tally);
    }
}

impl CallTally {
    fn and(self, other: CallTally) -> CallTally {
        CallTally { count: self.count + other.count, longest: self.longest.max(other.longest) }
    }
}
