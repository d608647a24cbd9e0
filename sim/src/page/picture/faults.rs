//! How long the faults of a run last. The record of faults decides what ends which, so the page needs
//! to know no action.

use super::model::{ShownFault, micros};
use crate::language::Action;
use crate::machine::faults::{Faults, MemberFaults, ResolvedAction};
use crate::run::Timeline;
use keel_core::Instant;

/// An action lasts while its fault is in force, or until its request is answered.
pub(super) fn of_actions(timeline: &Timeline) -> Vec<ShownFault> {
    let named = timeline.actions.iter().flat_map(|(_, it)| it.these.iter().chain(&it.those));
    let machines = named.max().map_or(0, |last| last + 1);
    let fault = |(number, (at, resolved)): (usize, &(Instant, ResolvedAction))| {
        let end = answer(timeline, *at, resolved)
            .or_else(|| end_of_first(&timeline.actions[number..], machines, timeline.quiet))
            .unwrap_or(timeline.end);
        ShownFault { time: micros(*at)..micros(end.max(*at)), text: resolved.to_string() }
    };
    timeline.actions.iter().enumerate().map(fault).collect()
}

/// When the last of the members has answered that were asked at this time.
fn answer(timeline: &Timeline, asked: Instant, resolved: &ResolvedAction) -> Option<Instant> {
    let later = &timeline.answers[timeline.answers.partition_point(|(at, ..)| *at < asked)..];
    let answers = || later.iter().filter(|(.., action)| *action == resolved.action);
    let of_member = |member: &usize| answers().find(|(_, by, _)| by == member);
    let each = resolved.these.iter().filter_map(of_member);
    each.chain(answers().next().filter(|_| resolved.these.is_empty())).map(|(at, ..)| *at).max()
}

/// When the first of these actions ceases to matter: from then on the faults are the same with and
/// without it. All faults that can end do so at `quiet`. `None` if it lasts to the end of the run.
fn end_of_first(
    actions: &[(Instant, ResolvedAction)],
    machines: usize,
    quiet: Option<Instant>,
) -> Option<Instant> {
    let (mut with, mut without) = (Faults::none(machines), Faults::none(machines));
    for (number, (at, resolved)) in actions.iter().enumerate() {
        with.apply(*at, resolved);
        if number > 0 {
            without.apply(*at, resolved);
        }
        if are_alike(&with, &without, machines) {
            return Some(*at);
        }
        if let (0, Action::Pause(_, time)) = (number, &resolved.action) {
            return quiet.into_iter().chain([at.after(*time)]).min();
        }
    }
    with.clear();
    without.clear();
    quiet.filter(|_| with == without)
}

fn are_alike(one: &Faults, other: &Faults, machines: usize) -> bool {
    // A member's lane shows whether it runs.
    let member = |faults: &Faults, at| MemberFaults {
        may_be_down: false,
        least_disk_size: None,
        slow_sync_until: Instant(0),
        ..faults.member(at)
    };
    (0..machines).all(|at| {
        member(one, at) == member(other, at)
            && (0..machines).all(|to| one.link(at, to) == other.link(at, to))
    })
}
