//! Carries out the operator's actions.

use super::Site;
use super::layout::{Flags, HostSetup, Tenant};
use super::records::VolumeRecord;
use crate::drivers::world::net::{PEERS, WorldNet};
use crate::judge::availability::effects::{Effect, NO_COPY};
use crate::judge::invariants::autopilot::machine_at;
use crate::language::{Action, Hosts};
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::member::{CLUSTER, id, name, url};
use crate::run::Violation;
use keel_core::members::{Cluster, Member};
use keel_core::membership::autopilot::Deployment;
use keel_server::Config;
use keel_server::config::{AutopilotConfig, InitialMembership};
use std::rc::Rc;

impl Site<'_> {
    /// Carries out a line of the scenario, and records what has come of it.
    pub(super) fn run_action(&mut self, action: &Action) -> Result<(), Violation> {
        let (line, mut effect) = self.perform(action);
        if let Some(this) = line.this().filter(|_| is_command(action)) {
            effect = match self.send_command(action, (this, line.those.first().copied())) {
                Ok(answer) => self.await_answer(&answer)?,
                Err(missed) => missed,
            };
        }
        self.world.record_effect(&line, effect);
        Ok(())
    }

    /// Takes a step of the operator's own. It is in no file, so it is not reported if it is needless.
    pub(super) fn carry_out(&mut self, action: &Action) {
        self.perform(action);
    }

    fn perform(&mut self, action: &Action) -> (ResolvedAction, Effect) {
        self.review_links();
        self.records.leaving = None;
        let (mut resolved, _) = self.world.record_action(action);
        let (line, effect) = (resolved.clone(), self.effect_of(&resolved));
        if matches!(action, Action::RevertDisk(_)) {
            resolved.these.retain(|at| self.layout.machines[*at].has_saved_disk);
        }
        self.layout.apply(&resolved);
        match action {
            Action::Heal => self.heal(),
            Action::SaveSnapshot => return (line, self.save_snapshot()),
            Action::FollowAdvice => {
                return (line, Effect::done_or(self.follow_advice(true), "no advice applies"));
            }
            _ if action.targets().count() == 1 => {
                resolved.these.iter().for_each(|at| self.change_machine(action, *at))
            }
            _ => resolved.pairs().for_each(|pair| self.change_pair(action, pair)),
        }
        (line, effect)
    }

    /// What an action will change.
    fn effect_of(&self, ResolvedAction { action, these, .. }: &ResolvedAction) -> Effect {
        let mut setups = these.iter().map(|at| self.layout.machines[*at]);
        match action {
            Action::Start(_) => {
                Effect::of_change(these.iter().any(|at| !self.machine(*at).should_run.get()))
            }
            Action::Kill(_) | Action::PowerOff(_) => self.world.effect_on_processes(these),
            Action::RevertDisk(_) => Effect::done_or(setups.any(|it| it.has_saved_disk), NO_COPY),
            Action::Heal => Effect::of_change(self.layout.is_rewired),
            Action::RestoreDisk(_, hosts) if !these.iter().all(|at| self.is_among(*at, *hosts)) => {
                Effect::Missed("the hosts do not include each of these machines")
            }
            Action::RestoreDisk(..) => {
                Effect::done_or(self.records.snapshot.is_some(), "there is no snapshot")
            }
            _ => Effect::Done,
        }
    }

    fn change_machine(&mut self, action: &Action, at: usize) {
        let machine = self.machine(at);
        match action {
            Action::Start(_) if !machine.should_run.get() => self.boot(at),
            Action::SetPeers(..) | Action::ToggleAutopilot(_) | Action::UsePlainFlags(_)
                if self.layout.machines[at].is_on =>
            {
                self.boot(at)
            }
            Action::ForceNewCluster(_) => self.boot_once_with(at, Some(OnceFlag::ForceNewCluster)),
            Action::Destroy(_) => {
                self.world.end_process(&machine, true);
                self.replace_disk(at, Default::default());
            }
            Action::RestoreDisk(_, members) => self.restore_disk(at, *members),
            Action::Kill(_) => self.world.end_process(&machine, false),
            Action::PowerOff(_) => self.world.end_process(&machine, true),
            Action::WipeDisk(_) => self.replace_disk(at, Default::default()),
            Action::CopyDisk(_) => self.records.saved[at] = self.copy_of_disk(at),
            Action::RevertDisk(_) => self.replace_disk(at, self.records.saved[at].clone()),
            _ => {}
        }
    }

    fn change_pair(&mut self, action: &Action, (this, that): (usize, usize)) {
        let context = Rc::clone(&self.world.context);
        match action {
            Action::CloneDisk(..) => self.replace_disk(that, self.copy_of_disk(this)),
            Action::SwapDisks(..) => {
                let [one, other] = [this, that].map(|at| DiskCopy {
                    record: self.records.volumes[at],
                    ..self.copy_of_disk(at)
                });
                self.replace_disk(this, other);
                self.replace_disk(that, one);
            }
            Action::RedirectDns(..) => self.point_name(this, that),
            Action::SwapAddresses(..) => {
                context.addresses.borrow_mut().swap(this, that);
                // Their connections fall silent, which they notice only by a timeout.
                let noticed = self.now().after(self.election() * 3);
                for at in [this, that] {
                    context.network.borrow_mut().relocate(at);
                    self.records
                        .unreachable
                        .extend((0..self.layout.machines.len()).map(|to| ((at, to), noticed)));
                }
            }
            Action::Firewall(..) => {
                let mut network = context.network.borrow_mut();
                network.links_mut().firewalled.insert((this, that));
                network.reset((this, that));
            }
            _ => {}
        }
    }

    fn copy_of_disk(&self, at: usize) -> DiskCopy {
        let machine = &self.world.machines[at];
        DiskCopy {
            device: machine.device.borrow().clone(),
            is_unsettled: machine.unsettled.get(),
            record: self.records.volumes[at].copied(),
        }
    }

    pub(super) fn replace_disk(&mut self, at: usize, copy: DiskCopy) {
        let machine = self.machine(at);
        self.world.end_process(&machine, false);
        machine.device.replace(copy.device);
        machine.unsettled.set(copy.is_unsettled);
        // The copy may be of a running process's files.
        machine.on_process_end(false);
        self.records.volumes[at] = copy.record;
    }

    /// Opens all firewalls, and points each name at a machine that has it, if possible at one that runs.
    fn heal(&mut self) {
        self.world.context.network.borrow_mut().links_mut().firewalled.clear();
        for host in 0..self.layout.machines.len() {
            let rank = |at: &usize| {
                (self.layout.machines[*at].is_on, self.machine_named(host) == Some(*at))
            };
            let bearer = self.layout.select(|it| it.host == host).into_iter().max_by_key(rank);
            self.point_name(host, bearer.unwrap_or(host));
        }
    }

    pub(super) fn point_name(&self, host: usize, at: usize) {
        let mut addresses = self.world.context.addresses.borrow_mut();
        let address = addresses.of(at);
        addresses.misname(host, address);
    }

    /// Starts a process, in place of one that runs.
    pub(super) fn boot(&mut self, at: usize) {
        // As the manual says, a cluster of one has the opt-in only at its first start.
        let is_first = self.machine(at).boots.get() == 0;
        self.boot_once_with(at, is_first.then_some(OnceFlag::FoundAlone));
    }

    pub(super) fn boot_once_with(&mut self, at: usize, flag: Option<OnceFlag>) {
        let (machine, context, setup) =
            (self.machine(at), Rc::clone(&self.world.context), self.layout.machines[at]);
        self.world.end_process(&machine, false);
        let mut autopilot =
            AutopilotConfig::new(setup.peers.iter().map(|host| url(host, PEERS)).collect());
        autopilot.may_found_alone = flag == Some(OnceFlag::FoundAlone);
        if let Some(name) = self.deployment_name(setup.tenant) {
            autopilot.deployment = Deployment::named(name);
        }
        if setup.has_autopilot() {
            self.records.may_vote.extend(autopilot.peers.iter().cloned());
        }
        machine.autopilot.replace(setup.has_autopilot().then_some(autopilot));
        self.records.forcing.remove(&at);
        self.records.forcing.extend((flag == Some(OnceFlag::ForceNewCluster)).then_some(at));
        machine.should_run.set(true);
        self.records.booted[at] = self.now();
        context.network.borrow_mut().links_mut().powered_off.remove(&at);
        self.records.mislisted.remove(&at);
        let (config, net) =
            (self.config(at, flag, machine.config(&context)), WorldNet::new(&context, at));
        self.world.scheduler.spawn(at, machine.run_server(context, config, net));
    }

    /// Without the autopilot, the list of peers is `--initial-cluster`, unless `member add` or a refusal has printed one.
    fn config(&self, at: usize, flag: Option<OnceFlag>, usual: Config) -> Config {
        let HostSetup { host, peers, flags, .. } = self.layout.machines[at];
        let is_printed = self.added_id(at).is_some() || flag == Some(OnceFlag::PrintedList);
        let printed = self.records.wanted().filter(|_| is_printed).map(|it| {
            Hosts::of(it.newest.cluster.members.values().map(|it| machine_at(&it.peer_urls[0])))
        });
        let member = |at| {
            (
                id(at),
                Member { name: name(at), peer_urls: vec![url(at, PEERS)], ..Member::default() },
            )
        };
        let members = printed.unwrap_or(peers).iter().chain([host]).map(member).collect();
        let is_first = flags == Flags::Plain && self.machine(at).boots.get() == 0;
        Config {
            node: keel_core::Config {
                id: id(host),
                name: name(host),
                client_urls: vec![url(host, 2379)],
                ..usual.node
            },
            advertise_peer_urls: vec![url(host, PEERS)],
            cluster: Cluster { id: CLUSTER, members, ..Cluster::default() },
            initial: match self.records.forcing.contains(&at) {
                true => InitialMembership::Alone,
                false if is_first => usual.initial,
                false => InitialMembership::Existing,
            },
            self_repair: usual.self_repair && flags != Flags::Plain,
            ..usual
        }
    }

    pub(super) fn deployment_name(&self, tenant: Tenant) -> Option<&'static str> {
        match tenant {
            Tenant::Ours => (self.world.scenario.knobs.named > 0).then_some("production"),
            Tenant::Neighbour => Some("drill"),
            Tenant::UnnamedNeighbour => None,
        }
    }
}

/// A flag that the operator takes away again after one start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnceFlag {
    FoundAlone,
    ForceNewCluster,
    /// An `--initial-cluster` with the members that the last start has asked for.
    PrintedList,
}

/// A volume that is in no machine. By default it is empty.
#[derive(Clone, Default)]
pub(super) struct DiskCopy {
    device: Device,
    is_unsettled: bool,
    pub(super) record: VolumeRecord,
}

/// Whether an action is a request to the cluster, and changes no machine.
fn is_command(action: &Action) -> bool {
    use Action::{MemberAdd, MemberAddLearner, MemberUpdate, MoveLeader, Promote, Remove};
    matches!(
        action,
        MemberAdd(_)
            | MemberAddLearner(_)
            | MemberUpdate(..)
            | Promote(_)
            | Remove(_)
            | MoveLeader(_)
    )
}
