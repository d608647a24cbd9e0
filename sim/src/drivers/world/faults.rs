//! Carries out the plan's actions.

use super::World;
use super::machine::Machine;
use super::net::WorldNet;
use crate::clients::grpc::{Connection, bounded, refusal, send_call};
use crate::judge::invariants::takeover;
use crate::language::{Action, Target};
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::member::name;
use crate::machine::membership::{MembershipChange, MembershipState};
use crate::run::history::Call;
use http::Uri;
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
    pub(super) fn run_action(&mut self, action: &Action) {
        let resolved = self.record_action(action);
        match action.clone() {
            // These take effect through the monitor's record of faults.
            Action::CutOneWay(..)
            | Action::Hold(..)
            | Action::Reconnect(..)
            | Action::Release
            | Action::Heal
            | Action::BlockClients(_)
            | Action::LosePackets(..)
            | Action::LoseLargePackets(..)
            | Action::LimitBandwidth(..)
            | Action::Delay(..)
            | Action::ThrottleCpu(..)
            | Action::UnthrottleCpu(_)
            | Action::SlowDisk(..)
            | Action::HangDisk(_)
            | Action::FixDisk(_)
            | Action::LimitDisk(..)
            | Action::FillDisk(_)
            | Action::FreeDisk(_) => {}
            Action::Cut(..) => self.reject_sometimes(&resolved),
            Action::IsolateForever(_) if self.lacks_a_log() => {}
            Action::IsolateForever(_) => {
                self.context.network.borrow_mut().links_mut().isolated.extend(resolved.these)
            }
            Action::SlowLinks(_, factor) => {
                let factor = u32::try_from(factor).unwrap_or(u32::MAX);
                let slowdowns = resolved.these.into_iter().map(|host| (host, factor));
                self.context.network.borrow_mut().links_mut().slowdowns.extend(slowdowns);
            }
            Action::Kill(these) => {
                self.each(these, |world, machine| world.end_process(machine, false))
            }
            Action::PowerOff(these) => {
                self.each(these, |world, machine| world.end_process(machine, true))
            }
            Action::Stop(these) => self.each(these, World::stop),
            Action::WipeDisk(these) => self.each(these, World::forget),
            Action::Start(these) => self.each(these, World::start),
            Action::FailDisk(these) => {
                self.each(these, |_, machine| machine.device.borrow_mut().broken = true)
            }
            Action::IgnoreSyncs(these) => {
                self.each(these, |_, machine| machine.device.borrow_mut().ignores_syncs = true)
            }
            Action::PowerOffAt(these, nth) => self.each(these, |_, machine| {
                machine.power_loss_in.set(Some(nth));
                machine.device.borrow().etcds.lose_power_in(nth);
            }),
            Action::Corrupt(these) => self.each(these, World::rot),
            Action::CopyDisk(these) => self.each(these, |_, machine| {
                let copy = machine.device.borrow().clone();
                machine.saved_device.replace(Some(copy));
            }),
            Action::RevertDisk(these) => self.each(these, |world, machine| {
                world.end_process(machine, false);
                let copy = machine.saved_device.borrow().clone().unwrap_or_default();
                machine.device.replace(copy);
            }),
            Action::MoveLeader(this) => self.transfer(this),
            Action::Compact => self.compact(),
            Action::Playbook => self.run_playbook(),
            Action::Defragment(these) => self.defragment(these),
            Action::Pause(these, long) => {
                let until = self.context.now.get().after(long);
                self.each(these, |_, machine| machine.suspended_until.set(until));
            }
            Action::IsolateNextLeader(soon) => self.doom = Some(soon),
            Action::KillNextLeader(soon) => self.strike = Some(soon),
            Action::Set(..) | Action::Permit(_) => {
                unreachable!("the world has neither this weather nor users")
            }
            Action::Resize(_)
            | Action::Recover
            | Action::ChangeAddress(_)
            | Action::BreakDns(_)
            | Action::RevertDiskAtRest(_)
            | Action::RollBack
            | Action::SaveSnapshot
            | Action::RestoreSnapshot
            | Action::StartNeighbour
            | Action::StartRestoredCopy
            | Action::StartClone(_)
            | Action::StartStaleClone(_)
            | Action::StartTwin(_)
            | Action::CloneDisk(..)
            | Action::NameHost(..)
            | Action::SwapAddresses(..)
            | Action::Firewall(..)
            | Action::SetPeers(..)
            | Action::MakeNeighbour(_)
            | Action::MakeUnnamedNeighbour(_)
            | Action::FollowAdvice
            | Action::StartWebServer
            | Action::StartNewHost
            | Action::StartSecondCluster
            | Action::MoveToNeighbour
            | Action::RevertMove
            | Action::Rename(_)
            | Action::UpdateMember(_)
            | Action::ToggleAutopilot(_)
            | Action::ReuseAddress(_)
            | Action::RedirectDns(..) => unreachable!("only the level autopilot has this"),
            Action::FreezeDisk(_) => unreachable!("only real processes have this"),
            Action::CorruptNow(these) => self.each(these, |_, machine| {
                machine.is_corrupted_by_force.set(true);
                machine.with_random(|random| machine.device.borrow_mut().rot_somewhere(random));
            }),
            Action::CorruptStateFiles(these) => self
                .each(these, |world, machine| machine.corrupt_state_files(world.context.now.get())),
            Action::CorruptChunk(these) => {
                self.each(these, |_, machine| machine.corrupts_next_chunk.set(true))
            }
            Action::ClockSpeed(these, rate) => self.each(these, |_, machine| machine.drift(rate)),
            Action::SetDateBack(these, long) => {
                self.each(these, |_, machine| machine.turn_date(|date| date.saturating_sub(long)));
            }
            Action::SetDateAhead(these, long) => {
                self.each(these, |_, machine| machine.turn_date(|date| date + long));
            }
            Action::TearWrite(these) => {
                self.each(these, |_, machine| {
                    machine.device.borrow_mut().truncates_next_write = true
                });
            }
            Action::Add(this) => self.reconfigure(this, MembershipChange::Add),
            Action::AddLearner(this) => self.reconfigure(this, MembershipChange::AddLearner),
            Action::Promote(this) => self.reconfigure(this, MembershipChange::Promote),
            Action::Remove(this) => self.reconfigure(this, MembershipChange::Remove),
        }
    }

    /// Adds an action to the log of events and to the record of faults.
    pub(super) fn record_action(&self, action: &Action) -> ResolvedAction {
        let resolved = self.record_fault(action);
        self.context.log_event(&format!("-- {resolved}"));
        let executed = (self.context.now.get(), resolved.clone());
        self.context.recorded_timeline.borrow_mut().actions.push(executed);
        resolved
    }

    /// Adds an action to the record of faults.
    pub(super) fn record_fault(&self, action: &Action) -> ResolvedAction {
        let resolved = ResolvedAction::new(action, |target| self.resolve_target(target));
        self.context.monitor.borrow_mut().on_action(self.context.now.get(), &resolved);
        self.apply_faults();
        resolved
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
    pub(super) fn resolve_target(&self, target: Target) -> Vec<usize> {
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

    fn each(&mut self, target: Target, act: impl Fn(&mut World, &Machine)) {
        for at in self.resolve_target(target) {
            let machine = Rc::clone(&self.machines[at]);
            act(self, &machine);
        }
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
                }
                LeaderFault::Death => {
                    self.context.log_event(&format!("{} is struck", name(at)));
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
        stop.trigger();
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
        if machine.is_stopping.get() {
            self.end_process(machine, false);
        }
        if machine.should_run.get() || machine.membership.get() != MembershipState::In {
            return;
        }
        machine.device.borrow_mut().broken = false;
        if machine.rot_due.take() {
            let rotten =
                machine.with_random(|random| machine.device.borrow_mut().rot_somewhere(random));
            machine.rotten.set(machine.rotten.get() || rotten);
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
        if let Err(violation) = takeover::check(&machine.name(), &etcds.contents()) {
            self.context.record_violation(violation);
        }
        if machine.with_random(|random| random.happens(300)) {
            etcds.forget_import();
        }
    }

    /// Whether the other members can restore a member's state. That needs all of them, so no
    /// cluster survives two lost disks at once.
    fn can_be_restored(&self, machine: &Machine) -> bool {
        let well = |other: &Rc<Machine>| {
            let reached = self.context.network.borrow().links().can_reach(machine.at, other.at);
            // A member that knows fewer than three voters cannot commit without this one.
            let knows = other.handle.borrow().is_some() && other.known_voters.get() > 2;
            reached && !other.rot_due.get() && knows
        };
        let mut others =
            self.machines.iter().filter(|other| other.at != machine.at && self.belongs(other));
        others.all(well) && self.left_without(machine) >= 2
    }

    /// Flips a bit on a disk. The member finds it at its next start.
    fn rot(&mut self, machine: &Machine) {
        machine.rot_due.set(self.can_be_restored(machine));
    }

    /// Empties a disk, if it is the only one that is lost. The members may start in any order after
    /// that. One that knows fewer than three voters could not commit without this one.
    fn forget(&mut self, machine: &Machine) {
        let mut members = self.machines.iter().filter(|other| self.belongs(other));
        let is_spare = members.all(|member| member.known_voters.get() > 2)
            && self.belongs(machine)
            && self.left_without(machine) >= 2;
        if is_spare && !self.is_damaged() {
            self.end_process(machine, false);
            machine.device.replace(Device::default());
            machine.lost.set(true);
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

    fn transfer(&mut self, to: Target) {
        let Some(to) = self.resolve_target(to).first().map(|at| self.machines[*at].id.get()) else {
            return;
        };
        let Some(from) = self.leader() else { return };
        self.send_operator_request(from, move |line, timeout| async move {
            let mut client = MaintenanceClient::with_origin(line, Uri::from_static("http://keel"));
            let request = pb::MoveLeaderRequest { target_id: to.0 };
            // It may fail: then nothing changes.
            let _ = client.move_leader(bounded(request, timeout)).await;
        });
    }

    fn defragment(&mut self, these: Target) {
        for at in self.resolve_target(these) {
            self.send_operator_request(at, |line, timeout| async move {
                let origin = Uri::from_static("http://keel");
                let mut client = MaintenanceClient::with_origin(line, origin);
                // It may fail: then the space is freed later.
                let _ = client.defragment(bounded(pb::DefragmentRequest {}, timeout)).await;
            });
        }
    }

    fn compact(&mut self) {
        let Some(leader) = self.leader() else { return };
        let context = Rc::clone(&self.context);
        let revision = context.committed_history.borrow().last_revision();
        self.send_operator_request(leader, move |line, timeout| async move {
            // `usize::MAX` stands for the plan itself, which is not a client.
            let operation = context.begin(usize::MAX, Call::Compact { revision });
            let response = send_call(line, &Call::Compact { revision }, timeout).await;
            context.end(operation, response.unwrap_or_else(|status| refusal(&status)));
        });
    }
}
