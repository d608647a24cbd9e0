//! The level `autopilot`: the world's servers are only told each other's URLs.
//!
//! ```text
//!   plan ─► faults ──────────────► machines ◄─ writers, one for each
//!       ├─► rollout, operator ──┘     │              │ acknowledgements
//!       │                             ▼              ▼
//!       └─► neighbour ──────────► observer ───► invariants::autopilot
//! ```
//!
//! After the plan all faults end, and an operator does what the status pages ask for, but only where data was lost
//! or moved. Then the cluster must come to rest at the declared size.

mod archive;
mod moves;
mod neighbour;
mod observer;
mod operator;
mod rollout;
pub(super) mod writer;

use super::addresses::Addresses;
use super::machine::Machine;
use super::net::WorldNet;
use super::{World, size};
use crate::judge::availability::effects::{Cue, Effect, NO_COPY};
use crate::judge::invariants::autopilot::Ledger;
use crate::language::Action;
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::member::name;
use crate::machine::random::Random;
use crate::run::Violation;
use archive::Archive;
use keel_core::membership::autopilot::{Deployment, Peers};
use keel_core::{Instant, View};
use keel_server::config::{AutopilotConfig, RootPassword};
use keel_wire::messages::autopilot::{DetailedPage, StatusPage};
use moves::Destination;
use neighbour::{Neighbour, NeighbourKind};
use rollout::Rollout;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How long the cluster may take to come to rest after the last fault and the last step of a rollout. It may need a
/// recovery, and then takes in one member after the other, each when the links are five seconds old. A
/// declaration may have to lapse, and clients to find a new address.
const CALM: Duration = Duration::from_secs(180);

const NO_CLUSTER: &str = "there is no cluster yet";

/// Runs the scenario of a world.
pub(super) fn simulate(world: &mut World) -> Result<(), Violation> {
    let (scenario, mut fleet) = (world.scenario.clone(), Fleet::new(world));
    for (at, action) in &scenario.actions {
        fleet.run_until(Instant(0).after(scenario.knobs.run.min(*at)))?;
        fleet.run_action(action);
    }
    fleet.run_until(Instant(0).after(scenario.knobs.run))?;
    while fleet.world.context.monitor.borrow().has_open_calls() {
        fleet.run_until(fleet.now().after(scenario.knobs.tick))?;
    }
    fleet.end_faults();
    fleet.come_to_rest()?;
    world.context.monitor.borrow().check()
}

/// The machines, and what an orchestrator knows of them.
struct Fleet<'a> {
    world: &'a mut World,
    /// By machine: the size in its flags; `None` if it is not deployed.
    declared: Vec<Option<usize>>,
    rollout: Rollout,
    archive: Archive,
    /// Whether the operator has agreed to restore it.
    has_restore_consent: bool,
    /// Whether the operator has asked for a quarantined copy, which is tried once.
    has_tried_quarantine: bool,
    snapshot: Option<View>,
    neighbour: Option<Neighbour>,
    destination: Option<Destination>,
    /// When the operator has last looked for members that wait at new URLs.
    moves_checked: Instant,
    /// The machines that start without the autopilot while they hold a voter.
    without_autopilot: BTreeSet<usize>,
    /// The machine whose disk is set back when the cluster comes to rest.
    pending_revert: Option<usize>,
    ledger: Rc<RefCell<Ledger>>,
    /// Whether `heal` has come since the last action whose effect lasts until then.
    is_healed: bool,
    random: Random,
}

impl Fleet<'_> {
    fn new(world: &mut World) -> Fleet<'_> {
        let (machines, first) = (world.machines.len(), size(world.scenario.knobs.members));
        let ledger = Rc::new(RefCell::new(Ledger::new(machines, first)));
        world.context.serving.replace((0..first).collect());
        for at in 0..machines {
            let net = WorldNet::of_clients(&world.context);
            world.scheduler.spawn_client(writer::write(net, at, Rc::clone(&ledger)));
        }
        Fleet {
            declared: (0..machines).map(|at| (at < first).then_some(first)).collect(),
            rollout: Rollout::finished(first),
            archive: Archive::default(),
            has_restore_consent: false,
            has_tried_quarantine: false,
            snapshot: None,
            neighbour: None,
            destination: None,
            moves_checked: Instant(0),
            without_autopilot: BTreeSet::new(),
            pending_revert: None,
            ledger,
            is_healed: true,
            random: Random::stream(world.scenario.knobs.seed, "fleet"),
            world,
        }
    }

    fn now(&self) -> Instant {
        self.world.context.now.get()
    }

    fn election(&self) -> Duration {
        self.world.scenario.knobs.tick * 10
    }

    fn log(&self, line: &str) {
        self.world.context.log_event(line);
    }

    fn machine(&self, at: usize) -> Rc<Machine> {
        Rc::clone(&self.world.machines[at])
    }

    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        while self.now() < end {
            self.world.run_hosts(end)?;
            self.observe()?;
            self.roll();
            self.vouch_for_moves();
        }
        Ok(())
    }

    fn run_action(&mut self, action: &Action) {
        let was_healed = self.is_healed;
        self.note_fault(action);
        let (resolved, recorded) = self.world.record_action(action);
        // That record lacks names and addresses.
        let recorded = if *action == Action::Heal && !was_healed { Effect::Done } else { recorded };
        let effect = if resolved.misses() { recorded } else { self.carry_out(&resolved, recorded) };
        self.world.record_effect(&resolved, effect);
    }

    fn carry_out(&mut self, resolved: &ResolvedAction, recorded: Effect) -> Effect {
        use NeighbourKind::{
            CloneOf, Cluster, NewHost, RestoredCopy, SecondCluster, StaleCloneOf, TwinOf, WebServer,
        };
        let (these, that) = (&resolved.these, resolved.those.first().copied());
        let copied = self.world.with_saved_disk(these);
        let each = |fleet: &mut Self, these: &[usize], act: &dyn Fn(&mut Self, usize)| {
            these.iter().for_each(|at| act(fleet, *at));
            Effect::done_or(!these.is_empty(), NO_COPY)
        };
        match resolved.action {
            Action::Start(_) => {
                let can_start =
                    |at: &usize| self.declared[*at].is_some() && self.machine(*at).can_start();
                let effect = Effect::of_change(these.iter().any(can_start));
                these.iter().for_each(|at| self.start(*at));
                effect
            }
            Action::WipeDisk(_) => each(self, these, &Fleet::wipe),
            Action::RevertDisk(_) => each(self, &copied, &Fleet::revert),
            Action::RevertDiskAtRest(_) if copied.is_empty() => Effect::Missed(NO_COPY),
            Action::RevertDiskAtRest(_) => {
                self.pending_revert = copied.last().copied();
                Effect::Awaits(Cue::Revert)
            }
            Action::ChangeAddress(_) => each(self, these, &Fleet::relocate),
            Action::ReuseAddress(_) => each(self, these, &Fleet::reuse_address),
            Action::BreakDns(_) | Action::RedirectDns(..) => {
                each(self, these, &|it, at| it.misname(at, that))
            }
            Action::Resize(count) => {
                self.begin_rollout(size(count));
                Effect::Done
            }
            Action::RollBack => self.roll_back(),
            Action::Recover => self.recover(),
            Action::SaveSnapshot => self.save_snapshot(),
            Action::RestoreSnapshot => self.restore_snapshot(),
            Action::StartNeighbour => self.deploy_neighbour(Cluster),
            Action::StartRestoredCopy if self.ledger.borrow().newest().is_none() => {
                Effect::Missed(NO_CLUSTER)
            }
            Action::StartRestoredCopy => self.deploy_neighbour(RestoredCopy),
            Action::StartWebServer => self.deploy_neighbour(WebServer),
            Action::StartNewHost => self.deploy_neighbour(NewHost),
            Action::StartSecondCluster => self.deploy_neighbour(SecondCluster),
            Action::StartClone(_) => self.deploy_neighbour(CloneOf(these[0])),
            Action::StartStaleClone(_) if copied.is_empty() => Effect::Missed(NO_COPY),
            Action::StartStaleClone(_) => self.deploy_neighbour(StaleCloneOf(copied[0])),
            Action::StartTwin(_) => self.deploy_neighbour(TwinOf(these[0])),
            Action::MoveToNeighbour => self.move_to_neighbour(),
            Action::RevertMove => self.revert_move(),
            Action::Rename(_) => each(self, these, &Fleet::rename),
            Action::UpdateMember(_) => {
                these.iter().for_each(|at| self.update_member(*at));
                Effect::Awaits(Cue::Update)
            }
            Action::ToggleAutopilot(_) => each(self, these, &Fleet::toggle_autopilot),
            Action::Heal => {
                self.heal();
                recorded
            }
            _ => self.world.carry_out(resolved, recorded),
        }
    }

    fn note_fault(&mut self, action: &Action) {
        use Action as A;
        match action {
            A::Start(_) | A::Resize(_) | A::Heal | A::FixDisk(_) | A::UnthrottleCpu(_) => return,
            // These must not affect the cluster.
            A::CopyDisk(_)
            | A::SaveSnapshot
            | A::StartNeighbour
            | A::StartRestoredCopy
            | A::StartClone(_)
            | A::StartTwin(_)
            | A::StartNewHost
            | A::StartSecondCluster
            | A::StartWebServer => return,
            // The record of faults tells when these have ended.
            A::Pause(..) | A::SlowDisk(..) | A::HangDisk(_) | A::ThrottleCpu(..) => {}
            // No cluster is at rest until these machines are back.
            A::Kill(_)
            | A::Stop(_)
            | A::PowerOff(_)
            | A::WipeDisk(_)
            | A::RevertDisk(_)
            | A::RevertDiskAtRest(_)
            | A::RestoreSnapshot
            | A::MoveToNeighbour
            | A::RevertMove
            | A::Rename(_)
            | A::ToggleAutopilot(_)
            | A::RollBack => {}
            _ => self.is_healed = false,
        }
        self.ledger.borrow_mut().disturb();
    }

    /// Whether any fault is in force, apart from machines that are down.
    fn has_faults(&self) -> bool {
        let monitor = self.world.context.monitor.borrow();
        let mut members = (0..self.declared.len()).map(|at| monitor.faults().member(at));
        !self.is_healed
            || members.any(|it| {
                let has_sick_disk = it.is_disk_hung || !it.sync_delay.is_zero();
                has_sick_disk || it.throttle.is_some() || it.paused_until > self.now()
            })
    }

    /// Starts a machine that is deployed and does not run.
    fn start(&mut self, at: usize) {
        let machine = self.machine(at);
        if machine.is_stopping.get() {
            self.world.end_process(&machine, false);
        }
        let Some(count) = self.declared[at].filter(|_| !machine.should_run.get()) else { return };
        let mut config = self.autopilot_config(self.peers(count), &self.archive);
        config.may_found_alone = self.ledger.borrow().is_blank();
        // Else the operator agrees when it is needed.
        config.may_restore = self.has_restore_consent || self.random.happens(500);
        let may_restore = config.may_restore || config.restore_from.is_some();
        self.ledger.borrow_mut().on_start(at, count, may_restore);
        let is_off = self.without_autopilot.contains(&at) && self.ledger.borrow().holds_voter(at);
        machine.autopilot.replace((!is_off).then_some(config));
        self.world.start(&machine);
    }

    fn restart(&mut self, at: usize) {
        self.world.end_process(&self.machine(at), false);
        self.start(at);
    }

    fn autopilot_config(&self, peers: Peers, archive: &Archive) -> AutopilotConfig {
        let (knobs, mut config) = (&self.world.scenario.knobs, AutopilotConfig::new(peers));
        if knobs.named > 0 {
            config.deployment = Deployment::named("production");
        }
        if knobs.auth > 0 {
            let password = RootPassword::new(writer::ROOT_PASSWORD.into());
            config.root_password = Some(password.expect("it is a valid password"));
        }
        archive.configure(&mut config);
        config
    }

    /// Kills a process, and gives its machine an empty volume.
    fn wipe(&mut self, at: usize) {
        let machine = self.machine(at);
        self.world.end_process(&machine, false);
        let lost = machine.device.replace(Device::default()).recover();
        if let Some(last) = lost.as_ref().and_then(|it| it.entries.last()) {
            self.ledger.borrow_mut().on_lost_log(at, last.index);
        }
        machine.unsettled.set(false);
        self.ledger.borrow_mut().on_wipe(at);
    }

    /// Kills a process, and sets its volume back to the saved copy.
    fn revert(&mut self, at: usize) {
        self.wipe(at);
        let machine = self.machine(at);
        machine.device.replace(machine.saved_device.borrow().clone().unwrap_or_default());
        machine.on_process_end(false);
        let owner = machine.device.borrow_mut().recover().and_then(|it| it.owner);
        self.ledger.borrow_mut().on_revert(at, owner);
    }

    fn relocate(&mut self, at: usize) {
        self.world.end_process(&self.machine(at), true);
        self.world.context.network.borrow_mut().relocate(at);
        self.world.context.addresses.borrow_mut().relocate(at, self.random.happens(500));
    }

    fn misname(&mut self, at: usize, that: Option<usize>) {
        let mut addresses = self.world.context.addresses.borrow_mut();
        let address = that.map_or(Addresses::NOWHERE, |that| addresses.of(that));
        addresses.misname(at, address);
    }

    fn heal(&mut self) {
        self.stop_neighbour_if(|kind| matches!(kind, NeighbourKind::StaleCloneOf(_)));
        self.world.context.addresses.borrow_mut().refresh_names();
        for machine in &self.world.machines {
            machine.power_loss_in.set(None);
            machine.device.borrow().etcds.cancel_power_loss();
        }
        self.is_healed = true;
    }

    fn end_faults(&mut self) {
        self.world.end_faults();
        self.heal();
        self.revert_move();
        std::mem::take(&mut self.without_autopilot).into_iter().for_each(|at| self.restart(at));
        (0..self.declared.len()).for_each(|at| self.start(at));
    }

    /// The status page of a machine that runs.
    fn page(&self, at: usize) -> Option<StatusPage> {
        self.details(at).map(|it| it.page)
    }

    fn details(&self, at: usize) -> Option<DetailedPage> {
        let machine = &self.world.machines[at];
        let config = machine.autopilot.borrow();
        let runs = machine.should_run.get() && !machine.is_stopping.get();
        config.as_ref().filter(|_| runs).map(|config| config.status.details())
    }

    fn come_to_rest(&mut self) -> Result<(), Violation> {
        let (began, mut rounds) = (self.now(), 0_u32);
        loop {
            self.run_until(self.now().after(self.election()))?;
            let Err(missing) = self.check_rest().and_then(|()| self.check_writers(began)) else {
                return self.check_final_states();
            };
            if self.now() > began.max(self.rollout.last_step).after(CALM) {
                return Err(Violation::new("liveness", missing));
            }
            rounds += 1;
            if rounds.is_multiple_of(operator::PATIENCE) {
                self.intervene();
            }
        }
    }

    /// Whether the cluster is as declared, and all its members say so; the error says what is missing.
    fn check_rest(&self) -> Result<(), String> {
        let (ledger, count) = (self.ledger.borrow(), self.rollout.size);
        for at in 0..count {
            let page = self.page(at).ok_or_else(|| format!("{} does not run", name(at)))?;
            let StatusPage { size, voters, healthy_voters, activity, .. } = page;
            let tolerance = page.failure_tolerance == Some((count - 1) / 2);
            if [size, voters, healthy_voters] != [count; 3] || !tolerance || !activity.is_empty() {
                let state = format!("size {size}, {healthy_voters} of {voters} voters healthy");
                return Err(format!("{count} are desired, {} has {state}: {activity}", name(at)));
            }
        }
        if ledger.voters() != (0..count).collect::<Vec<_>>() || !(0..count).all(|at| self.votes(at))
        {
            return Err(format!("the pages are at rest, but the voters are {:?}", ledger.voters()));
        }
        self.rollout.is_done().then_some(()).ok_or_else(|| String::from("the rollout does not end"))
    }

    fn running_voters(&self) -> usize {
        (0..self.declared.len()).filter(|at| self.votes(*at)).count()
    }

    fn check_writers(&self, since: Instant) -> Result<(), String> {
        let ledger = self.ledger.borrow();
        let unserved = (0..self.rollout.size).find(|at| !ledger.has_served(*at, since));
        unserved.map_or(Ok(()), |at| Err(format!("{} acknowledges no write", name(at))))
    }

    /// Whether a machine runs as a voter of the newest cluster.
    fn votes(&self, at: usize) -> bool {
        self.world.machines[at].handle.borrow().is_some() && self.ledger.borrow().holds_voter(at)
    }
}
