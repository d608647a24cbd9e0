//! How long the faults of a run last. The record of faults decides what ends which, so the page needs
//! to know no action.

use crate::language::Action;
use crate::machine::faults::{Faults, MemberFaults, ResolvedAction};
use keel_core::Instant;

/// When the first of these actions ceases to matter: from then on the faults are the same with and
/// without it. All faults that can end do so at `quiet`. `None` if it lasts to the end of the run.
pub(super) fn end_of_first(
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
