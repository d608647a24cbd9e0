//! The walk: runs a scenario on the core level.
//!
//! ```text
//!   queue ─► WalkEvent ─► driver.rs  a member steps: inputs, outputs, disk
//!                     ├─► bus.rs     a message arrives, or does not
//!                     ├─► client.rs  requests, responses, timeouts; variety.rs: all other kinds
//!                     └─► faults.rs  the scenario's next action; roster.rs: membership
//! ```
//!
//! The fields of `Walk` are parts that keep their own state and do not know it. It does what needs several.
//!
//! First comes the phase with faults, for as long as the scenario says. Then all faults end, and in the
//! quiescent phase the cluster must recover: all requests get responses, all members become equal,
//! leases that are not renewed expire, and all watchers catch up.

mod alarms;
mod ambush;
mod archive;
mod bus;
mod client;
mod disk;
mod driver;
mod environment;
mod faults;
mod gray_link;
mod hub;
mod member;
mod members;
mod object_store;
mod oracle;
mod queue;
mod quiescence;
mod recorder;
mod repair;
mod roster;
mod serve;
mod start;
mod timeline;
mod users;
mod variety;
mod watcher;
mod ways;

use crate::judge::availability::effects::Cue;
use crate::judge::invariants::{bounds, equal};
use crate::language::Scenario;
use crate::machine::member::{id as first_id, name as member_name, number as member_index};
use crate::machine::membership::Consent;
use crate::machine::random::Random;
use crate::run::{Report, Violation};
use ambush::Ambush;
use archive::{SharedArchive, is_archived};
use bus::Bus;
use client::Clients;
use disk::Disks;
use environment::Environment;
use keel_core::storage::disk::Lane;
use keel_core::watch::StreamId;
use keel_core::{Instant, NodeId};
use members::Members;
use oracle::Oracle;
use recorder::FinishedRecordings;
use std::rc::Rc;
use std::time::Duration;
use timeline::record_states;
use watcher::Watchers;
use ways::Sampler;

pub use recorder::ProcessRecording;
pub(crate) use timeline::run_with_timeline;

/// An event of the simulation.
#[derive(Debug)]
enum WalkEvent {
    /// A member's timer fires.
    Wake { member: usize, boot: u64 },
    /// A member's driver ends its turn.
    Poll { member: usize, boot: u64 },
    /// A request of any kind is sent.
    AnyRequest,
    /// Leaders of earlier terms get a keep-alive.
    RenewAtDeposed,
    /// A member's state is taken, the first or the second of a pair.
    Sample { is_first: bool },
    /// The first operation of a disk lane is finished.
    Disk { member: usize, boot: u64, lane: Lane },
    /// A spill ends.
    Spilled { member: usize, boot: u64, copy: Box<keel_core::SpillBatch> },
    /// A message or notification reaches a member.
    Arrive { to: NodeId, what: bus::NetworkEvent },
    /// One that came while the process was suspended is delivered.
    Postponed { to: NodeId, what: bus::NetworkEvent },
    /// A client starts its next operation.
    Act { client: usize },
    /// A client's request reaches a member.
    Request { client: usize, operation: usize, member: usize },
    /// A response reaches its client.
    Answer {
        client: usize,
        operation: usize,
        outcome: crate::run::history::Outcome,
        code: tonic::Code,
    },
    /// The clients check the deadlines of their operations.
    CheckDeadlines,
    /// A member with a damaged disk takes the next step of its repair.
    Repair { member: usize },
    /// A member's archiver takes its next step.
    Archive { member: usize, boot: u64 },
    /// A watcher checks its stream.
    Watch { watcher: usize },
    /// All messages from a member are dropped from now on.
    Silence { member: usize },
    /// A newly elected leader is killed.
    Strike { member: usize },
    /// A process has used up the CPU time that its limit of this date gives it.
    Throttle { member: usize, since: Instant },
    /// A watcher has read a response.
    ResponseRead { watcher: usize, stream: StreamId, bytes: usize },
}

/// Runs a scenario.
pub(crate) fn run(scenario: &Scenario) -> Report {
    Walk::new(scenario.clone()).run()
}

/// Runs a scenario with only those actions that get consent.
pub(crate) fn run_with_consent(scenario: &Scenario, consent: Consent) -> Report {
    Walk { consent: Some(consent), ..Walk::new(scenario.clone()) }.run()
}

/// Runs a scenario, and records the inputs of each process of each member.
#[must_use]
pub fn run_recorded(scenario: &Scenario) -> (Report, Vec<ProcessRecording>) {
    let finished = FinishedRecordings::default();
    let report = Walk { finished: Some(Rc::clone(&finished)), ..Walk::new(scenario.clone()) }.run();
    (report, finished.take())
}

/// The state of the simulation.
struct Walk {
    env: Environment,
    members: Members,
    disks: Disks,
    bus: Bus,
    /// The archive of the cluster, if it has one.
    archive: SharedArchive,
    clients: Clients,
    watchers: Watchers,
    sampler: Sampler,
    ambush: Ambush,
    oracle: Oracle,
    /// The randomness of the drivers' turns, and of the requests of any kind.
    turns: Random,
    variety: Random,
    /// The finished recordings of processes, if inputs are recorded.
    finished: Option<FinishedRecordings>,
    consent: Option<Consent>,
}

impl Walk {
    fn new(scenario: Scenario) -> Walk {
        let knobs = &scenario.knobs;
        let seed = knobs.seed;
        Walk {
            members: Members::new(knobs),
            disks: Disks::new(seed),
            bus: Bus::new(knobs),
            archive: SharedArchive::new(seed),
            clients: Clients::new(knobs),
            watchers: Watchers::new(knobs),
            sampler: Sampler::new(seed),
            ambush: Ambush::default(),
            oracle: Oracle::default(),
            turns: Random::stream(seed, "turns"),
            variety: Random::stream(seed, "variety"),
            finished: None,
            consent: None,
            env: Environment::new(scenario),
        }
    }

    fn run(&mut self) -> Report {
        let violation = self.simulate().err();
        self.env.report(violation)
    }

    fn simulate(&mut self) -> Result<(), Violation> {
        self.oracle.on_bootstrap(self.env.knobs().members)?;
        for member in 0..self.env.first_members() {
            self.start_again(member)?;
        }
        self.clients.start(&mut self.env);
        for watcher in 0..self.watchers.len() {
            self.env.schedule_after(Duration::from_millis(10), WalkEvent::Watch { watcher });
        }
        if !self.env.knobs().variety.is_zero() {
            self.env.schedule_after(Duration::from_millis(10), WalkEvent::AnyRequest);
        }
        self.sampler.schedule_samples(&mut self.env);
        for (at, action) in self.env.scenario().actions.clone() {
            self.run_until(Instant(0).after(at).min(self.env.end_of_run()))?;
            if self.has_consent(&action) {
                self.run_action(&action)?;
            }
        }
        self.run_until(self.env.end_of_run())?;
        self.env.monitor().check_final_health(|at| {
            Some(self.members[at].running_process.as_ref()?.node.health())
        })?;
        self.await_last_calls()?;
        self.run_quiescent_phase()?;
        self.check_history()?;
        self.env.monitor().check()?;
        self.env.monitor().check_relay()
    }

    /// Lets the faults last while a call of the run is open, or while events wait for a suspended process.
    fn await_last_calls(&mut self) -> Result<(), Violation> {
        loop {
            let (now, end) = (self.env.now(), self.env.end_of_faults());
            let is_suspended = self.members.iter().any(|member| member.suspended_until > now);
            if now >= end || !(is_suspended || self.env.monitor().has_open_calls()) {
                return Ok(());
            }
            self.run_until(now.after(self.env.knobs().tick).min(end))?;
        }
    }

    /// Processes all events until `end`.
    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        record_states(&self.members, &mut self.env);
        while let Some(happening) = self.env.next_event(end)? {
            self.handle_event(happening)?;
            record_states(&self.members, &mut self.env);
        }
        Ok(())
    }

    fn handle_event(&mut self, happening: WalkEvent) -> Result<(), Violation> {
        match happening {
            WalkEvent::Wake { member, boot } => self.on_timer(member, boot),
            WalkEvent::Poll { member, boot } => self.end_turn(member, boot),
            WalkEvent::Sample { is_first } => self.take_sample(is_first),
            WalkEvent::RenewAtDeposed => {
                self.clients.renew_at_deposed_leaders(&self.members, &mut self.env);
                Ok(())
            }
            WalkEvent::AnyRequest => self.send_any_request(),
            WalkEvent::Disk { member, boot, lane } => {
                let goes_on =
                    self.disks.disk_done(member, boot, lane, &mut self.members, &mut self.env);
                if goes_on { self.step_member(member, None) } else { Ok(()) }
            }
            WalkEvent::Spilled { member, boot, copy } => self.end_spill(member, boot, copy),
            WalkEvent::Arrive { to, what } => self.on_arrival(to, what),
            WalkEvent::Postponed { to, what } => self.deliver_or_postpone(to, what),
            WalkEvent::Act { client } => {
                self.clients.start_operation(client, &self.members, &mut self.env);
                Ok(())
            }
            WalkEvent::Request { client, operation, member } => {
                self.env.film_request(operation, member);
                self.request(client, operation, member)
            }
            WalkEvent::Answer { client, operation, outcome, code } => {
                self.clients.on_client_response(client, operation, outcome, code, &mut self.env);
                Ok(())
            }
            WalkEvent::CheckDeadlines => {
                self.clients.check_deadlines(&mut self.env);
                Ok(())
            }
            WalkEvent::Throttle { member, since } => {
                self.throttle(member, since);
                Ok(())
            }
            WalkEvent::Repair { member } => self.repair(member),
            WalkEvent::Archive { member, boot } => self.step_archiver(member, boot),
            WalkEvent::Watch { watcher } => self.check_stream(watcher),
            WalkEvent::Silence { member } => {
                if !self.env.is_quiet() {
                    self.bus.silence(member, &self.members, &mut self.env);
                }
                Ok(())
            }
            WalkEvent::Strike { member } => {
                if !self.env.is_quiet() {
                    self.env.log_event(&format!("{} is struck", member_name(member)));
                    self.env.on_cue(Cue::LeaderKilled, member);
                    self.end_process(member, false);
                }
                Ok(())
            }
            WalkEvent::ResponseRead { watcher, stream, bytes } => {
                self.on_response_read(watcher, stream, bytes)
            }
        }
    }

    /// Checks the invariants that need the whole history.
    fn check_history(&mut self) -> Result<(), Violation> {
        let (history, committed) = (self.clients.history(), self.oracle.committed_history());
        self.oracle.check_operations(history, &mut self.env)?;
        self.watchers.check(committed, history)?;
        equal::check(committed, &self.members.stores())?;
        self.check_log_lengths()?;
        if is_archived(&self.env) {
            let committed = self.members.newest_status(|it| it.commit);
            let restored = self.oracle.check_archive(&self.archive, committed)?;
            self.env.log_event(&format!("{restored} checkpoints of the archive were restored"));
        }
        let line = format!(
            "{} operations, {} of them answered, revision {}",
            self.clients.history().0.len(),
            self.clients.history().successes(),
            self.oracle.committed_history().last_revision()
        );
        self.env.log_event(&line);
        Ok(())
    }

    fn check_log_lengths(&self) -> Result<(), Violation> {
        for at in self.members.final_members() {
            let life =
                self.members[at].running_process.as_ref().expect("all members run at the end");
            bounds::check_log(&member_name(at), life.node.log_entries(), self.env.knobs())?;
        }
        Ok(())
    }
}
