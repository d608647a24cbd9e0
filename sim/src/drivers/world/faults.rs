//! Carries out the scenario's actions.

use super::World;
use super::machine::Machine;
use super::net::WorldNet;
use crate::clients::grpc::{Connection, bounded, disarm, origin, refusal, send_call};
use crate::judge::availability::effects::{Cue, Effect, NO_COPY, NO_DATA, NO_LEADER};
use crate::judge::invariants::takeover;
use crate::language::{Action, Target, Tuning};
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::member::name;
use crate::machine::membership::MembershipChange;
use crate::machine::membership::Redundancy;
use crate::run::history::Call;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::maintenance_client::MaintenanceClient;
use std::rc::Rc;
use std::time::Duration;

/// What happens to a newly elected leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum LeaderFault {
    /// Its messages to the other members are dropped.
    Silence,
    /// Its process is killed.
    Death,
}

impl World {
    pub(super) fn has_consent(&mut self, action: &Action) -> bool {
        let Some(mut consent) = self.consent.take() else { return true };
        let named = self.resolve(action).this();
        let answer =
            consent(action, named.map_or_else(Redundancy::default, |it| self.redundancy(it)));
        self.consent = Some(consent);
        answer
    }

    pub(super) fn run_action(&mut self, action: &Action) {
        let (resolved, recorded) = self.record_action(action);
        let effect = self.carry_out(&resolved, recorded);
        self.record_effect(&resolved, effect);
    }

    /// `recorded` is the effect on the monitor's record of faults, from which links and disks read most of theirs.
    pub(super) fn carry_out(&mut self, resolved: &ResolvedAction, recorded: Effect) -> Effect {
        if resolved.misses() {
            return recorded;
        }
        let (these, this) = (&resolved.these, resolved.this().unwrap_or_default());
        let on_processes = self.effect_on_processes(these);
        match resolved.action {
            Action::Kill(_) => {
                self.each(these, on_processes, |world, it| world.end_process(it, false))
            }
            Action::PowerOff(_) => {
                self.each(these, on_processes, |world, it| world.end_process(it, true))
            }
            Action::Stop(_) => self.each(these, on_processes, World::stop),
            Action::Start(_) => {
                let can_start = these.iter().any(|at| self.machines[*at].can_start());
                self.each(these, Effect::of_change(can_start), World::start)
            }
            Action::Restart(_) | Action::RestartWith(..) => {
                let is_member = these.iter().any(|at| self.belongs(&self.machines[*at]));
                let flags = resolved.action.new_flags();
                self.each(these, Effect::of_change(is_member), |world, it| world.restart(it, flags))
            }
            Action::Pause(_, time) => {
                let until = self.context.now.get().after(time);
                self.each(these, on_processes, |_, it| it.suspended_until.set(until))
            }
            Action::ClockSpeed(_, rate) => self.each(these, Effect::Done, |_, it| it.drift(rate)),
            Action::SetDateBack(_, time) => self
                .each(these, Effect::Done, |_, it| it.turn_date(|date| date.saturating_sub(time))),
            Action::SetDateAhead(_, time) => {
                self.each(these, Effect::Done, |_, it| it.turn_date(|date| date + time))
            }
            Action::KillNextLeader(soon) => {
                self.strike = Some(soon);
                Effect::Awaits(Cue::LeaderKilled)
            }
            Action::IsolateNextLeader(soon) => {
                self.doom = Some(soon);
                Effect::Awaits(Cue::LeaderIsolated)
            }
            Action::ThrottleCpu(..) | Action::UnthrottleCpu(_) => recorded,
            Action::MoveLeader(_) => self.transfer(this),
            Action::Compact => self.compact(),
            Action::Defragment(_) => self.defragment(these),
            Action::Disarm => self.disarm(),
            Action::Playbook => {
                self.run_playbook();
                Effect::Awaits(Cue::Playbook)
            }
            Action::Add(_) => self.reconfigure(this, MembershipChange::Add),
            Action::AddLearner(_) => self.reconfigure(this, MembershipChange::AddLearner),
            Action::Promote(_) => self.reconfigure(this, MembershipChange::Promote),
            Action::Remove(_) => self.reconfigure(this, MembershipChange::Remove),
            _ => (self.change_links(resolved, recorded))
                .or_else(|| self.change_disks(resolved, recorded))
                .unwrap_or_else(|| unreachable!("the level world lacks `{resolved}`")),
        }
    }

    /// `None` if the action is not about links.
    fn change_links(&mut self, resolved: &ResolvedAction, recorded: Effect) -> Option<Effect> {
        let these = resolved.these.iter().copied();
        match resolved.action {
            Action::Cut(..) => self.reject_sometimes(resolved),
            Action::IsolateForever(_) => {
                self.context.network.borrow_mut().links_mut().isolated.extend(these)
            }
            Action::SlowLinks(_, factor) => {
                let factor = u32::try_from(factor).unwrap_or(u32::MAX);
                let slowdowns = these.map(|host| (host, factor));
                self.context.network.borrow_mut().links_mut().slowdowns.extend(slowdowns);
                return Some(Effect::Done);
            }
            Action::CutOneWay(..)
            | Action::Hold(..)
            | Action::Reconnect(..)
            | Action::Release
            | Action::Heal
            | Action::BlockClients(_)
            | Action::LosePackets(..)
            | Action::LoseLargePackets(..)
            | Action::LimitBandwidth(..)
            | Action::Delay(..) => {}
            _ => return None,
        }
        Some(recorded)
    }

    /// `None` if the action is not about disks.
    fn change_disks(&mut self, resolved: &ResolvedAction, recorded: Effect) -> Option<Effect> {
        let (these, now) = (&resolved.these, self.context.now.get());
        let machines = these.iter().map(|at| &self.machines[*at]);
        Some(match resolved.action {
            Action::SlowDisk(..)
            | Action::HangDisk(_)
            | Action::FixDisk(_)
            | Action::LimitDisk(..)
            | Action::FillDisk(_)
            | Action::FreeDisk(_) => recorded,
            Action::FailDisk(_) => {
                let effect = self.effect_on_processes(these);
                self.each(these, effect, |_, it| it.device.borrow_mut().broken = true)
            }
            Action::TearWrite(_) => self.each(these, Effect::Done, |_, it| {
                it.device.borrow_mut().truncates_next_write = true
            }),
            Action::IgnoreSyncs(_) => {
                self.each(these, Effect::Done, |_, it| it.device.borrow_mut().ignores_syncs = true)
            }
            Action::PowerOffAt(_, nth) => {
                self.each(these, Effect::Awaits(Cue::PowerLoss), |_, it| {
                    it.power_loss_in.set(Some(nth));
                    it.device.borrow().etcds.lose_power_in(nth);
                })
            }
            Action::Corrupt(_) => {
                self.each(these, Effect::Awaits(Cue::FlippedBit), |_, it| it.rot_due.set(true))
            }
            Action::CorruptNow(_) => {
                let flipped = machines.filter(|it| {
                    it.is_corrupted_by_force.set(true);
                    it.with_random(|random| it.device.borrow_mut().rot_somewhere(random))
                });
                Effect::done_or(flipped.count() > 0, NO_DATA)
            }
            Action::CorruptStateFiles(_) => Effect::done_or(
                machines.filter(|it| it.corrupt_state_files(now)).count() > 0,
                NO_DATA,
            ),
            Action::CorruptChunk(_) => {
                self.each(these, Effect::Awaits(Cue::FlippedChunk), |_, it| {
                    it.corrupts_next_chunk.set(true)
                })
            }
            Action::WipeDisk(_) => self.each(these, Effect::Done, |world, it| {
                world.end_process(it, false);
                it.device.replace(Device::default());
                it.lost.set(true);
            }),
            Action::CopyDisk(_) => self.each(these, Effect::Done, |_, it| {
                it.saved_device.replace(Some(it.device.borrow().clone()));
            }),
            Action::RevertDisk(_) => {
                let copied = self.with_saved_disk(these);
                self.each(&copied, Effect::done_or(!copied.is_empty(), NO_COPY), |world, it| {
                    world.end_process(it, false);
                    it.device.replace(it.saved_device.borrow().clone().expect("it has a copy"));
                })
            }
            _ => return None,
        })
    }

    /// That of an action which concerns only the processes that run.
    pub(super) fn effect_on_processes(&self, these: &[usize]) -> Effect {
        Effect::of_change(these.iter().any(|at| self.machines[*at].should_run.get()))
    }

    pub(super) fn with_saved_disk(&self, these: &[usize]) -> Vec<usize> {
        these
            .iter()
            .copied()
            .filter(|at| self.machines[*at].saved_device.borrow().is_some())
            .collect()
    }

    pub(super) fn resolve(&self, action: &Action) -> ResolvedAction {
        ResolvedAction::new(action, |target| self.resolve_target(target))
    }

    /// Adds an action to the log of events and to the record of faults. Returns its effect on that record, too.
    pub(super) fn record_action(&self, action: &Action) -> (ResolvedAction, Effect) {
        let (resolved, recorded) = self.record_fault(action);
        self.context.log_event(&format!("-- {resolved}"));
        let executed = (self.context.now.get(), resolved.clone());
        self.context.recorded_timeline.borrow_mut().actions.push(executed);
        (resolved, recorded)
    }

    pub(super) fn record_effect(&self, action: &ResolvedAction, effect: Effect) {
        self.context.monitor.borrow_mut().on_effect(self.context.now.get(), action, effect);
    }

    fn record_fault(&self, action: &Action) -> (ResolvedAction, Effect) {
        let resolved = self.resolve(action);
        let recorded =
            self.context.monitor.borrow_mut().on_action(self.context.now.get(), &resolved);
        self.apply_faults();
        (resolved, recorded)
    }

    /// Passes the record of faults on to the links and the disks.
    pub(super) fn apply_faults(&self) {
        let monitor = self.context.monitor.borrow();
        self.context.network.borrow_mut().links_mut().set_faults(monitor.faults());
        for machine in &self.machines {
            machine.device.borrow_mut().set_faults(monitor.faults().member(machine.at));
        }
    }

    /// Whether a member stays disconnected until the end.
    pub(super) fn is_isolated(&self, at: usize) -> bool {
        self.context.network.borrow().links().isolated.contains(&at)
    }

    /// The members that a target currently means.
    fn resolve_target(&self, target: Target) -> Vec<usize> {
        target.resolve(self.machines.len(), self.leader(), |at| {
            self.machines[at].handle.borrow().is_some()
        })
    }

    /// The leader of the highest term, if there is one.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = |machine: &Rc<Machine>| {
            let status = machine.handle.borrow().as_ref()?.status();
            (status.leader == status.id).then_some((status.term, machine.at))
        };
        self.machines.iter().filter_map(term).max().map(|(_, at)| at)
    }

    /// Acts on some machines, with this effect.
    fn each(
        &mut self,
        these: &[usize],
        effect: Effect,
        act: impl Fn(&mut World, &Machine),
    ) -> Effect {
        for at in these {
            let machine = Rc::clone(&self.machines[*at]);
            act(self, &machine);
        }
        effect
    }

    /// Some cuts refuse new connections and reset the open ones, as a firewall may: then each side takes
    /// the other's process for ended.
    fn reject_sometimes(&mut self, cut: &ResolvedAction) {
        if self.cuts.happens(self.scenario.knobs.refuse) {
            let mut network = self.context.network.borrow_mut();
            for (a, b) in cut.pairs() {
                network.links_mut().rejecting.extend([(a, b), (b, a)]);
                network.reset((a, b));
            }
        }
    }

    /// Schedules the faults that wait for an election.
    pub(super) fn elected(&mut self, at: usize) {
        let now = self.context.now.get();
        self.context.monitor.borrow_mut().on_election(now, at);
        let ends =
            [(self.doom.take(), LeaderFault::Silence), (self.strike.take(), LeaderFault::Death)];
        for (soon, ending) in ends {
            self.ends.extend(soon.map(|soon| (now.after(soon), at, ending)));
        }
    }

    /// Carries out the scheduled faults that are due.
    pub(super) fn run_leader_faults(&mut self) {
        let now = self.context.now.get();
        let due: Vec<_> = self.ends.extract_if(.., |(at, ..)| *at <= now).collect();
        for (_, at, ending) in due {
            match ending {
                LeaderFault::Silence => {
                    self.context.log_event(&format!("{} is not heard any more", name(at)));
                    self.record_fault(&Action::CutOneWay(Target::Member(at + 1), Target::All));
                    self.context.on_cue(Cue::LeaderIsolated, at);
                }
                LeaderFault::Death => {
                    self.context.log_event(&format!("{} is struck", name(at)));
                    self.context.on_cue(Cue::LeaderKilled, at);
                    let machine = Rc::clone(&self.machines[at]);
                    self.end_process(&machine, false);
                }
            }
        }
    }

    /// Ends a process. Its machine continues, and refuses new connections. If the power fails
    /// instead, the machine sends nothing more, and new connections get no response.
    pub(super) fn end_process(&mut self, machine: &Machine, power: bool) {
        if !machine.should_run.replace(false) && !power {
            return;
        }
        self.scheduler.kill(machine.at);
        machine.on_process_end(power);
        if power {
            self.context.network.borrow_mut().power_off(machine.at);
        }
    }

    /// Asks a process to stop. One that is still starting ends at once.
    fn stop(&mut self, machine: &Machine) {
        let stop = machine.stop.borrow().clone();
        let Some(stop) = stop else { return self.end_process(machine, false) };
        machine.is_stopping.set(true);
        machine.is_restarting.set(false);
        stop.trigger();
    }

    fn restart(&mut self, machine: &Machine, flags: Option<&Tuning>) {
        if let Some(flags) = flags {
            machine.flags.replace_with(|before| before.then(flags));
        }
        self.stop(machine);
        match machine.is_stopping.get() {
            true => machine.is_restarting.set(true),
            false => self.start(machine),
        }
    }

    /// Checks that a clean stop on a healthy disk has left etcd nothing to execute again.
    pub(super) fn check_final_database(&self, machine: &Machine) {
        let faults = self.context.faults_of(machine.at);
        let is_slow = faults.is_disk_hung || !faults.sync_delay.is_zero();
        // A damaged state must not replace etcd's database, which is then the intact copy.
        if is_slow || faults.is_disk_full || faults.disk_size.is_some() || machine.rotten.get() {
            return;
        }
        let applied = machine.looked.borrow().as_ref().map(|view| view.index).unwrap_or_default();
        let files = machine.device.borrow().etcds.contents();
        if let Err(violation) = takeover::check_current(&machine.name(), &files, applied) {
            self.context.record_violation(violation);
        }
    }

    /// Starts a process, if it does not run. A broken disk was replaced by one with the same
    /// content; a full one stays full.
    pub(super) fn start(&mut self, machine: &Machine) {
        if !machine.can_start() {
            return;
        }
        self.end_process(machine, false);
        machine.device.borrow_mut().broken = false;
        if machine.rot_due.take()
            && machine.with_random(|random| machine.device.borrow_mut().rot_somewhere(random))
        {
            machine.rotten.set(true);
            self.context.on_cue(Cue::FlippedBit, machine.at);
        }
        self.let_etcd_take_over(machine);
        self.context.listed.replace(self.member_list(machine));
        machine.should_run.set(true);
        self.boot(machine.at);
    }

    /// Checks that an etcd could start where the way back is open. Sometimes one has, as far as the member can tell.
    fn let_etcd_take_over(&self, machine: &Machine) {
        let etcds = &machine.device.borrow().etcds;
        if !etcds.has_database() {
            return;
        }
        let (name, files) = (machine.name(), etcds.contents());
        let checked = takeover::check(&name, &files);
        if let Err(violation) = checked.and_then(|()| takeover::check_tokens(&name, &files)) {
            self.context.record_violation(violation);
        }
        if machine.with_random(|random| random.happens(300)) {
            etcds.forget_import();
        }
    }

    /// Sends an operator's request to one member.
    pub(super) fn send_operator_request<F: Future<Output = ()> + 'static>(
        &mut self,
        member: usize,
        ask: impl FnOnce(Connection, Duration) -> F + 'static,
    ) {
        let net = WorldNet::of_clients(&self.context);
        let timeout = self.scenario.knobs.timeout;
        self.scheduler.spawn_client(async move {
            if let Ok(line) = Connection::open(&net, member).await {
                // The request itself logs its result.
                let _ = tokio::time::timeout(timeout, ask(line, timeout)).await;
            }
        });
    }

    fn transfer(&mut self, to: usize) -> Effect {
        let Some(from) = self.leader() else { return Effect::Missed(NO_LEADER) };
        let request = pb::MoveLeaderRequest { target_id: self.machines[to].id.get().0 };
        self.send_operator_request(from, move |line, timeout| async move {
            // Only the election tells whether it has worked.
            let _ = MaintenanceClient::with_origin(line, origin())
                .move_leader(bounded(request, timeout))
                .await;
        });
        if from == to { Effect::UNCHANGED } else { Effect::Awaits(Cue::Election) }
    }

    fn defragment(&mut self, these: &[usize]) -> Effect {
        for &at in these {
            let context = Rc::clone(&self.context);
            self.send_operator_request(at, move |line, timeout| async move {
                let mut client = MaintenanceClient::with_origin(line, origin());
                if client.defragment(bounded(pb::DefragmentRequest {}, timeout)).await.is_ok() {
                    context.on_cue(Cue::Defragmentation, at);
                }
            });
        }
        Effect::Awaits(Cue::Defragmentation)
    }

    fn disarm(&mut self) -> Effect {
        let Some(leader) = self.leader() else { return Effect::Missed(NO_LEADER) };
        let context = Rc::clone(&self.context);
        self.send_operator_request(leader, move |line, _| async move {
            if disarm(line).await.is_ok() {
                context.on_cue(Cue::Disarming, leader);
            }
        });
        Effect::Awaits(Cue::Disarming)
    }

    fn compact(&mut self) -> Effect {
        let Some(leader) = self.leader() else { return Effect::Missed(NO_LEADER) };
        let context = Rc::clone(&self.context);
        let revision = context.committed_history.borrow().last_revision();
        self.send_operator_request(leader, move |line, timeout| async move {
            // `usize::MAX` stands for the scenario itself, which is not a client.
            let operation = context.begin(usize::MAX, Call::Compact { revision });
            let response = send_call(line, &Call::Compact { revision }, timeout).await;
            if response.is_ok() {
                context.on_cue(Cue::Compaction, leader);
            }
            context.end(operation, response.unwrap_or_else(|status| refusal(&status)));
        });
        Effect::Awaits(Cue::Compaction)
    }
}
