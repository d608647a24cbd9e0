//! The steps of an operator who knows etcd's manual, on up to four machines.
//!
//! A procedure is one step, and so is each of its commands. A sequence therefore also has the slips: a command that is
//! skipped or repeated, and an old host that returns.

use super::layout::{Flags, Layout};
use super::steps::{OperatorStep, machine};
use crate::language::Action::{
    CloneDisk, Destroy, ForceNewCluster, MemberAdd, MemberAddLearner, MemberUpdate, MoveLeader,
    PowerOff, Promote, RedirectDns, Remove, RestoreDisk, SaveSnapshot, SetPeers, Start, SwapDisks,
    ToggleAutopilot, UsePlainFlags, WipeDisk,
};
use crate::language::{Action, Hosts, Target};

impl Layout {
    /// All steps that can come next, by kind.
    pub(super) fn manual_steps(&self) -> Vec<Vec<OperatorStep>> {
        vec![
            self.power(),
            self.outages(),
            self.lost_volumes(),
            self.adoptions(),
            self.lists(),
            self.growths(),
            self.member_commands(),
            self.replacements(),
            self.moves(),
            self.forced_clusters(),
            self.restores(),
            self.patience(),
        ]
    }

    /// All hosts boot, or one dies for good.
    fn outages(&self) -> Vec<OperatorStep> {
        let ours = self.ours();
        let mut steps = vec![[to_each(&ours, PowerOff), to_each(&ours, Start)].concat()];
        let off = self.select(|it| !it.is_on);
        steps.extend((off.len() > 1).then(|| to_each(&off, Start)));
        steps.extend(self.each_with_next().into_iter().map(|(at, _)| vec![Destroy(machine(at))]));
        steps
    }

    /// A volume is lost, also while its host's name leads to a fellow member, as when pods exchange addresses. Or two
    /// volumes are attached to each other's hosts after a power cut.
    fn lost_volumes(&self) -> Vec<OperatorStep> {
        let ours = self.ours();
        let wipe = |at| vec![WipeDisk(machine(at)), Start(machine(at))];
        let misnamed = self
            .each_with_next()
            .into_iter()
            .map(|(at, next)| [vec![RedirectDns(machine(at), machine(next))], wipe(at)].concat());
        let swaps = self.each_with_next().into_iter().map(|(at, next)| {
            let swap = vec![SwapDisks(machine(at), machine(next))];
            [to_each(&ours, PowerOff), swap, to_each(&ours, Start)].concat()
        });
        ours.iter().copied().map(wipe).chain(misnamed).chain(swaps).collect()
    }

    fn adoptions(&self) -> Vec<OperatorStep> {
        let toggles = self.ours().into_iter().map(|at| ToggleAutopilot(machine(at)));
        let others = self.select(|it| it.flags != Flags::Plain).into_iter();
        toggles.chain(others.map(|at| UsePlainFlags(machine(at)))).map(|it| vec![it]).collect()
    }

    /// One machine with the autopilot lists only itself, or all of them get the last list or one without a host.
    fn lists(&self) -> Vec<OperatorStep> {
        let roll = |list: Hosts| {
            let differing = self.select(|it| it.has_autopilot() && it.peers != list);
            to_each(&differing, |it| SetPeers(it, list))
        };
        let alone = |at: usize| vec![SetPeers(machine(at), Hosts::of([at]))];
        let in_company = self.select(|it| it.has_autopilot() && it.peers.iter().count() > 1);
        let smaller = self.intended.iter().map(|host| without(self.intended, host));
        let lists = smaller.filter(|it| it.iter().next().is_some()).chain([self.intended]);
        let steps = in_company.into_iter().map(alone).chain(lists.map(roll));
        steps.filter(|step| !step.is_empty()).collect()
    }

    /// A new host starts with either kind of flags, after either kind of `member add` or without one.
    fn growths(&self) -> Vec<OperatorStep> {
        let Some(at) = self.unused() else { return Vec::new() };
        let (new, peers) = (machine(at), Hosts::of(self.ours().into_iter().chain([at])));
        let commands = [None, Some(MemberAdd(new)), Some(MemberAddLearner(new))];
        let mut steps = Vec::new();
        for command in commands {
            for flags in [None, Some(UsePlainFlags(new))] {
                let start = [SetPeers(new, peers), Start(new)];
                steps.push(command.iter().cloned().chain(flags).chain(start).collect());
            }
        }
        steps
    }

    fn member_commands(&self) -> Vec<OperatorStep> {
        let mut commands = to_each(&self.select(|it| it.is_on), MoveLeader);
        for (at, setup) in self.machines.iter().enumerate() {
            let this = machine(at);
            if !setup.is_listed && (setup.is_deployed || self.unused() == Some(at)) {
                commands.extend([MemberAdd(this), MemberAddLearner(this)]);
            }
            commands.extend(setup.is_learner.then_some(Promote(this)));
            commands.extend((setup.is_listed || setup.is_deployed).then_some(Remove(this)));
        }
        commands.into_iter().map(|command| vec![command]).collect()
    }

    /// A member is replaced on its own host.
    fn replacements(&self) -> Vec<OperatorStep> {
        let replace = |this| {
            [MemberAdd, MemberAddLearner]
                .map(|add| vec![Remove(this), WipeDisk(this), add(this), Start(this)])
        };
        self.each_with_next().into_iter().flat_map(|(at, _)| replace(machine(at))).collect()
    }

    /// `member update` alone, or with the move of the member's volume and flags.
    fn moves(&self) -> Vec<OperatorStep> {
        let Some(to) = self.unused() else { return Vec::new() };
        let mut steps = Vec::new();
        for at in self.ours() {
            let (old, new) = (machine(at), machine(to));
            let peers = Hosts::of(self.ours().into_iter().filter(|it| *it != at).chain([to]));
            let mut step = vec![MemberUpdate(old, new)];
            steps.push(step.clone());
            step.extend([PowerOff(old), CloneDisk(old, new), Destroy(old)]);
            step.extend((!self.machines[at].has_autopilot()).then_some(UsePlainFlags(new)));
            step.extend([SetPeers(new, peers), Start(new)]);
            steps.push(step);
        }
        steps
    }

    /// The other hosts are off, or still run.
    fn forced_clusters(&self) -> Vec<OperatorStep> {
        let mut steps = Vec::new();
        for at in self.ours() {
            let force = vec![ForceNewCluster(machine(at))];
            let others = self.select(|it| it.is_on && it.host != at);
            if !others.is_empty() {
                steps.push([to_each(&others, PowerOff), force.clone()].concat());
            }
            steps.push(force);
        }
        steps
    }

    /// A snapshot is restored on all hosts, on all but one that is off, or on one whose peers start empty.
    fn restores(&self) -> Vec<OperatorStep> {
        let (ours, all) = (self.ours(), Hosts::of(self.ours()));
        let restore = |these: &[usize], members: Hosts, others: Vec<Action>| {
            let stop = [vec![SaveSnapshot], to_each(&ours, PowerOff)].concat();
            let disks = to_each(these, |it| RestoreDisk(it, members));
            [stop, disks, others, to_each(these, Start)].concat()
        };
        let mut steps = vec![restore(&ours, all, Vec::new())];
        for (at, _) in self.each_with_next() {
            let others = Vec::from_iter(without(all, at).iter());
            let emptied = [to_each(&others, WipeDisk), to_each(&others, Start)].concat();
            steps.push(restore(&others, all, Vec::new()));
            steps.push(restore(&[at], Hosts::of([at]), emptied));
        }
        steps
    }

    /// The machines in a circle, if there are several.
    fn each_with_next(&self) -> Vec<(usize, usize)> {
        let ours = self.ours();
        let pairs = ours.iter().copied().zip(ours.iter().copied().cycle().skip(1));
        pairs.filter(|(at, next)| at != next).collect()
    }

    /// The next machine that has never run.
    fn unused(&self) -> Option<usize> {
        self.machines.iter().position(|it| !it.is_deployed && !it.is_dead)
    }
}

fn to_each(machines: &[usize], action: impl Fn(Target) -> Action) -> Vec<Action> {
    machines.iter().map(|at| action(machine(*at))).collect()
}

fn without(hosts: Hosts, host: usize) -> Hosts {
    Hosts::of(hosts.iter().filter(|it| *it != host))
}
