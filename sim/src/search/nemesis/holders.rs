//! Scenarios for holders of disk space: a steady writer turns a small disk over several times. At the end
//! the disk is filled, so that all holders have to give way.

use crate::language::{Action, Knobs, Level, Scenario, Size, Target};
use crate::machine::random::Random;
use std::time::Duration;

pub(super) fn draw(seed: u64) -> Scenario {
    let mut random = Random::stream(seed, "small disks");
    let knobs = Knobs {
        seed,
        holders: 1,
        clients: 0,
        watchers: 0,
        members: *random.pick(&[1, 1, 3]),
        keys: 64,
        value_size: *random.pick(&[8 << 10, 8 << 10, 32 << 10]),
        checkpoint: *random.pick(&[20, 200]),
        think: Duration::from_millis(random.between(10, 30)),
        run: Duration::from_secs(32),
        ..Knobs::miniature()
    };
    let disk = Size(random.between(8, 12) * knobs.keys * knobs.value_size);
    let actions = vec![
        (Duration::from_secs(1), Action::LimitDisk(Target::All, disk)),
        (Duration::from_secs(28), Action::FillDisk(Target::All)),
    ];
    Scenario { level: Level::World, actions, ..Scenario::without_actions(knobs) }
}
