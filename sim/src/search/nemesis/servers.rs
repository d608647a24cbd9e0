//! Faults that only whole servers have. Each has a stream of its own, so it leaves the rest of a seed's plan alone.

use crate::language::{Action, Scenario, Target};
use crate::machine::random::Random;

/// Turns some kills of some scenarios into graceful stops.
pub(super) fn add_stops(scenario: &mut Scenario) {
    let mut random = Random::stream(scenario.knobs.seed, "stops");
    let share = *random.pick(&[0, 0, 500, 1000]);
    for (_, action) in &mut scenario.actions {
        if let Action::Kill(these) = *action
            && random.happens(share)
        {
            *action = Action::Stop(these);
        }
    }
}

/// Flips a bit under one running member, in some scenarios in which the others can repair it.
pub(super) fn add_bit_rot(scenario: &mut Scenario) {
    use Action::{Corrupt, IsolateForever, Remove, WipeDisk};
    let Scenario { knobs, actions, .. } = scenario;
    let mut random = Random::stream(knobs.seed, "bit rot");
    let loses_member = actions
        .iter()
        .any(|(_, it)| matches!(it, Corrupt(_) | WipeDisk(_) | Remove(_) | IsolateForever(_)));
    if knobs.members < 3 || loses_member || !random.happens(300) {
        return;
    }
    let at = knobs.run / 100 * u32::try_from(random.between(20, 80)).expect("it is small");
    let member = *random.pick(&[Target::Leader, Target::Follower]);
    // With other flags a member may run without `--self-repair`.
    if knobs.flags == 0 && random.happens(500) {
        // Reads are not verified, so nobody must read the oldest version of a chunk.
        (knobs.watchers, knobs.leases, knobs.keys) = (0, 0, knobs.keys.min(3));
        actions.push((at, Action::CorruptChunk(member)));
    } else {
        actions.push((at, Action::CorruptStateFiles(member)));
    }
}
