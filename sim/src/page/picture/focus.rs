//! Chooses the parts of a long run in which the page has single calls or messages: those nearest to what happened.

use super::model::Micros;
use super::summary::Slicing;
use std::collections::BTreeSet;
use std::ops::Range;

/// The slices of which the page has every item.
pub(super) struct Focus {
    slicing: Slicing,
    slices: BTreeSet<Micros>,
}

impl Focus {
    /// Takes the slices of `time` by their distance from the nearest of the sorted `moments`, while their items fit.
    pub(super) fn choose(
        slicing: Slicing,
        time: &Range<Micros>,
        moments: &[Micros],
        items: impl Iterator<Item = Micros>,
        mut room: usize,
    ) -> Focus {
        let (first, length) = (time.start.next_multiple_of(slicing.length()), slicing.length());
        let starts = (0..).map(|nth| first + nth * length).take_while(|start| *start <= time.end);
        let mut slices: Vec<(Micros, usize)> = starts.map(|start| (start, 0)).collect();
        for nth in items.filter_map(|at| usize::try_from(at.checked_sub(first)? / length).ok()) {
            if let Some((_, count)) = slices.get_mut(nth) {
                *count += 1;
            }
        }
        slices.sort_by_cached_key(|(start, _)| distance(start + length / 2, moments));
        let fitting = slices.into_iter().map_while(|(start, count)| {
            room = room.checked_sub(count)?;
            Some(start)
        });
        Focus { slicing, slices: fitting.collect() }
    }

    pub(super) fn contains(&self, at: Micros) -> bool {
        self.slices.contains(&self.slicing.start(at))
    }

    pub(super) fn times(&self) -> Vec<Range<Micros>> {
        let mut times: Vec<Range<Micros>> = Vec::new();
        for start in &self.slices {
            let end = start + self.slicing.length();
            match times.last_mut() {
                Some(last) if last.end == *start => last.end = end,
                _ => times.push(*start..end),
            }
        }
        times
    }
}

fn distance(at: Micros, moments: &[Micros]) -> Option<Micros> {
    let next = moments.partition_point(|moment| *moment < at);
    moments[next.saturating_sub(1)..].iter().take(2).map(|moment| moment.abs_diff(at)).min()
}
