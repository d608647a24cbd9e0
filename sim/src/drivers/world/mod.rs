//! The world: runs a scenario on whole production servers, on virtual time in one thread. Only the
//! network, the disk, the clock and the seed are simulated.
//!
//! ```text
//!   scenario ─► faults ──► scheduler: hosts n1.. (runtime-tokio's start, WorldNet, WorldDisk)
//!                               one host for clients and watchers (gRPC over WorldNet)
//!                │                 │ after each step: observer.rs checks applied entries and logs
//!                ▼                 ▼
//!            Machines ◄─────── RunContext: history, trace, coverage ─► invariants ─► Report
//! ```
//!
//! The walk finds most bugs of the core, and much faster. The world covers what the walk leaves
//! out: services, connections, deadlines, links to peers, recovery, and the driver's loop.

mod addresses;
pub(crate) mod application;
mod autopilot;
mod backup;
mod capture;
mod clock;
mod commands;
mod context;
mod corruption;
mod disk;
mod faults;
mod flags;
mod holders;
mod leaks;
mod links;
mod machine;
mod net;
mod observer;
mod panics;
mod quiescence;
mod restore;
mod roster;
mod scheduler;
#[doc(hidden)]
pub mod site;
mod stalls;
mod tcp;
mod testbed;
pub(crate) mod twins;
mod watcher;

use crate::clients::grpc::{LoadClient, run_session};
use crate::clients::watch_model::WatchModel;
use crate::judge::invariants::durability::Leaders;
use crate::judge::invariants::{equal, lease, linear, search, versions, watch};
use crate::language::{Level, Scenario};
use crate::machine::membership::{Consent, MembershipState};
use crate::machine::random::Random;
use crate::machine::time_limit::TimeLimit;
use crate::run::{Report, Timeline, Violation, panic_message};
use context::RunContext;
use faults::LeaderFault;
use keel_core::{Index, Instant};
pub use leaks::Leak;
use machine::Machine;
use net::WorldNet;
use roster::MembershipTask;
use scheduler::Scheduler;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use watcher::WorldWatcher;

/// The date at the start of every run.
const WORLD_EPOCH: Duration = Duration::from_secs(1_787_238_795);
/// Stack size of a run's thread: large enough that only endless recursion overflows it.
const STACK: usize = 256 << 20;
/// For seeds that are a multiple of this, the history is also checked with the slower search.
const SAMPLE: u64 = 16;

/// Runs a scenario on a thread of its own, so that no thread-local state reaches the next run.
pub(crate) fn run(scenario: &Scenario) -> Report {
    run_filmed_if(scenario, false).0
}

/// Runs a scenario, and records its timeline.
pub(crate) fn run_with_timeline(scenario: &Scenario) -> (Report, Timeline) {
    run_filmed_if(scenario, true)
}

fn run_filmed_if(scenario: &Scenario, filmed: bool) -> (Report, Timeline) {
    match (scenario.knobs.naive, scenario.knobs.holders) {
        (0, 0) => on_a_thread(scenario, None, filmed, |_| {}),
        (0, _) => holders::run(scenario, filmed),
        _ => twins::run(scenario, filmed),
    }
}

/// Runs a scenario twice, and checks that both runs are equal, down to the transferred bytes.
#[must_use]
pub fn run_twice(scenario: &Scenario, leak: Option<Leak>) -> Report {
    let run = || on_a_thread(scenario, leak, false, |_| {}).0;
    run().compared_with(&run())
}

/// Runs a scenario with only those actions that get consent.
pub(crate) fn run_with_consent(scenario: &Scenario, consent: Consent) -> Report {
    on_a_thread(scenario, None, false, |world| world.consent = Some(consent)).0
}

fn on_a_thread(
    scenario: &Scenario,
    leak: Option<Leak>,
    filmed: bool,
    prepare: impl FnOnce(&mut World) + Send + 'static,
) -> (Report, Timeline) {
    panics::install_hook();
    let scenario = scenario.clone();
    let thread = thread::Builder::new().stack_size(STACK);
    let run = move || {
        let mut world = World::new(scenario, leak, filmed);
        prepare(&mut world);
        let lived = catch_unwind(AssertUnwindSafe(|| match world.scenario.level {
            Level::Autopilot if world.scenario.knobs.primitive > 0 => site::simulate(&mut world),
            Level::Autopilot => autopilot::simulate(&mut world),
            Level::Core | Level::World => world.simulate(),
        }));
        let broken = match lived {
            Ok(lived) => lived.err(),
            Err(panic) => {
                let violation = Violation::new("assertion", panic_message(&*panic));
                Some(world.context.take_violation().err().unwrap_or(violation))
            }
        };
        (world.report(broken), world.context.film())
    };
    let run = thread.spawn(run).expect("the system gives a thread");
    run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A number of members or clients.
fn size(count: u64) -> usize {
    usize::try_from(count).expect("clusters are small")
}

fn scheduler(context: &Rc<RunContext>, machines: Vec<Rc<Machine>>) -> Scheduler {
    let shared = Rc::clone(context);
    Scheduler::new(context, move |host| {
        machines.get(host).map_or(Instant(0), |it| it.runs_at(&shared))
    })
}

/// The state of the simulation.
struct World {
    scenario: Scenario,
    scheduler: Scheduler,
    context: Rc<RunContext>,
    machines: Vec<Rc<Machine>>,
    /// Successful operations of each client in the quiescent phase.
    successes: Vec<Rc<Cell<u64>>>,
    watchers: Vec<Rc<RefCell<WatchModel>>>,
    /// If a user's application is a client, a token that it holds until it finishes.
    application: Option<Weak<()>>,
    /// Decides which cuts refuse connections.
    cuts: Random,
    /// Membership changes that are not done yet.
    errands: Vec<MembershipTask>,
    /// The newest entry that any member has applied.
    followed: Index,
    /// If set, the next elected leader is silenced after this time.
    doom: Option<Duration>,
    /// If set, the next elected leader is killed after this time.
    strike: Option<Duration>,
    /// Scheduled faults of elected leaders: time, member and fault.
    ends: Vec<(Instant, usize, LeaderFault)>,
    leaders: Leaders,
    /// The revisions that any member has compacted to.
    compactions: BTreeSet<i64>,
    patience: TimeLimit,
    consent: Option<Consent>,
}

impl World {
    fn new(scenario: Scenario, leak: Option<Leak>, filmed: bool) -> World {
        let knobs = scenario.knobs.clone();
        let context = Rc::new(RunContext::new(&scenario, leak, filmed));
        let machines = 0..size(knobs.members + knobs.spare);
        let machines: Vec<Rc<Machine>> =
            machines.map(|at| Rc::new(Machine::new(at, &knobs))).collect();
        context.cluster.replace(Arc::new(flags::first_cluster(&knobs)));
        for machine in &machines {
            machine.flags.replace(scenario.flags.clone());
            if scenario.level == Level::Autopilot {
                // Its scenarios start the members.
                machine.should_run.set(false);
                machine.membership.set(MembershipState::In);
            }
        }
        let world = World {
            scenario,
            scheduler: scheduler(&context, machines.clone()),
            context,
            machines,
            successes: Vec::new(),
            watchers: Vec::new(),
            application: None,
            cuts: Random::stream(knobs.seed, "cuts"),
            errands: Vec::new(),
            followed: Index(0),
            doom: None,
            strike: None,
            ends: Vec::new(),
            leaders: Leaders::default(),
            compactions: BTreeSet::new(),
            patience: TimeLimit::new(),
            consent: None,
        };
        world.restore_members();
        for machine in world.machines.iter().filter(|machine| machine.should_run.get()) {
            world.boot(machine.at);
        }
        world.update_serving();
        world
    }

    /// Starts a server process.
    fn boot(&self, at: usize) {
        let (machine, context) = (Rc::clone(&self.machines[at]), Rc::clone(&self.context));
        context.network.borrow_mut().links_mut().powered_off.remove(&at);
        // Its disk may be a new one.
        self.apply_faults();
        let (config, net) = (machine.config(&context), WorldNet::new(&context, at));
        self.scheduler.spawn(at, machine.run_server(context, config, net));
    }

    /// Starts the clients, the watchers and the operator who saves snapshots.
    fn start_clients(&mut self) {
        let (context, knobs) = (&self.context, &self.scenario.knobs);
        let net = WorldNet::of_clients(context);
        // Snapshots of a large store would be a load that the scenario has not asked for.
        if knobs.holders == 0 && self.scenario.store_bytes() == 0 {
            self.scheduler.spawn_client(backup::save_snapshots(net.clone()));
        }
        for number in 0..size(knobs.clients) {
            let client = LoadClient::new(net.clone(), number);
            self.successes.push(client.successes());
            self.scheduler.spawn_client(client.run());
        }
        for number in 0..size(knobs.sessions) {
            self.scheduler.spawn_client(run_session(net.clone(), number));
        }
        let proxy = watcher::proxy(net.clone(), 0..self.machines.len());
        let initial = context.committed_history.borrow().initial_revision();
        for number in 0..size(knobs.watchers) {
            let model = Rc::new(RefCell::new(WatchModel::new(knobs.seed, number as u64, initial)));
            let watcher = WorldWatcher {
                context: Rc::clone(context),
                net: net.clone(),
                number,
                model: Rc::clone(&model),
                proxy: proxy.clone(),
            };
            self.scheduler.spawn_client(watcher.live());
            self.watchers.push(model);
        }
    }

    fn simulate(&mut self) -> Result<(), Violation> {
        self.start_clients();
        for (at, action) in self.scenario.actions.clone() {
            self.run_until(Instant(0).after(at.min(self.scenario.knobs.run)))?;
            if self.has_consent(&action) {
                self.run_action(&action);
            }
        }
        self.run_until(Instant(0).after(self.scenario.knobs.run))?;
        while self.context.monitor.borrow().has_open_calls() {
            self.step(Instant(u64::MAX))?;
        }
        self.run_quiescent_phase()?;
        if self.application.is_none() {
            self.check_history()?;
        }
        let monitor = self.context.monitor.borrow();
        monitor.check()?;
        monitor.check_relay()
    }

    /// Runs the simulation until `end`.
    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        while self.context.now.get() < end {
            self.step(end)?;
        }
        Ok(())
    }

    fn step(&mut self, limit: Instant) -> Result<(), Violation> {
        // With a step for all that is due, an idle one changes nothing, and neither does an action without consent.
        let restarts = self.machines.iter().filter_map(|machine| machine.restart_at.get());
        let errands = self.errands.iter().map(|errand| errand.due);
        let due = self.ends.iter().map(|(at, ..)| *at).chain(restarts).chain(errands);
        self.run_hosts(due.fold(limit, Instant::min))?;
        self.check_machines()?;
        self.run_leader_faults();
        self.run_membership_tasks();
        Ok(())
    }

    /// Runs the hosts for one step, and skips the idle ones before it, up to `limit`.
    fn run_hosts(&mut self, limit: Instant) -> Result<(), Violation> {
        let context = &self.context;
        // Operators act also while nothing runs.
        let limit = limit.min(context.now.get().after(context.knobs.tick));
        let stepped = self.scheduler.run_step(limit);
        self.context.take_violation()?;
        if let Some(message) = panics::take() {
            return Err(Violation::new("assertion", message));
        }
        stepped.map_err(|error| Violation::new("assertion", error.to_string()))?;
        self.machines.iter().for_each(|machine| machine.release_removed_files());
        if self.patience.is_over() {
            return Err(Violation::new("livelock", "the run exceeds its time limit"));
        }
        Ok(())
    }

    /// Checks the invariants that need the whole history.
    fn check_history(&mut self) -> Result<(), Violation> {
        let context = Rc::clone(&self.context);
        let (history, canon) = (context.history.borrow(), context.committed_history.borrow());
        for place in linear::check(&history, &canon)? {
            context.count_reached(place);
        }
        if self.scenario.knobs.seed.is_multiple_of(SAMPLE) {
            search::check(&history)?;
        }
        versions::check(canon.records())?;
        lease::check(&history, &canon, self.scenario.knobs.skew)?;
        for model in &self.watchers {
            for seen in model.borrow().all() {
                watch::check(seen, &canon, &history)?;
            }
        }
        equal::check(&canon, &self.stores())?;
        let line = format!(
            "{} operations, {} of them answered, revision {}",
            history.0.len(),
            history.successes(),
            canon.last_revision()
        );
        context.log_event(&line);
        Ok(())
    }

    /// Builds the result of a run.
    fn report(&mut self, broken: Option<Violation>) -> Report {
        let ending = match &broken {
            None => String::from("ok"),
            Some(broken) => format!("broken {broken}"),
        };
        self.context.log_event(&ending);
        let lasted = self.context.now.get().since(Instant(0));
        let (story, trace, events, places) = self.context.summary();
        Report {
            violation: broken,
            availability: self.context.monitor.borrow().availability(self.context.now.get()),
            event_log: story,
            trace,
            simulated_time: lasted,
            events,
            reached_points: places,
        }
    }
}

#[cfg(test)]
mod tests;
