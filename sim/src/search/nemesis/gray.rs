//! Gray faults: members that are sick, not dead. Some scenarios keep them to the end of a long run,
//! in which a healthy majority must serve. Others have them for a moment, among all other faults.

use super::round_to_micros;
use crate::language::{Action, Knobs, Level, Scenario, Share, Size, Target};
use crate::machine::random::Random;
use std::time::Duration;

/// A scenario whose faults last, if this seed is to have one.
pub(super) fn lasting(level: Level, knobs: &Knobs) -> Option<Scenario> {
    let mut random = Random::stream(knobs.seed, "lasting faults");
    if !random.happens(200) || knobs.tick > Knobs::default().tick {
        return None;
    }
    // Whole servers have connections, which keep the order anyway.
    let in_order = u64::from(level == Level::Core);
    let knobs = within_limits(Knobs { in_order, ..knobs.clone() }, &mut random);
    let election = knobs.election_timeout();
    if random.happens(50) {
        return Some(handover(level, knobs, &mut random));
    }
    let (mut actions, mut at, mut slowest) = (Vec::new(), election * 2, Duration::ZERO);
    for _ in 0..*random.pick(&[1, 1, 2, 2, 3]) {
        at += round_to_micros(random.span(election));
        let (action, _) = fault(&knobs, Duration::from_secs(600), &mut random);
        if let Action::SlowDisk(_, sync) = action {
            slowest = slowest.max(sync.min(election * 3));
        }
        actions.push((at, action));
    }
    // The time to recover, and enough calls after it to tell.
    let run = at + (election + slowest) * 10 + Duration::from_secs(8) + knobs.timeout * 2;
    Some(Scenario { level, actions, ..Scenario::without_actions(Knobs { run, ..knobs }) })
}

/// A scenario in which nothing happens but one handover, which must not change the time of leases.
fn handover(level: Level, knobs: Knobs, random: &mut Random) -> Scenario {
    let (lease_ttl, run) = (Duration::from_secs(6), Duration::from_secs(18));
    let at = Duration::from_millis(random.between(5000, 9000));
    let knobs = Knobs { clients: 10, leases: 300, drop: 0, straggle: 0, lease_ttl, run, ..knobs };
    let actions = vec![(at, Action::MoveLeader(Target::Follower))];
    Scenario { level, actions, ..Scenario::without_actions(knobs) }
}

/// Adds short gray faults to some scenarios.
pub(super) fn add_passing(scenario: &mut Scenario) {
    let knobs = &scenario.knobs;
    let mut random = Random::stream(knobs.seed, "passing faults");
    for _ in 0..*random.pick(&[0, 0, 0, 1, 3]) {
        let at = knobs.run / 100 * u32::try_from(random.between(15, 90)).expect("it is small");
        let lasts = round_to_micros(random.span(knobs.election_timeout() * 2));
        let (begin, end) = fault(knobs, lasts, &mut random);
        scenario.actions.push((at, begin));
        scenario.actions.extend(end.map(|end| (at + lasts, end)));
    }
}

/// Leaves out the spontaneous faults under which no service is owed, and keeps a long run cheap.
fn within_limits(knobs: Knobs, random: &mut Random) -> Knobs {
    Knobs {
        members: *random.pick(&[3, 3, 3, 5, 5, knobs.members]),
        spare: 0,
        tick: knobs.tick.max(Duration::from_millis(50)),
        clients: 6,
        think: Duration::from_millis(700),
        timeout: Duration::from_secs(*random.pick(&[1, 3, 3, 5])),
        value_size: *random.pick(&[0, 0, 2000]),
        refuse: *Random::stream(knobs.seed, "refusals").pick(&[0, 0, knobs.refuse]),
        drop: knobs.drop.min(5),
        straggle: knobs.straggle.min(5),
        // A sick leader is replaced only with the help of its peers.
        old: 0,
        queue: 0,
        quota: 0,
        variety: Duration::ZERO,
        ..knobs
    }
}

/// A fault, and the action that ends it. A pause ends by itself, after `lasts`.
pub(super) fn fault(
    knobs: &Knobs,
    lasts: Duration,
    random: &mut Random,
) -> (Action, Option<Action>) {
    use Target::{All, Follower, Leader};
    let mut member = || {
        let number = random.between(1, knobs.members);
        Target::Member(usize::try_from(number).expect("clusters are small"))
    };
    let (any, other) = (member(), member());
    let one = *random.pick(&[Leader, Leader, Follower, any]);
    let one_or_all = *random.pick(&[one, All]);
    let peers = *random.pick(&[All, Follower, other]);
    let ticks = knobs.tick * *random.pick(&[1, 3, 7, 12, 20]);
    let (fault, end) = match random.below(16) {
        0..3 => (Action::SlowDisk(one_or_all, ticks), Action::FixDisk(All)),
        3 => (Action::HangDisk(*random.pick(&[one, one, one, All])), Action::FixDisk(All)),
        4 => {
            let size = Size(*random.pick(&[256 << 10, 1 << 20, 3 << 20, 16 << 20]));
            (Action::LimitDisk(one_or_all, size), Action::FreeDisk(All))
        }
        5 => (Action::Cut(one, peers), Action::Heal),
        6 => (Action::CutOneWay(one, peers), Action::Heal),
        7 => (Action::CutOneWay(peers, one), Action::Heal),
        8 => {
            let share = Share(*random.pick(&[10, 100, 250, 500]));
            (Action::LosePackets(one_or_all, peers, share), Action::Heal)
        }
        9 => (Action::LoseLargePackets(one, peers), Action::Heal),
        10 => {
            let per_second = Size(*random.pick(&[4 << 10, 64 << 10, 4 << 20]));
            (Action::LimitBandwidth(one_or_all, peers, per_second), Action::Heal)
        }
        11 => (Action::Delay(one_or_all, peers, ticks / 2), Action::Heal),
        12 => (
            Action::ThrottleCpu(one_or_all, knobs.tick * 3 / 10, ticks),
            Action::UnthrottleCpu(All),
        ),
        13 => return (Action::Pause(one, lasts), None),
        14 => (Action::Kill(one), Action::Start(All)),
        _ => (Action::PowerOff(one), Action::Start(All)),
    };
    (fault, Some(end))
}
