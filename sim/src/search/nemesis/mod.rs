//! The nemesis draws a scenario from a seed: first the kinds of faults, then their strength and
//! frequency. Faults may target roles, which are resolved when the fault happens: "the leader" is
//! the leader at that time.

pub(crate) mod autopilot;
mod distant;
mod gray;
mod holders;
mod servers;
mod twins;

use crate::language::Platform;
use crate::language::{Action, Knobs, Level, Rights, Scenario, Target};
use crate::machine::random::Random;
use keel_core::limits::{LEASE_CHECKPOINT_INTERVAL, REQUEST_BYTES_MAX};
use std::time::Duration;

/// How long a cluster must be without faults before its strict check accepts a membership change:
/// its links must be five seconds old, and earlier faults need time to end.
const CALM: Duration = Duration::from_secs(7);

/// The seeds that have production's sizes.
const LIFE_SIZE_PER_MILLE: u64 = 60;

/// How many times slower some runs are, so that they reach what happens every five minutes.
const SLOW_MOTION: u32 = 60;

impl Scenario {
    /// The scenario that a seed draws. Some take a run to draw, which tells what faults their cluster can afford.
    #[must_use]
    pub fn random(level: Level, seed: u64) -> Scenario {
        Scenario::draft(level, seed).vetted()
    }

    /// The same with all its faults, for [`Scenario::rehearse`].
    #[doc(hidden)]
    #[must_use]
    pub fn draft(level: Level, seed: u64) -> Scenario {
        let mut scenario = draw_scenario(level, seed);
        // Holders of disk space need their small disks, and so small files. A lost disk changes the members' flags,
        // also if the rehearsal then leaves it out.
        let needs_miniature =
            scenario.knobs.holders > 0 || level == Level::World && scenario.loses_files();
        if !needs_miniature && Random::stream(seed, "sizes").happens(LIFE_SIZE_PER_MILLE) {
            let Knobs { miniature, checkpoint, catch_up, segment, .. } = Knobs::default();
            scenario.knobs = Knobs { miniature, checkpoint, catch_up, segment, ..scenario.knobs };
            // Only a miniature has `refuse` without naming it, and not every driver takes that line.
            scenario = scenario.restricted_to(Platform::Simulator(level));
        }
        scenario
    }
}

/// A scenario that the world draws, without what turmoil lacks.
#[must_use]
pub fn turmoil_scenario(seed: u64) -> Scenario {
    // Some odd seeds are twin runs, which have no load.
    Scenario::draft(Level::World, 2 * seed).restricted_to(Platform::Turmoil)
}

fn draw_scenario(level: Level, seed: u64) -> Scenario {
    let mut random = Random::stream(seed, "nemesis");
    let mut knobs = knobs(seed, &mut random);
    knobs = match level {
        Level::Core => with_features(without_overload(knobs)),
        Level::World if seed % 8 == 7 => return twins::draw(seed),
        Level::World if seed % 16 == 14 => return holders::draw(seed),
        Level::World => adapt_to_world(knobs),
        Level::Autopilot if seed % 2 == 1 => return crate::drivers::world::site::draw(seed),
        Level::Autopilot => return autopilot::draw(seed),
    };
    if let Some(scenario) = distant::healthy(level, seed).or_else(|| gray::lasting(level, &knobs)) {
        return scenario;
    }
    let end = knobs.run;
    let mut scenario = Scenario { level, ..Scenario::without_actions(knobs) };
    let all: Vec<FaultKind> = KINDS.into_iter().filter(|kind| kind.is_on(level)).collect();
    let mut kinds: Vec<FaultKind> = all.iter().copied().filter(|_| random.happens(400)).collect();
    if kinds.is_empty() {
        kinds.push(*random.pick(&all));
    }
    let slowness =
        if scenario.knobs.lease_ttl > LEASE_CHECKPOINT_INTERVAL { SLOW_MOTION } else { 1 };
    let pause = Duration::from_millis(*random.pick(&[50, 200, 600, 1500])) * slowness;
    let mut at = scenario.knobs.tick * 12;
    while at < end {
        let kind = *random.pick(&kinds);
        let lasts = random.span(scenario.knobs.tick * 10);
        for (after, action) in kind.actions(&scenario.knobs, lasts, &mut random) {
            scenario.actions.push((round_to_micros(at + after), action));
        }
        at += random.span(pause) + if random.happens(500) { lasts } else { Duration::ZERO };
        // The operator waits for that and retries, so the next fault hits the change.
        if level == Level::World && kind.changes_members() && scenario.knobs.strict > 0 {
            at += CALM;
        }
    }
    // Sometimes a minority stays unreachable until the end, and the other members must do without
    // it.
    let rots = kinds.iter().any(|kind| matches!(kind, FaultKind::Rot | FaultKind::LostDisk));
    if random.happens(150) && scenario.knobs.members > 2 && scenario.knobs.spare == 0 && !rots {
        for _ in 0..(scenario.knobs.members - 1) / 2 {
            let number = random.between(1, scenario.knobs.members);
            let given_up = Target::Member(usize::try_from(number).expect("clusters are small"));
            scenario.actions.push((end - scenario.knobs.tick, Action::IsolateForever(given_up)));
        }
    }
    gray::add_passing(&mut scenario);
    if level == Level::World {
        servers::add_stops(&mut scenario);
        servers::add_bit_rot(&mut scenario);
    }
    scenario.actions.sort_by_key(|(at, _)| *at);
    // The end of the run ends the faults that would outlast it.
    scenario.actions.retain(|(at, _)| *at <= end);
    scenario
}

/// Rounds to microseconds, the resolution of scenarios.
fn round_to_micros(span: Duration) -> Duration {
    Duration::from_micros(u64::try_from(span.as_micros()).unwrap_or(u64::MAX))
}

fn knobs(seed: u64, random: &mut Random) -> Knobs {
    // The clients' retries have their own stream: the rest of a seed's scenario does not depend on it.
    let mut temper = Random::stream(seed, "temper");
    let retries = *temper.pick(&[0, 0, 200, 1000]);
    // Clients with a short timeout send more requests, which costs time, so few seeds have them.
    let timeout = Duration::from_millis(if temper.happens(125) { 500 } else { 3000 });
    let old = *Random::stream(seed, "releases").pick(&[0, 0, 0, 300]);
    let priorities = [(0, 0), (0, 0), (0, 0), (0, 0), (1, 0), (2, 1)];
    let (preferred, tie_breakers) = *Random::stream(seed, "priorities").pick(&priorities);
    let pauses = [0, 0, 0, 20, 2000];
    let compact_pause = *Random::stream(seed, "compactions").pick(&pauses);
    let mut sometimes = |per_mille: u64, values: &[u64]| match random.happens(per_mille) {
        true => *random.pick(values),
        false => values[0],
    };
    let micros = Duration::from_micros;
    let tick = micros(sometimes(700, &[100_000, 10_000, 20_000, 50_000]));
    Knobs {
        seed,
        members: sometimes(400, &[3, 5, 1, 7, 2, 4]),
        spare: sometimes(500, &[0, 1, 2, 3]),
        strict: sometimes(800, &[1, 0]),
        clients: sometimes(500, &[3, 1, 8]),
        watchers: sometimes(500, &[1, 0, 3]),
        linger: micros(sometimes(300, &[0, 20_000, 500_000])),
        keys: sometimes(500, &[3, 1, 10]),
        // Bugs show where faults meet operations, not in the number of operations between two
        // faults. Busier clients need fewer seeds to find a bug, but more time.
        think: micros(sometimes(600, &[100_000, 5000, 20_000, 500_000])),
        reads: sometimes(500, &[400, 0, 800]),
        leases: sometimes(500, &[50, 0, 300]),
        delay: micros(sometimes(500, &[500, 100, 5000, 20_000])).min(tick / 4),
        drop: sometimes(500, &[0, 5, 50, 200]),
        duplicate: sometimes(400, &[0, 10, 100]),
        in_order: sometimes(500, &[0, 1]),
        straggle: sometimes(400, &[0, 5, 50]),
        queue: sometimes(300, &[0, 2, 20]),
        sync: micros(sometimes(500, &[300, 50, 2000, 10_000])).min(tick / 4),
        write_back: sometimes(400, &[0, 100, 500]),
        checkpoint: sometimes(600, &[200, 5, 20, 1000]),
        catch_up: sometimes(500, &[50, 1, 5, 500]),
        append: sometimes(300, &[512 << 10, 1, 200]),
        segment: sometimes(500, &[64 << 10, 16 << 10, 256 << 10]),
        skew: sometimes(300, &[0, 20, 200]),
        pre_vote: sometimes(300, &[1, 0]),
        preferred,
        tie_breakers,
        retries,
        timeout,
        old,
        compact_pause: Duration::from_millis(compact_pause),
        tick,
        ..Knobs::miniature()
    }
}

/// Where appends hold one entry and overtake each other, a follower takes about two for each round trip, and raft sends
/// all others again. The busiest clients write more than that, so the backlog and the messages would grow without end.
fn without_overload(knobs: Knobs) -> Knobs {
    let is_narrow = knobs.append == 1 && knobs.in_order == 0;
    let think_min = Duration::from_millis(if is_narrow { 20 } else { 0 });
    Knobs { think: knobs.think.max(think_min), ..knobs }
}

/// Turns on some of the features that most clusters leave off, and most clients do not use.
fn with_features(knobs: Knobs) -> Knobs {
    let mut random = Random::stream(knobs.seed, "features");
    let mut sometimes = |per_mille: u64, values: &[u64]| match random.happens(per_mille) {
        true => *random.pick(values),
        false => 0,
    };
    let millis = Duration::from_millis;
    let knobs = Knobs {
        refuse: sometimes(300, &[1000]).max(knobs.refuse),
        batch: sometimes(500, &[300, 900, 1000]),
        variety: millis(sometimes(600, &[20, 50, 200])),
        large: sometimes(200, &[300, 40 << 10, 40 << 10, REQUEST_BYTES_MAX as u64]),
        bulk: *Random::stream(knobs.seed, "bulk").pick(&[0, 0, 0, 0, 0, 100]),
        work: Duration::from_micros(*Random::stream(knobs.seed, "work").pick(&[0, 0, 0, 10])),
        memory: *Random::stream(knobs.seed, "memory").pick(&[
            0,
            0,
            0,
            4 << 10,
            16 << 10,
            256 << 10,
        ]),
        quota: sometimes(300, &[10 << 10, 12 << 10, 16 << 10, 64 << 10]),
        compact_at_quota: *Random::stream(knobs.seed, "compact at quota").pick(&[0, 0, 500, 1000]),
        retention: millis(sometimes(300, &[200, 2000])),
        flags: sometimes(400, &[300, 1000]),
        archive: millis(sometimes(50, &[200])),
        store_faults: sometimes(500, &[100]),
        ..with_wayward_store(knobs)
    };
    if random.happens(50) { in_slow_motion(knobs) } else { knobs }
}

/// What the store of an archive does besides failing.
fn with_wayward_store(knobs: Knobs) -> Knobs {
    let mut random = Random::stream(knobs.seed, "store");
    Knobs {
        store_losses: *random.pick(&[0, 0, 5, 30]),
        store_refuses: *random.pick(&[0, 0, 0, 0, 0, 0, 1, 2, 4, 4]),
        stranger: *random.pick(&[0, 30]),
        ..knobs
    }
}

/// The same run with long leases, whose checkpoints it reaches.
fn in_slow_motion(knobs: Knobs) -> Knobs {
    Knobs {
        tick: knobs.tick.min(Duration::from_millis(50)) * SLOW_MOTION,
        think: knobs.think * SLOW_MOTION,
        timeout: knobs.timeout * SLOW_MOTION,
        delay: knobs.delay.min(Duration::from_millis(5)) * SLOW_MOTION,
        sync: knobs.sync * SLOW_MOTION,
        variety: knobs.variety * SLOW_MOTION,
        retention: knobs.retention * SLOW_MOTION,
        archive: knobs.archive * SLOW_MOTION,
        run: knobs.run * SLOW_MOTION,
        lease_ttl: LEASE_CHECKPOINT_INTERVAL + Duration::from_secs(30),
        ..knobs
    }
}

/// Adapts knobs to whole servers, which have fewer of them, and whose time advances in steps.
fn adapt_to_world(knobs: Knobs) -> Knobs {
    let (drop, duplicate, in_order, straggle, queue, old) = (0, 0, 0, 0, 0, 0);
    let tick = knobs.tick.max(Duration::from_millis(20));
    // Each operation passes through three servers and their connections. Runs with many operations
    // are left to the walk, which is much faster.
    let think = knobs.think.max(Duration::from_millis(20));
    // Strict membership changes take long.
    let run = if knobs.spare > 0 && knobs.strict > 0 { knobs.run * 2 } else { knobs.run };
    let Knobs { refuse, flags, retention, .. } = with_features(knobs.clone());
    let shards = *Random::stream(knobs.seed, "shards").pick(&[1, 1, 2, 4]);
    let proxy = *Random::stream(knobs.seed, "proxy").pick(&[0, 0, 700]);
    // A proxy shares the watches of several.
    let watchers = if proxy > 0 { knobs.watchers + 3 } else { knobs.watchers };
    let rollback = *Random::stream(knobs.seed, "way back").pick(&[0, 0, 600]);
    // A server's flag takes 16 MiB or more, but the loads here are small, too.
    let memory = *Random::stream(knobs.seed, "memory").pick(&[0, 0, 1 << 20, 16 << 20]);
    let knobs =
        Knobs { memory, refuse, flags, retention, shards, proxy, watchers, rollback, ..knobs };
    Knobs { tick, drop, duplicate, in_order, straggle, queue, old, run, think, ..knobs }
}

#[derive(Clone, Copy, Debug)]
enum FaultKind {
    Split,
    Isolate,
    OneWay,
    HoldMessages,
    KillProcess,
    KillLeaders,
    PowerLoss,
    TotalOutage,
    Stall,
    SlowDisk,
    BrokenDisk,
    ShortWrite,
    FullDisk,
    LossyNetwork,
    Handover,
    Compaction,
    OneFollowerLeft,
    ShortLivedLeaders,
    Flap,
    Swizzle,
    Gray,
    Drift,
    Trip,
    Rot,
    Arrival,
    Departure,
    Partition,
    Bridge,
    Hidden,
    LostDisk,
    DateJump,
    Users,
}

const KINDS: [FaultKind; 32] = [
    FaultKind::Split,
    FaultKind::Isolate,
    FaultKind::OneWay,
    FaultKind::HoldMessages,
    FaultKind::KillProcess,
    FaultKind::KillLeaders,
    FaultKind::PowerLoss,
    FaultKind::TotalOutage,
    FaultKind::Stall,
    FaultKind::SlowDisk,
    FaultKind::BrokenDisk,
    FaultKind::ShortWrite,
    FaultKind::FullDisk,
    FaultKind::LossyNetwork,
    FaultKind::Handover,
    FaultKind::Compaction,
    FaultKind::OneFollowerLeft,
    FaultKind::ShortLivedLeaders,
    FaultKind::Flap,
    FaultKind::Swizzle,
    FaultKind::Gray,
    FaultKind::Drift,
    FaultKind::Trip,
    FaultKind::Rot,
    FaultKind::Arrival,
    FaultKind::Departure,
    FaultKind::Partition,
    FaultKind::Bridge,
    FaultKind::Hidden,
    FaultKind::LostDisk,
    FaultKind::DateJump,
    FaultKind::Users,
];

impl FaultKind {
    /// Whether a level supports this kind.
    fn is_on(self, level: Level) -> bool {
        match level {
            Level::Core => !matches!(self, FaultKind::LostDisk | FaultKind::DateJump),
            Level::World | Level::Autopilot => {
                !matches!(self, FaultKind::LossyNetwork | FaultKind::Users)
            }
        }
    }

    /// Whether this kind adds or removes members.
    fn changes_members(self) -> bool {
        matches!(self, FaultKind::Arrival | FaultKind::Departure)
    }

    /// The actions of a fault, with their time since its start. `lasts` is the fault's duration.
    fn actions(
        self,
        knobs: &Knobs,
        lasts: Duration,
        random: &mut Random,
    ) -> Vec<(Duration, Action)> {
        use Action as A;
        const NOW: Duration = Duration::ZERO;
        let mut member = || {
            let number = random.between(1, knobs.members);
            Target::Member(usize::try_from(number).expect("clusters are small"))
        };
        let (one, other) = (member(), member());
        let role = *random.pick(&[Target::Leader, Target::Follower, one]);
        match self {
            FaultKind::Split => {
                let cuts = [(NOW, A::Cut(one, other)), (NOW, A::Cut(role, other))];
                cuts.into_iter().chain([(lasts, A::Heal)]).collect()
            }
            FaultKind::Isolate => vec![(NOW, A::Cut(role, Target::All)), (lasts, A::Heal)],
            FaultKind::OneWay => {
                let mute = match random.happens(500) {
                    true => A::CutOneWay(role, Target::All),
                    false => A::CutOneWay(Target::All, role),
                };
                vec![(NOW, mute), (lasts, A::Heal)]
            }
            FaultKind::HoldMessages => vec![(NOW, A::Hold(role, Target::All)), (lasts, A::Release)],
            FaultKind::KillProcess => vec![(NOW, A::Kill(role)), (lasts, A::Start(Target::All))],
            // The next leader is killed as well, as soon as it is elected.
            FaultKind::KillLeaders => {
                let kill = if random.happens(500) { A::Kill } else { A::PowerOff };
                vec![
                    (NOW, A::KillNextLeader(round_to_micros(random.span(knobs.tick)))),
                    (NOW, kill(Target::Leader)),
                    (knobs.tick * 12, A::Start(Target::All)),
                    (knobs.tick * 30, A::Start(Target::All)),
                ]
            }
            FaultKind::PowerLoss => vec![(NOW, A::PowerOff(role)), (lasts, A::Start(Target::All))],
            FaultKind::TotalOutage => {
                let off = if random.happens(500) { A::PowerOff } else { A::Kill };
                vec![(NOW, off(Target::All)), (lasts / 8, A::Start(Target::All))]
            }
            FaultKind::Stall => vec![(NOW, A::Pause(role, round_to_micros(lasts)))],
            FaultKind::SlowDisk => {
                let slow = round_to_micros(random.span(knobs.tick * 4));
                vec![(NOW, A::SlowDisk(role, slow)), (lasts, A::SlowDisk(Target::All, NOW))]
            }
            FaultKind::BrokenDisk => vec![(NOW, A::FailDisk(role)), (lasts, A::Start(Target::All))],
            FaultKind::ShortWrite => {
                vec![(NOW, A::TearWrite(role)), (lasts, A::Start(Target::All))]
            }
            FaultKind::LossyNetwork => {
                let (knob, bad, calm) = *random.pick(&[
                    ("drop", 300, knobs.drop),
                    ("duplicate", 300, knobs.duplicate),
                    ("straggle", 200, knobs.straggle),
                    ("write-back", 800, knobs.write_back),
                ]);
                let turn = |value: u64| A::Set(knob.to_owned(), value.to_string());
                vec![(NOW, turn(bad)), (lasts, turn(calm))]
            }
            FaultKind::FullDisk => vec![
                (NOW, A::FillDisk(role)),
                (lasts / 2, A::Start(Target::All)),
                (lasts, A::FreeDisk(Target::All)),
                (lasts, A::Start(Target::All)),
            ],
            // Permissions change while requests that need them are pending.
            FaultKind::Users => vec![
                (NOW, A::Permit(Rights::All)),
                (lasts / 2, A::Permit(Rights::Reading)),
                (lasts, A::Permit(Rights::All)),
            ],
            FaultKind::Handover => vec![(NOW, A::MoveLeader(one))],
            FaultKind::Compaction => vec![(NOW, A::Compact), (lasts, A::Defragment(role))],
            // Leaders whose entries reach no follower, or few: the logs diverge, and any of the
            // members may be elected next (Raft §5.4.2, figure 8).
            FaultKind::ShortLivedLeaders => vec![
                (NOW, A::IsolateNextLeader(NOW)),
                (NOW, A::CutOneWay(Target::Leader, Target::All)),
                (knobs.tick * 30, A::Heal),
                (
                    knobs.tick * 30,
                    A::IsolateNextLeader(round_to_micros(random.span(knobs.delay * 2))),
                ),
                (knobs.tick * 60, A::Heal),
            ],
            FaultKind::Flap => (0..6)
                .flat_map(|nth| {
                    let cut = (lasts * nth / 6, A::Cut(one, other));
                    [cut, (lasts * (2 * nth + 1) / 12, A::Reconnect(one, other))]
                })
                .collect(),
            // One link after the other is cut, and they are restored in another order.
            FaultKind::Swizzle => {
                let number = |nth: u64| usize::try_from(nth % knobs.members + 1);
                let mut order: Vec<Target> = (0..knobs.members)
                    .map(|nth| Target::Member(number(nth).expect("clusters are small")))
                    .collect();
                let parts = 2 * u32::try_from(order.len()).expect("clusters are small");
                let step = lasts / parts;
                let mut actions: Vec<_> = (0..)
                    .zip(&order)
                    .map(|(nth, peer)| (step * nth, A::Cut(role, *peer)))
                    .collect();
                order
                    .rotate_left(usize::try_from(random.below(knobs.members)).expect("it is less"));
                let mends = (parts / 2..).zip(&order);
                actions.extend(mends.map(|(nth, peer)| (step * nth, A::Reconnect(role, *peer))));
                actions.push((lasts, A::Heal));
                actions
            }
            FaultKind::Gray => {
                vec![(NOW, A::SlowLinks(role, random.between(5, 200))), (lasts * 2, A::Heal)]
            }
            FaultKind::Drift => {
                vec![(
                    NOW,
                    A::ClockSpeed(role, random.between(1000 - knobs.skew, 1000 + knobs.skew)),
                )]
            }
            FaultKind::Trip => {
                let nth = random.between(1, 60);
                vec![(NOW, A::PowerOffAt(role, nth)), (lasts, A::Start(Target::All))]
            }
            FaultKind::Rot => vec![
                (NOW, A::Corrupt(one)),
                (lasts / 4, A::Kill(one)),
                (lasts / 2, A::Start(Target::All)),
            ],
            FaultKind::Arrival if knobs.spare == 0 => Vec::new(),
            FaultKind::Arrival => {
                let number = knobs.members + random.between(1, knobs.spare);
                let new = Target::Member(usize::try_from(number).expect("clusters are small"));
                match random.below(4) {
                    0 => vec![(NOW, A::Add(new))],
                    // It stays a learner, and the next one may be one too many.
                    3 => vec![(NOW, A::AddLearner(new))],
                    1 => vec![(NOW, A::AddLearner(new)), (lasts, A::Promote(new))],
                    // A member is added, and another one is killed meanwhile.
                    _ => vec![
                        (NOW, A::Add(new)),
                        (lasts / 50, A::Kill(role)),
                        (lasts, A::Start(Target::All)),
                    ],
                }
            }
            FaultKind::Departure if knobs.spare == 0 => Vec::new(),
            FaultKind::Departure => vec![(NOW, A::Remove(role))],
            FaultKind::Partition | FaultKind::Bridge => {
                let left = usize::from(matches!(self, FaultKind::Bridge));
                let (these, those) = halves(knobs.members, left, random);
                let pairs = these.iter().flat_map(|a| those.iter().map(|b| (*a, *b)));
                let cuts = pairs.map(|(a, b)| (NOW, A::Cut(a, b)));
                cuts.chain([(lasts, A::Heal)]).collect()
            }
            // Peers can reach it, clients cannot.
            FaultKind::Hidden => vec![(NOW, A::BlockClients(role)), (lasts, A::Heal)],
            // A disk is lost, and the member gets a snapshot from the others.
            FaultKind::LostDisk if random.happens(500) => {
                vec![(NOW, A::WipeDisk(one)), (lasts, A::Start(Target::All))]
            }
            // The member starts first, and the next one is behind.
            FaultKind::LostDisk => vec![
                (NOW, A::Kill(other)),
                (lasts, A::Kill(Target::All)),
                (lasts, A::WipeDisk(one)),
                (lasts, A::Start(one)),
                (lasts, A::Start(other)),
                (lasts + knobs.tick * 40, A::Start(Target::All)),
            ],
            // The date jumps, so that code which uses it may take later events for earlier ones.
            FaultKind::DateJump => vec![
                (
                    NOW,
                    if random.happens(700) { A::SetDateBack } else { A::SetDateAhead }(
                        role,
                        round_to_micros(lasts),
                    ),
                ),
                (NOW, A::Kill(role)),
                (lasts, A::Start(Target::All)),
            ],
            // Only the slowest follower survives, for a while.
            FaultKind::OneFollowerLeft => vec![
                (NOW, A::PowerOff(Target::Leader)),
                (lasts / 4, A::Kill(Target::Follower)),
                (lasts, A::Start(Target::All)),
            ],
        }
    }
}

/// Splits the members into two groups, with `both` members that belong to neither and reach both.
fn halves(members: u64, both: usize, random: &mut Random) -> (Vec<Target>, Vec<Target>) {
    let number = |nth: u64| usize::try_from(nth).expect("clusters are small");
    let mut all: Vec<Target> = (1..=members).map(|nth| Target::Member(number(nth))).collect();
    all.rotate_left(number(random.below(members)));
    let mut these = all.split_off(number(random.below(members)));
    these.truncate(these.len() - both);
    (these, all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_draws_one_plan_and_it_can_be_written_down() {
        let levels = [Level::Core, Level::World, Level::Autopilot];
        for (seed, level) in (0..50).flat_map(|seed| levels.map(|level| (seed, level))) {
            let scenario = Scenario::draft(level, seed);
            assert_eq!(scenario, Scenario::draft(level, seed));
            let read = Scenario::parse(&scenario.to_string()).expect("what is drawn is clear");
            assert_eq!(read, scenario);
        }
    }
}
