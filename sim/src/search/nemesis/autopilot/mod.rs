//! Plans of the level `autopilot`: first starts in any order, then episodes that may overlap.

mod moves;
mod surroundings;

use super::{gray, round_to_micros, servers};
use crate::language::{Action, Knobs, Level, Scenario, Target};
use crate::machine::random::Random;
use std::time::Duration;

/// The most members that a scenario declares.
const SIZE_MAX: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Episode {
    Crash,
    Stall,
    /// A member or a link is sick, not dead.
    Gray,
    Partition,
    StaleName,
    Move,
    LostVolume,
    /// While another member is down or unreachable, so that a repair cannot proceed.
    LostVolumeAndSilence,
    TwoLostVolumes,
    /// All stop, one loses its volume, and they start one by one.
    Outage,
    LostMajority,
    /// The operator takes the majority for lost, and it returns after the recovery.
    AbsentMajority,
    AllVolumesLost,
    Rollout,
}

/// With the per mille of scenarios that have them.
const EPISODES: [(Episode, u64); 14] = [
    (Episode::Crash, 400),
    (Episode::Stall, 200),
    (Episode::Gray, 300),
    (Episode::Partition, 400),
    (Episode::StaleName, 300),
    (Episode::Move, 300),
    (Episode::LostVolume, 400),
    (Episode::LostVolumeAndSilence, 300),
    (Episode::TwoLostVolumes, 150),
    (Episode::Outage, 200),
    (Episode::LostMajority, 120),
    (Episode::AbsentMajority, 150),
    (Episode::AllVolumesLost, 120),
    (Episode::Rollout, 500),
];

pub(crate) fn draw(seed: u64) -> Scenario {
    let mut random = Random::stream(seed, "autopilot");
    let drawn = EPISODES.into_iter().filter(|(_, per_mille)| random.happens(*per_mille));
    let mut episodes: Vec<Episode> = drawn.map(|(episode, _)| episode).collect();
    // Only scenarios without faults show what planned steps cost.
    if episodes.is_empty() || random.happens(150) {
        episodes = vec![Episode::Rollout];
    }
    let knobs = knobs(seed, episodes.contains(&Episode::Rollout), &mut random);
    let (size, end, election) = (knobs.members, knobs.run, knobs.tick * 10);
    let scenario = Scenario { level: Level::Autopilot, ..Scenario::without_actions(knobs) };
    let mut author = Author { scenario, random, election, size, now: Duration::ZERO };
    if author.random.happens(80) {
        return author.with_lasting_fault();
    }
    if Random::stream(seed, "moves").happens(250) {
        return author.with_moves();
    }
    author.first_starts();
    let pause = election * *author.random.pick(&[1, 3, 8]);
    loop {
        author.now += author.random.span(pause);
        if author.now >= end {
            break;
        }
        let (began, episode) = (author.now, *author.random.pick(&episodes));
        author.write(episode);
        if author.random.happens(300) {
            author.now = began;
        }
    }
    author.add_surroundings();
    servers::add_stops(&mut author.scenario);
    author.scenario.actions.retain(|(at, _)| *at <= end);
    author.scenario.actions.sort_by_key(|(at, _)| *at);
    author.scenario
}

fn knobs(seed: u64, resizes: bool, random: &mut Random) -> Knobs {
    let millis = Duration::from_millis;
    let members = *random.pick(&[3, 3, 3, 3, 5, 5, 5, 1, 2, 4]);
    Knobs {
        seed,
        members,
        may_lose_writes: 1,
        spare: if resizes { SIZE_MAX - members } else { 0 },
        tick: millis(*random.pick(&[100, 50])),
        think: millis(*random.pick(&[200, 1000])),
        delay: millis(*random.pick(&[1, 1, 5])),
        sync: millis(*random.pick(&[1, 1, 10])),
        checkpoint: *random.pick(&[200, 20]),
        catch_up: *random.pick(&[50, 5]),
        skew: *random.pick(&[0, 0, 100]),
        strict: *random.pick(&[1, 1, 0]),
        archive: millis(*random.pick(&[0, 2000])),
        run: Duration::from_secs(*random.pick(&[10, 25, 40])),
        ..Knobs::miniature()
    }
}

/// Writes actions one after the other.
struct Author {
    scenario: Scenario,
    random: Random,
    election: Duration,
    /// The size of the last rollout.
    size: u64,
    now: Duration,
}

impl Author {
    /// A calm bootstrap, and one gray fault that lasts until a healthy majority must serve.
    fn with_lasting_fault(mut self) -> Scenario {
        self.act(Action::Start(Target::All));
        self.now = self.election * 10;
        let (fault, _) = self.gray_fault(Duration::from_secs(600));
        let sync = if let Action::SlowDisk(_, sync) = fault { sync } else { Duration::ZERO };
        self.act(fault);
        let run = self.now + (self.election + sync) * 10 + Duration::from_secs(14);
        self.scenario.knobs = Knobs { run, spare: 0, ..self.scenario.knobs };
        self.scenario
    }

    /// A gray fault, and the action that ends it. No disk fills up on this level.
    fn gray_fault(&mut self, pause: Duration) -> (Action, Option<Action>) {
        loop {
            let drawn = gray::fault(&self.scenario.knobs, pause, &mut self.random);
            if !matches!(drawn.0, Action::LimitDisk(..)) {
                return drawn;
            }
        }
    }

    fn first_starts(&mut self) {
        let is_rough = self.random.happens(500);
        for member in self.some(self.size) {
            self.now = Duration::ZERO;
            self.wait(1);
            if is_rough { self.start_roughly(member) } else { self.act(Action::Start(member)) }
        }
        if is_rough && self.random.happens(400) {
            let member = self.any();
            self.lose(&[member]);
        }
    }

    fn write(&mut self, episode: Episode) {
        let one = self.any();
        match episode {
            Episode::Crash => {
                self.stop(one);
                self.wait_long();
            }
            Episode::Stall => {
                let long = round_to_micros(self.random.span(self.election * 3));
                let stall =
                    [Action::Pause(one, long), Action::SlowDisk(one, round_to_micros(long / 8))];
                self.act_one_of(&stall);
                self.now += long;
                self.act(Action::FixDisk(Target::All));
            }
            Episode::Gray => {
                let (fault, end) = self.gray_fault(self.election * 2);
                self.act(fault);
                self.wait_long();
                end.into_iter().for_each(|end| self.act(end));
            }
            Episode::Partition => {
                self.separate(one);
                self.wait_long();
            }
            Episode::StaleName => {
                let other = self.any();
                self.act_one_of(&[Action::BreakDns(one), Action::RedirectDns(one, other)]);
                // Names only matter to new connections.
                let restarted = *self.random.pick(&[one, other]);
                self.act_one_of(&[Action::Kill(restarted), Action::WipeDisk(restarted)]);
                self.act(Action::Start(Target::All));
                self.wait_long();
            }
            Episode::Move => {
                let count = self.random.between(1, self.size);
                for member in self.some(count) {
                    self.act(Action::ChangeAddress(member));
                }
                self.act(Action::Start(Target::All));
                self.wait_long();
            }
            Episode::LostVolume => self.lose(&[one]),
            Episode::LostVolumeAndSilence => {
                let other = self.any();
                if self.random.happens(500) {
                    self.stop(other)
                } else {
                    self.separate(other)
                }
                self.act(Action::WipeDisk(one));
                self.act(Action::Start(if one == Target::Leader { Target::All } else { one }));
                self.wait(20);
            }
            Episode::TwoLostVolumes => self.lose_some(2),
            Episode::Outage => {
                self.stop(Target::All);
                self.lose_some(1);
                for member in self.some(self.size) {
                    self.wait(2);
                    self.act(Action::Start(member));
                }
            }
            Episode::LostMajority => {
                self.lose_some(self.size.div_ceil(2));
                self.recover();
            }
            Episode::AbsentMajority => {
                if self.random.happens(500) {
                    self.act(Action::Cut(one, Target::All));
                } else {
                    self.some(self.size.div_ceil(2)).into_iter().for_each(|it| self.stop(it));
                }
                self.recover();
            }
            Episode::AllVolumesLost => self.lose(&[Target::All]),
            Episode::Rollout => return self.roll_out(),
        }
        self.act(Action::Start(Target::All));
        self.act(Action::Heal);
    }

    fn roll_out(&mut self) {
        let before = self.size;
        let sizes = [1, 2, 3, 3, 3, 4, 5, 5].into_iter().filter(|size| *size != before);
        self.size = *self.random.pick(&sizes.collect::<Vec<_>>());
        self.act(Action::Resize(self.size));
        if self.random.happens(300) {
            self.wait(4);
            self.size = before;
            self.act(Action::Resize(before));
        }
        self.wait(12);
    }

    fn recover(&mut self) {
        self.now += self.election * 3;
        self.wait(2);
        if self.random.happens(400) {
            let nth = self.random.between(1, 24);
            self.act(Action::PowerOffAt(Target::All, nth));
        }
        self.act(Action::Recover);
        self.wait_long();
    }

    fn lose_some(&mut self, count: u64) {
        let members = self.some(count);
        self.lose(&members);
    }

    fn lose(&mut self, members: &[Target]) {
        for member in members {
            self.act(Action::WipeDisk(*member));
        }
        for member in members {
            self.wait(1);
            // Who has led does not lead any more.
            self.start_roughly(if *member == Target::Leader { Target::All } else { *member });
        }
    }

    /// Starts a member, which may die while it gets its state.
    fn start_roughly(&mut self, member: Target) {
        let fate = self.random.below(4);
        if fate == 0 {
            let nth = self.random.between(1, 24);
            self.act(Action::PowerOffAt(member, nth));
        }
        self.act(Action::Start(member));
        self.wait(1);
        if fate == 1 {
            self.stop(member);
        }
        self.wait(1);
        self.act(Action::Start(member));
    }

    fn stop(&mut self, member: Target) {
        self.act_one_of(&[Action::Kill(member), Action::PowerOff(member)]);
    }

    fn separate(&mut self, member: Target) {
        let other = self.any();
        let rest = *self.random.pick(&[Target::All, Target::All, other]);
        self.act_one_of(&[
            Action::Cut(member, rest),
            Action::Hold(member, rest),
            Action::CutOneWay(member, rest),
            Action::CutOneWay(rest, member),
        ]);
    }

    /// The leader, the founder, or any member.
    fn any(&mut self) -> Target {
        let member = self.some(1)[0];
        *self.random.pick(&[Target::Leader, Target::Member(1), member, member])
    }

    /// So many of the declared members, in any order.
    fn some(&mut self, count: u64) -> Vec<Target> {
        let small = |number| usize::try_from(number).expect("clusters are small");
        let mut members: Vec<Target> = (1..=small(self.size)).map(Target::Member).collect();
        self.random.shuffle(&mut members);
        members.truncate(small(count));
        members
    }

    fn act(&mut self, action: Action) {
        self.scenario.actions.push((round_to_micros(self.now), action));
    }

    fn act_one_of(&mut self, actions: &[Action]) {
        let action = self.random.pick(actions).clone();
        self.act(action);
    }

    /// Lets about so many election timeouts pass.
    fn wait(&mut self, elections: u32) {
        self.now += self.random.span(self.election * elections);
    }

    /// Sometimes for longer than the leader waits for a repair.
    fn wait_long(&mut self) {
        let elections = *self.random.pick(&[1, 4, 4, 20]);
        self.wait(elections);
    }
}
