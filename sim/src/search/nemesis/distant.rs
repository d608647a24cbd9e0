//! Healthy clusters on far or narrow links, under steady load and bursts. They must be left alone.

use crate::language::{Action, Knobs, Level, Objective, Scenario, Size, Target};
use crate::machine::random::Random;
use std::time::Duration;

/// About the bytes that a run writes. More would only make it slow.
const VOLUME: u64 = 8 << 20;

/// Such a scenario, if this seed is to have one.
pub(super) fn healthy(level: Level, seed: u64) -> Option<Scenario> {
    let mut random = Random::stream(seed, "distance");
    if !random.happens(40) {
        return None;
    }
    let millis = Duration::from_millis;
    let tick = millis(*random.pick(&[100, 100, 100, 50, 75, 250]));
    let round_trip = millis(*random.pick(&[0, 20, 80, 170, 300])).min(tick * 4);
    let bandwidth = *random.pick(&[500_000, 500_000, 1 << 20, 4 << 20, 100 << 20]);
    let (clients, value_size) = *random.pick(&[(32, 16 << 10), (16, 60 << 10), (4, 512 << 10)]);
    let run = tick * 20 + Duration::from_secs(12);
    let knobs = Knobs {
        seed,
        members: *random.pick(&[3, 5]),
        tick,
        clients,
        keys: clients,
        value_size,
        think: millis(run.as_secs() * 1000 * clients * value_size / VOLUME) / *random.pick(&[1, 3]),
        reads: 200,
        timeout: Duration::from_secs(15),
        in_order: u64::from(level == Level::Core),
        segment: 4 << 20,
        checkpoint: 10_000,
        catch_up: 5000,
        run,
        ..Knobs::miniature()
    };
    let actions = vec![
        (Duration::ZERO, Action::Delay(Target::All, Target::All, round_trip / 2)),
        (Duration::ZERO, Action::LimitBandwidth(Target::All, Target::All, Size(bandwidth))),
    ];
    let objectives = vec![Objective::Elections(0)];
    Some(Scenario { level, actions, objectives, ..Scenario::without_actions(knobs) })
}
