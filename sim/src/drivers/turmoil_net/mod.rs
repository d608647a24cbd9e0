//! Scenarios of crashes and partitions on turmoil's own network, as a check of the world's model of TCP against one
//! that others wrote.
//!
//! The clients' histories and the recovery are checked. Availability is not: turmoil never resends a lost packet, so
//! a connection stays dead after a partition until a timeout ends it. turmoil has one way to end a host, so `kill` and
//! `power-off` both close its connections and lose what it has not synced.

mod access;

use crate::clients::black_box::{BlackBoxLoad, FinalStore, LoadAccess, POLL_INTERVAL};
use crate::clients::grpc::Testbed;
use crate::language::{Action, Knobs, Platform, Scenario, Target};
use crate::machine::faults::{Faults, ResolvedAction};
use crate::machine::member::{self, name};
use crate::run::{Coverage, Report, Timeline, Trace, Violation};
use access::TurmoilAccess;
use keel_core::Instant;
use keel_core::storage::planner::FileOptions;
use keel_host::BoxedTask;
use keel_server::config::Config;
use keel_turmoil::Cluster;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The host of the load.
const CLIENTS: &str = "clients";
/// turmoil's step, and its shortest latency.
const STEP: Duration = Duration::from_millis(1);
/// The packets in flight on one connection, and the backlog of a port, at which all clients may connect at once.
const TCP_CAPACITY: usize = 4096;

/// Whether turmoil has all that a scenario of whole servers needs.
#[must_use]
pub fn supports(scenario: &Scenario) -> bool {
    let restricted = scenario.clone().restricted_to(Platform::Turmoil);
    Scenario { objectives: scenario.objectives.clone(), ..restricted } == *scenario
}

/// Runs a scenario that turmoil [`supports`].
///
/// # Errors
///
/// The violated invariant.
pub fn run(scenario: &Scenario) -> Result<(), Violation> {
    assert!(supports(scenario), "turmoil lacks a knob or an action of this scenario");
    TurmoilRun::new(scenario).play(scenario)
}

/// Runs a scenario, and tells what has happened. The figures are worse than those of any real network, so they only
/// show whether a line has had its effect.
#[must_use]
pub fn run_with_timeline(scenario: &Scenario) -> (Report, Timeline) {
    let mut run = TurmoilRun::new(scenario);
    let violation = run.play(scenario).err();
    let mut timeline = run.timeline;
    timeline.add_logs_of(&run.cluster);
    timeline.log_lines.iter().for_each(|(.., line)| run.trace.log_line(line));
    timeline.operations.append(&mut run.access.history.take().0);
    run.access.monitor.borrow().add_to(&mut timeline, run.access.now());
    let report = Report {
        violation,
        availability: run.access.monitor.borrow().availability(run.access.now()),
        event_log: Vec::new(),
        trace: run.trace.0,
        simulated_time: run.sim.elapsed(),
        events: timeline.log_lines.len() as u64,
        reached_points: Coverage::default(),
    };
    (report, timeline)
}

struct TurmoilRun {
    sim: turmoil::Sim<'static>,
    cluster: Cluster,
    access: Rc<TurmoilAccess>,
    /// The last member that has led.
    last_leader: Option<usize>,
    /// A digest of the clients' history.
    trace: Trace,
    timeline: Timeline,
}

impl TurmoilRun {
    fn new(scenario: &Scenario) -> TurmoilRun {
        let knobs = &scenario.knobs;
        let mut sim = turmoil::Builder::new()
            .rng_seed(knobs.network_seed())
            .simulation_duration(Duration::MAX)
            .tcp_capacity(TCP_CAPACITY)
            .min_message_latency(STEP)
            // turmoil's mean is a fifth of this range.
            .max_message_latency(STEP + knobs.delay * 5)
            .build();
        let cluster = Cluster::builder((0..knobs.machines()).map(name))
            .seed(knobs.seed)
            .sync_time(knobs.sync)
            .configure(|at, config| with_knobs(config, at, knobs))
            .without_foreign_hosts()
            .add_to(&mut sim);
        let access = Rc::new(TurmoilAccess::new(scenario));
        let (trace, timeline) = (Trace::default(), Timeline::default());
        TurmoilRun { sim, cluster, access, last_leader: None, trace, timeline }
    }

    fn play(&mut self, scenario: &Scenario) -> Result<(), Violation> {
        let (load, knobs) = (self.start_load(), &scenario.knobs);
        for (time, action) in &scenario.actions {
            self.run_until(*time.min(&knobs.run))?;
            self.perform(action);
        }
        self.run_until(knobs.run)?;
        while self.access.monitor.borrow().has_open_calls() {
            self.run_until(self.sim.elapsed() + STEP)?;
        }
        self.end_faults();
        let stores = self.recover(Rc::clone(&load));
        let history = self.access.history.take();
        history.0.iter().for_each(|operation| self.trace.text(&format!("{operation:?}")));
        self.timeline.operations.clone_from(&history.0);
        load.check(history, stores, !knobs.retention.is_zero())
    }

    fn start_load(&mut self) -> Rc<BlackBoxLoad> {
        let [clients, sessions, watchers] = [&self.access; 3].map(Rc::clone);
        let (load, tasks) = BlackBoxLoad::new(&LoadAccess { clients, sessions, watchers });
        self.sim.client(CLIENTS, run_tasks(tasks));
        self.sim.client("witness", run_tasks(load.witnesses(&self.access)));
        Rc::new(load)
    }

    fn run_until(&mut self, time: Duration) -> Result<(), Violation> {
        while self.sim.elapsed() < time {
            self.sim.step().map_err(|error| Violation::new("assertion", error.to_string()))?;
            self.access.now.set(Instant(0).after(self.sim.elapsed()));
            self.access.violation.get().cloned().map_or(Ok(()), Err)?;
            if let Some(leader) = self.leader().filter(|it| self.last_leader != Some(*it)) {
                self.last_leader = Some(leader);
                self.access.monitor.borrow_mut().on_election(self.access.now(), leader);
            }
        }
        Ok(())
    }

    fn leader(&self) -> Option<usize> {
        let leader = self.cluster.leader()?;
        (0..self.access.knobs.machines()).find(|at| name(*at) == leader)
    }

    fn perform(&mut self, action: &Action) {
        let (access, members, leader) = (&self.access, self.access.knobs.machines(), self.leader());
        let resolve = |target: Target| target.resolve(members, leader, |at| access.runs(at));
        let resolved = ResolvedAction::new(action, resolve);
        // The record of faults is all that an action changes here.
        let effect = access.monitor.borrow_mut().on_action(access.now(), &resolved);
        access.monitor.borrow_mut().on_effect(access.now(), &resolved, effect);
        self.timeline.actions.push((access.now(), resolved));
        self.apply_faults();
    }

    fn end_faults(&mut self) {
        self.access.is_quiescent.set(true);
        self.access.monitor.borrow_mut().end_faults();
        self.apply_faults();
    }

    /// Makes turmoil's hosts and links what the record of the faults says.
    fn apply_faults(&mut self) {
        let faults = self.access.monitor.borrow().faults().clone();
        for at in 0..self.access.knobs.machines() {
            let member = faults.member(at);
            if member.may_be_down {
                self.sim.crash(name(at));
            } else if !self.sim.is_host_running(name(at)) {
                self.sim.bounce(name(at));
            }
            match member.blocks_clients || member.is_isolated {
                true => self.sim.partition(CLIENTS, name(at)),
                false => self.sim.repair(CLIENTS, name(at)),
            }
            (0..at).for_each(|other| self.apply_link_faults(&faults, at, other));
        }
    }

    fn apply_link_faults(&self, faults: &Faults, one: usize, other: usize) {
        match faults.link(one, other).is_held {
            true => self.sim.hold(name(one), name(other)),
            false => self.sim.release(name(one), name(other)),
        }
        let is_isolated = faults.member(one).is_isolated || faults.member(other).is_isolated;
        for (from, to) in [(one, other), (other, one)] {
            if is_isolated || faults.link(from, to).is_cut {
                self.sim.partition_oneway(name(from), name(to));
            }
        }
    }

    fn recover(&mut self, load: Rc<BlackBoxLoad>) -> Result<Vec<FinalStore>, Violation> {
        let (access, (reply, mut result)) = (Rc::clone(&self.access), oneshot::channel());
        let deadline = access.now().after(BlackBoxLoad::recovery_time(&access.knobs));
        self.sim.client("operator", async move {
            loop {
                let stores = load.recovered_stores(&access, &access.endpoints(), |_| true).await;
                if stores.is_ok() || access.now() > deadline {
                    return reply.send(stores).map_err(|_| "the run has ended".into());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        loop {
            self.run_until(self.sim.elapsed() + STEP)?;
            if let Ok(stores) = result.try_recv() {
                return stores.map_err(|why| Violation::new("liveness", why));
            }
        }
    }
}

fn with_knobs(mut config: Config, at: usize, knobs: &Knobs) -> Config {
    let keel_core::Config { id, cluster_id, .. } = config.node;
    config.node = keel_core::Config { id, cluster_id, ..member::config(at, knobs) };
    config.compaction_pace = member::compaction_pace(knobs);
    let FileOptions { cluster, node, .. } = config.files;
    config.files = FileOptions { cluster, node, ..member::file_options(knobs) };
    config.limits = member::limits_of_start(at, 0, knobs);
    config.leader_priority = knobs.leader_priority(at);
    config
}

/// The software of a host. A panic of a task fails the run.
async fn run_tasks(tasks: Vec<BoxedTask>) -> turmoil::Result {
    let mut running = tokio::task::JoinSet::new();
    for task in tasks {
        running.spawn_local(task);
    }
    running.join_all().await;
    // The connections of clients that have finished must still close.
    std::future::pending().await
}
