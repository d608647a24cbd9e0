//! A member's machine: the data that survives its process, and access to the running process.

use super::WORLD_EPOCH;
use super::clock::MachineClock;
use super::context::RunContext;
use super::disk::WorldDisk;
use super::leaks::{Leak, entropy};
use super::net::WorldNet;
use crate::language::{Knobs, Tuning};
use crate::machine::device::Device;
use crate::machine::member::{id, name};
use crate::machine::membership::MembershipState;
use crate::machine::random::Random;
use keel_core::membership::startup::StartStage;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::{Instant, NodeId, View};
use keel_host::logger::{Level, LogFormat};
use keel_host::{FailureKind, Logger, Stop};
use keel_machine::clock::Clock;
use keel_machine::init_daemon::InitDaemon;
use keel_runtime_tokio::internal::{World, start};
use keel_server::archive::ArchiveWriter;
use keel_server::config::AutopilotConfig;
use keel_server::{Config, Handle, InputRecorder};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A member's machine.
pub(super) struct Machine {
    /// The member's number, counted from zero.
    pub(super) at: usize,
    /// The member's id. The cluster assigns one to members that are added later, and a repair replaces it.
    pub(super) id: Cell<NodeId>,
    pub(super) membership: Cell<MembershipState>,
    /// Whether its removal was requested.
    pub(super) removal_requested: Cell<bool>,
    /// When to start a member that is late, or an added one that could not join.
    pub(super) restart_at: Cell<Option<Instant>>,
    pub(super) device: RefCell<Device>,
    /// A copy of the device from [`Action::CopyDisk`](crate::language::Action::CopyDisk).
    pub(super) saved_device: RefCell<Option<Device>>,
    /// Whether the disk was set aside and the repair is not finished.
    pub(super) unsettled: Cell<bool>,
    /// The process is suspended until then.
    pub(super) suspended_until: Cell<Instant>,
    /// The speed of its clock, in thousandths.
    rate: Cell<u64>,
    /// The date of the machine at the start of the run, including later changes.
    began: Cell<Duration>,
    /// The clock of the running process.
    process_clock: RefCell<Option<Arc<MachineClock>>>,
    /// The power fails at the n-th disk operation from now.
    pub(super) power_loss_in: Cell<Option<u64>>,
    /// Whether the power has failed and the process has not been ended yet.
    pub(super) tripped: Cell<bool>,
    /// A bit will be flipped before the next start.
    pub(super) rot_due: Cell<bool>,
    /// A bit was flipped, and any start may find it.
    pub(super) rotten: Cell<bool>,
    /// The same by [`Action::CorruptNow`](crate::language::Action::CorruptNow), for which no repair is arranged.
    pub(super) is_corrupted_by_force: Cell<bool>,
    /// A bit will be flipped in the next chunk that is stored.
    pub(super) corrupts_next_chunk: Cell<bool>,
    /// When the running process must have found a flipped bit.
    pub(super) scrub_deadline: Cell<Option<Instant>>,
    /// Whether its disk was lost and its state is not restored yet.
    pub(super) lost: Cell<bool>,
    /// The number of voters in the last state that it has applied.
    pub(super) known_voters: Cell<usize>,
    /// Whether the process should run. If not, the machine may still refuse connections.
    pub(super) should_run: Cell<bool>,
    /// The autopilot's settings for the last start, if it has them.
    pub(super) autopilot: RefCell<Option<AutopilotConfig>>,
    pub(super) archive: RefCell<Option<Arc<dyn ArchiveWriter>>>,
    /// The recorder for the next start.
    pub(super) recorder: Cell<Option<Box<dyn InputRecorder>>>,
    /// The number of starts.
    pub(super) boots: Cell<u64>,
    /// Access to the running server, once it is up.
    pub(super) handle: RefCell<Option<Handle>>,
    /// Stops that server gracefully.
    pub(super) stop: RefCell<Option<Stop>>,
    /// Whether the scenario has asked for that.
    pub(super) is_stopping: Cell<bool>,
    /// Whether the next process starts when that one has stopped.
    pub(super) is_restarting: Cell<bool>,
    /// The scenario's flags for its next start.
    pub(super) flags: RefCell<Tuning>,
    /// The result of the process, if it ended by itself.
    pub(super) ended: RefCell<Option<Result<(), String>>>,
    /// The last state that was checked.
    pub(super) looked: RefCell<Option<View>>,
    /// The ids of the peers that the running process has last logged as active.
    pub(super) active_peers: RefCell<BTreeSet<String>>,
    random: RefCell<Random>,
    /// The current disk operation of each lane.
    under_way: RefCell<[Option<DiskOp>; 2]>,
    /// Writes of commits behind the current one, oldest first.
    pub(super) overlapping_writes: RefCell<VecDeque<DiskOp>>,
    lines: RefCell<Arc<Mutex<Vec<u8>>>>,
}

impl Machine {
    pub(super) fn new(at: usize, knobs: &Knobs) -> Machine {
        let seed = knobs.seed;
        let first = (at as u64) < knobs.members;
        let mut clocks = Random::stream(seed, &format!("clock {at}"));
        // Some members of a new cluster start among the first faults.
        let mut starts = Random::stream(seed, &format!("first start {at}"));
        let is_late = first && starts.happens(knobs.flags / 3);
        let late = is_late.then(|| Instant(0).after(starts.span(knobs.tick * 10)));
        Machine {
            at,
            id: Cell::new(id(at)),
            membership: Cell::new(if first {
                MembershipState::In
            } else {
                MembershipState::NeverStarted
            }),
            removal_requested: Cell::new(false),
            restart_at: Cell::new(late),
            device: RefCell::default(),
            saved_device: RefCell::default(),
            unsettled: Cell::new(false),
            suspended_until: Cell::new(Instant(0)),
            rate: Cell::new(clocks.between(1000 - knobs.skew, 1000 + knobs.skew)),
            began: Cell::new(WORLD_EPOCH),
            process_clock: RefCell::default(),
            power_loss_in: Cell::default(),
            tripped: Cell::new(false),
            rot_due: Cell::new(false),
            rotten: Cell::new(false),
            is_corrupted_by_force: Cell::new(false),
            corrupts_next_chunk: Cell::new(false),
            scrub_deadline: Cell::default(),
            lost: Cell::new(false),
            known_voters: Cell::new(0),
            should_run: Cell::new(first && late.is_none()),
            autopilot: RefCell::default(),
            archive: RefCell::default(),
            recorder: Cell::default(),
            boots: Cell::new(0),
            handle: RefCell::default(),
            stop: RefCell::default(),
            is_stopping: Cell::new(false),
            is_restarting: Cell::new(false),
            flags: RefCell::default(),
            ended: RefCell::default(),
            looked: RefCell::default(),
            active_peers: RefCell::default(),
            random: RefCell::new(Random::stream(seed, &format!("disk {at}"))),
            under_way: RefCell::default(),
            overlapping_writes: RefCell::default(),
            lines: RefCell::default(),
        }
    }

    /// The name of the member and of its host.
    pub(super) fn name(&self) -> String {
        name(self.at)
    }

    /// Draws from the disk's randomness.
    pub(super) fn with_random<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.borrow_mut())
    }

    /// Sets the current operation of a lane.
    pub(super) fn begins(&self, lane: Lane, op: Option<DiskOp>) {
        let lane = usize::from(lane == Lane::Bulk);
        self.under_way.borrow_mut()[lane] = op;
    }

    /// Counts a disk operation. Returns whether the power fails during it.
    pub(super) fn count_disk_op(&self) -> bool {
        let left = self.power_loss_in.get().map(|left| left - 1);
        self.power_loss_in.set(left.filter(|left| *left > 0));
        self.tripped.set(self.tripped.get() || left == Some(0));
        self.tripped.get()
    }

    /// Keeps the checks from taking the member's room: a checkpoint moves the chunks of the state that they have
    /// looked at, without a new entry.
    pub(super) fn release_removed_files(&self) {
        if self.device.borrow().mappings.unlinked().next().is_none() {
            return;
        }
        if let Some((looked, handle)) =
            self.looked.borrow_mut().as_mut().zip(self.handle.borrow().as_ref())
            && handle.status().applied == looked.index
        {
            *looked = handle.latest();
        }
    }

    /// The process has ended, with or without a power failure.
    pub(super) fn on_process_end(&self, power: bool) {
        self.handle.take();
        self.stop.take();
        self.is_stopping.set(false);
        self.is_restarting.set(false);
        self.looked.take();
        self.scrub_deadline.take();
        self.active_peers.take();
        self.ended.take();
        self.tripped.set(false);
        self.power_loss_in.set(None);
        self.suspended_until.set(Instant(0));
        let under_way: Vec<DiskOp> = self.under_way.take().into_iter().flatten().collect();
        let mut device = self.device.borrow_mut();
        for write in self.overlapping_writes.take() {
            if self.with_random(|random| random.happens(750)) {
                device.write_out_of_order(&write);
            }
        }
        match power {
            true => self.with_random(|random| device.lose_power(&under_way, random)),
            false => device.lose_process(),
        }
    }

    /// The first moment from now on at which the process is neither paused nor throttled.
    pub(super) fn runs_at(&self, context: &RunContext) -> Instant {
        let resumed = self.suspended_until.get().max(context.now.get());
        context.faults_of(self.at).throttle.map_or(resumed, |throttle| throttle.runs_at(resumed))
    }

    /// Whether it is a member whose process does not run, or is stopping.
    pub(super) fn can_start(&self) -> bool {
        self.membership.get() == MembershipState::In
            && (!self.should_run.get() || self.is_stopping.get())
    }

    /// Whether the process is suspended.
    pub(super) fn is_suspended(&self, now: Instant) -> bool {
        self.suspended_until.get() > now
    }

    /// Whether this is an added member with an empty disk.
    pub(super) fn is_newcomer(&self) -> bool {
        self.id.get() != id(self.at) && !self.has_log()
    }

    /// Whether a repair is replacing its id, so that its cluster may list neither.
    pub(super) fn is_rejoining(&self) -> bool {
        StartStage::decode(self.device.borrow().note.as_deref(), false)
            .is_some_and(StartStage::is_repair)
    }

    /// Whether its disk has a log, and no repair is writing it.
    pub(super) fn has_log(&self) -> bool {
        let files = self.device.borrow().list();
        let has_own = files.iter().any(|(file, _)| matches!(file, File::Segment(_)));
        !self.unsettled.get()
            && !self.is_rejoining()
            && (has_own || self.device.borrow().etcds.has_database())
    }

    /// Changes the speed of the clock.
    pub(super) fn drift(&self, rate: u64) {
        self.rate.set(rate);
        if let Some(dial) = &*self.process_clock.borrow() {
            dial.drift(rate);
        }
    }

    /// Changes the date of the machine.
    pub(super) fn turn_date(&self, turn: impl Fn(Duration) -> Duration) {
        self.began.set(turn(self.began.get()));
        if let Some(dial) = &*self.process_clock.borrow() {
            dial.turn_date(turn);
        }
    }

    /// Creates the clock for a process that starts now.
    fn dial(&self, now: Instant) -> Arc<MachineClock> {
        let unix = self.began.get() + now.since(Instant(0));
        let dial = Arc::new(MachineClock::new(self.rate.get(), unix));
        self.process_clock.replace(Some(Arc::clone(&dial)));
        dial
    }

    /// The server's log lines since the last call.
    pub(super) fn lines(&self, context: &RunContext) -> String {
        let lines = self.lines.borrow();
        let bytes = std::mem::take(&mut *lines.lock().unwrap_or_else(PoisonError::into_inner));
        let text = String::from_utf8(bytes).expect("JSON is UTF-8");
        context.film_log(self.at, &text);
        text
    }

    /// Runs the production server in one process.
    pub(super) async fn run_server(
        self: Rc<Machine>,
        context: Rc<RunContext>,
        config: Config,
        net: WorldNet,
    ) {
        let boot = self.boots.get();
        self.boots.set(boot + 1);
        let clock = match context.leak {
            Some(Leak::Date) => Clock::machine(),
            _ => Clock::simulated(self.dial(context.now.get())),
        };
        let (logger, lines) = Logger::memory(Level::Debug, LogFormat::Json, clock.clone());
        self.lines.replace(lines);
        let chance = format!("core {} {boot}", self.at);
        let seed = match context.leak {
            Some(Leak::Chance) => entropy(),
            _ => Random::stream(context.knobs.seed, &chance).number(),
        };
        let disk = Box::new(WorldDisk::new(Rc::clone(&context), Rc::clone(&self)));
        let init = InitDaemon::none(&logger);
        let recorder = &|_, _| Ok(self.recorder.take());
        let world = World { net, disk, clock, seed, logger, recorder, init };
        let config = self.member_config(config, &context.knobs);
        let life = async {
            let running = start(config?, world).await?;
            self.handle.replace(Some(running.handle().clone()));
            self.stop.replace(Some(running.stopper()));
            running.ended().await
        };
        let ended = life.await;
        // The program replaces its process then.
        if ended.as_ref().is_err_and(|why| why.kind() == FailureKind::NeedsRepair) {
            self.restart_at.set(Some(context.now.get()));
        }
        // The simulation notices this and kills the remaining tasks, which closes all connections.
        self.ended.replace(Some(ended.map_err(|why| why.to_string())));
    }
}
