//! Scenarios for naive clients: one fault of a member or of all, short or long, beside routine administration.

use crate::language::{Action, Knobs, Level, Scenario, Share, Target};
use crate::machine::random::Random;
use std::time::Duration;

/// By then the clients have logged in, and have their streams.
const BEGIN: Duration = Duration::from_secs(8);
const RECOVERY: Duration = Duration::from_secs(15);

pub(super) fn draw(seed: u64) -> Scenario {
    let mut random = Random::stream(seed, "twins");
    let millis = *random.pick(&[1500, 4000, 8000, 14_000, 24_000, 50_000]);
    let lasts = Duration::from_millis(random.between(millis / 2, millis));
    let knobs = Knobs {
        seed,
        naive: 1,
        clients: 0,
        watchers: 0,
        members: *random.pick(&[3, 3, 5]),
        shards: random.between(1, 2),
        lease_ttl: Duration::from_secs(*random.pick(&[5, 10, 30])),
        run: BEGIN + lasts + RECOVERY,
        ..Knobs::miniature()
    };
    let mut actions: Vec<_> =
        [BEGIN, BEGIN + lasts].into_iter().zip(fault(lasts, &mut random)).collect();
    // A playbook enables authentication, and the operator of the other routines does not log in.
    let routines = match random.happens(400) {
        true => vec![Action::Playbook],
        false => vec![
            Action::Compact,
            Action::Defragment(Target::All),
            Action::MoveLeader(Target::Follower),
        ],
    };
    for routine in routines {
        if random.happens(600) {
            actions
                .push((*random.pick(&[BEGIN * 3 / 4, BEGIN + lasts + RECOVERY * 2 / 3]), routine));
        }
    }
    actions.sort_by_key(|(at, _)| *at);
    Scenario { level: Level::World, actions, ..Scenario::without_actions(knobs) }
}

/// A fault and its end.
fn fault(lasts: Duration, random: &mut Random) -> [Action; 2] {
    use Target::{All, Follower, Leader, Others};
    let these = *random.pick(&[Leader, Follower, Others, All, All]);
    match random.below(12) {
        0 => [Action::CutOneWay(these, All), Action::Heal],
        1 => [Action::CutOneWay(All, these), Action::Heal],
        2 => [Action::LosePackets(these, All, Share(300)), Action::Heal],
        3 => [Action::HangDisk(these), Action::FixDisk(All)],
        4 => [Action::FillDisk(these), Action::FreeDisk(All)],
        5 => [Action::Pause(these, lasts), Action::Heal],
        6 => [Action::PowerOff(these), Action::Start(All)],
        7 => [Action::Stop(these), Action::Start(All)],
        _ => [Action::Cut(these, All), Action::Heal],
    }
}
