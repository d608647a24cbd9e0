//! The steps of an operator who knows only machines, on three members, a spare machine and two machines of a neighbour.
//!
//! A change to a machine that is off shows only at its start. So a step is one change with the start that it needs.

use super::layout::Layout;
use super::opening::{FirstCluster, Opening};
use crate::language::Action::{
    CloneDisk, Firewall, FollowAdvice, Heal, MakeNeighbour, MakeUnnamedNeighbour, NameHost,
    PowerOff, RedirectDns, RevertDisk, SetPeers, Start, SwapAddresses, ToggleAutopilot, WipeDisk,
};
use crate::language::{Action, Hosts, Scenario, Target};
use crate::machine::faults::ResolvedAction;
use crate::machine::random::Random;
use clap::ValueEnum;
use std::collections::BTreeSet;
use std::time::Duration;

const MEMBERS: [usize; 3] = [0, 1, 2];
const SPARE: usize = 3;
const NEIGHBOURS: [usize; 2] = [4, 5];

/// The time of the step that only waits: longer than a leader waits for a silent member.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(65);

/// Actions at one instant. Without any, the operator waits.
pub(super) type OperatorStep = Vec<Action>;

pub(super) fn machine(at: usize) -> Target {
    Target::Member(at + 1)
}

/// A long sequence, whose steps often come before the members have finished with the last one. Every other odd seed
/// has the steps of etcd's manual.
pub(crate) fn draw(seed: u64) -> Scenario {
    let mut random = Random::stream(seed, "primitive steps");
    let opening = match (random.happens(800), seed % 4) {
        (_, 3) => Opening::Manual(*random.pick(FirstCluster::value_variants())),
        (true, _) => Opening::Serving,
        (false, _) => Opening::Empty,
    };
    let mut scenario = opening.scenario(random.happens(700));
    scenario.knobs.seed = seed;
    for _ in 0..random.between(4, 12) {
        let (mut layout, machines) = (Layout::new(&scenario.knobs), scenario.knobs.machines());
        for (_, action) in &scenario.actions {
            layout.apply(&ResolvedAction::new(action, |it| it.resolve(machines, None, |_| true)));
        }
        // By kind first, or the many lists of peers would crowd out the rest.
        let kinds =
            Vec::from_iter(opening.steps(&layout).into_iter().filter(|kind| !kind.is_empty()));
        let kind = random.pick(&kinds);
        let step = random.pick(kind);
        let longest = *random.pick(&[10, 40, 100]);
        let pause = Duration::from_millis(100 * random.between(1, longest));
        append(&mut scenario, step, if step.is_empty() { LONG_WAIT } else { pause });
    }
    scenario
}

/// Adds a step, and the time after it.
pub(super) fn append(scenario: &mut Scenario, step: &[Action], pause: Duration) {
    let at = scenario.knobs.run;
    scenario.actions.extend(step.iter().map(|action| (at, action.clone())));
    scenario.knobs.run += pause;
}

impl Layout {
    /// All steps that can come next, by kind.
    pub(super) fn machine_steps(&self) -> Vec<Vec<OperatorStep>> {
        vec![
            self.power(),
            self.disks(),
            self.spare(),
            self.flags(),
            self.firewalls(),
            self.pointers(),
            self.neighbour(),
            self.patience(),
        ]
    }

    pub(super) fn patience(&self) -> Vec<OperatorStep> {
        let heal = self.is_rewired.then(|| vec![Heal]);
        [vec![FollowAdvice], Vec::new()].into_iter().chain(heal).collect()
    }

    pub(super) fn power(&self) -> Vec<OperatorStep> {
        let switch = |at: usize| if self.machines[at].is_on { PowerOff } else { Start };
        self.ours().into_iter().map(|at| vec![switch(at)(machine(at))]).collect()
    }

    fn disks(&self) -> Vec<OperatorStep> {
        let mut steps = Vec::new();
        for at in self.ours() {
            let (this, others) = (machine(at), self.ours().into_iter().filter(|it| *it != at));
            steps.push(vec![WipeDisk(this), Start(this)]);
            steps.extend(
                self.machines[at].has_saved_disk.then(|| vec![RevertDisk(this), Start(this)]),
            );
            steps.extend(others.map(|other| vec![CloneDisk(machine(other), this), Start(this)]));
        }
        steps
    }

    /// The spare starts empty, with a member's volume, with its name, or with both.
    fn spare(&self) -> Vec<OperatorStep> {
        if self.machines[SPARE].is_deployed {
            return Vec::new();
        }
        let spare = machine(SPARE);
        let lists = lists().filter(|list| list.contains(SPARE));
        let mut steps = Vec::from_iter(lists.map(|list| vec![SetPeers(spare, list)]));
        for at in MEMBERS {
            let (member, peers) = (machine(at), self.machines[at].peers);
            steps.extend([
                vec![CloneDisk(member, spare), SetPeers(spare, replacing(at, Some(SPARE)))],
                vec![NameHost(spare, member), SetPeers(spare, peers), RedirectDns(member, spare)],
                vec![NameHost(spare, member), SetPeers(spare, peers), CloneDisk(member, spare)],
            ]);
        }
        steps.iter_mut().for_each(|step| step.push(Start(spare)));
        steps
    }

    /// All machines get any list of peers. A single one gets the first list, or one that is in use.
    fn flags(&self) -> Vec<OperatorStep> {
        let roll = |list| {
            let differing = self.select(|it| it.is_ours() && it.peers != list);
            Vec::from_iter(differing.into_iter().map(|at| SetPeers(machine(at), list)))
        };
        let known = self.ours().into_iter().map(|at| self.machines[at].peers);
        let known: BTreeSet<_> = known.chain([Hosts::of(MEMBERS)]).collect();
        let single = known.into_iter().flat_map(roll).map(|action| vec![action]);
        let toggle = (0..=SPARE).map(|at| ToggleAutopilot(machine(at))).collect();
        lists().map(roll).filter(|step| !step.is_empty()).chain(single).chain([toggle]).collect()
    }

    /// One machine loses one direction, or the spare and one member lose the others.
    fn firewalls(&self) -> Vec<OperatorStep> {
        let directions =
            |at| [Firewall(machine(at), Target::All), Firewall(Target::All, machine(at))];
        let mut steps = Vec::from_iter((0..=SPARE).flat_map(directions).map(|action| vec![action]));
        for at in MEMBERS.into_iter().filter(|_| self.machines[SPARE].is_deployed) {
            let pairs = replacing(at, None)
                .iter()
                .flat_map(|it| [(at, it), (it, at), (SPARE, it), (it, SPARE)]);
            steps.push(pairs.map(|(from, to)| Firewall(machine(from), machine(to))).collect());
        }
        steps
    }

    /// A member's name or address leads to a machine that was added.
    fn pointers(&self) -> Vec<OperatorStep> {
        let added = self.select(|_| true).into_iter().filter(|at| *at >= SPARE).map(machine);
        let pairs = added.flat_map(|added| MEMBERS.map(|at| (machine(at), added)));
        pairs
            .flat_map(|(member, added)| {
                [vec![RedirectDns(member, added)], vec![SwapAddresses(member, added)]]
            })
            .collect()
    }

    /// The neighbour starts as an empty cluster of one, or on copies of a majority's volumes.
    fn neighbour(&self) -> Vec<OperatorStep> {
        let [first, _] = NEIGHBOURS;
        let mut steps = Vec::new();
        for assign in [MakeNeighbour, MakeUnnamedNeighbour]
            .into_iter()
            .filter(|_| !self.machines[first].is_deployed)
        {
            let deploy = |at, peers| {
                vec![assign(machine(at)), SetPeers(machine(at), peers), Start(machine(at))]
            };
            let clone = |(of, to)| {
                [vec![CloneDisk(machine(of), machine(to))], deploy(to, Hosts::of(NEIGHBOURS))]
                    .concat()
            };
            steps.push(deploy(first, Hosts::of([first])));
            steps
                .extend(MEMBERS.map(|at| {
                    replacing(at, None).iter().zip(NEIGHBOURS).flat_map(clone).collect()
                }));
        }
        steps
    }
}

/// The lists of peers: the first one, a growth, a move, each shrink and each replacement.
fn lists() -> impl Iterator<Item = Hosts> {
    let changed =
        MEMBERS.into_iter().flat_map(|at| [replacing(at, None), replacing(at, Some(SPARE))]);
    [Hosts::of(MEMBERS), Hosts::of(0..=SPARE), Hosts::of([SPARE])].into_iter().chain(changed)
}

fn replacing(member: usize, by: Option<usize>) -> Hosts {
    Hosts::of(MEMBERS.into_iter().filter(|at| *at != member).chain(by))
}
