//! The walk: runs a scenario on the core level.
//!
//! ```text
//!   queue ─► WalkEvent ─► member.rs  a member steps: inputs, outputs, disk
//!                     ├─► bus.rs     a message arrives, or does not
//!                     ├─► client.rs  requests, responses, timeouts; variety.rs: all other kinds
//!                     └─► faults.rs  the scenario's next action; roster.rs: membership
//! ```
//!
//! First comes the phase with faults, for as long as the scenario says. Then all faults end, and in the
//! quiescent phase the cluster must recover: all requests get responses, all members become equal,
//! leases that are not renewed expire, and all watchers catch up.

mod alarms;
mod archive;
mod bus;
mod client;
mod clock;
mod decisions;
mod disk;
mod faults;
mod member;
mod object_store;
mod queue;
mod quiescence;
mod quota_recovery;
mod recorder;
mod reference;
mod renewals;
mod repair;
mod roster;
mod serve;
mod spill;
mod start;
mod timeline;
mod users;
mod variety;
mod watcher;
mod ways;

use crate::availability::Monitor;
use crate::coverage::Coverage;
use crate::history::History;
use crate::invariants::committed::CommittedHistory;
use crate::invariants::durability::Leaders;
use crate::invariants::event_rate::Events;
use crate::invariants::logs::Logs;
use crate::invariants::once::ProposalLog;
use crate::invariants::quorum::Quorum;
use crate::invariants::reference::Reference;
use crate::invariants::{Violation, bounds, equal, lease, linear, search, versions, watch};
use crate::random::Random;
use crate::report::Report;
use crate::scenario::Scenario;
use crate::time_limit::TimeLimit;
use crate::trace::Trace;
use archive::SharedArchive;
use bus::Bus;
use client::WalkClient;
use keel_core::disk::Lane;
use keel_core::state::Checkpoint;
use keel_core::watch::StreamId;
use keel_core::{Instant, NodeId, Ticket};
use member::Member;
use queue::Queue;
use recorder::FinishedRecordings;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use watcher::WalkWatcher;

pub use crate::compat::{Verdict, walk, walk_filmed, walk_recorded};
pub(crate) use clock::Clock;
pub use recorder::ProcessRecording;
pub(crate) use roster::{MembershipChange, MembershipState};
pub(crate) use timeline::run_with_timeline;
pub use timeline::{Delivery, MemberState, MessageContent, Role, SentMessage, Timeline};

/// For seeds that are a multiple of this, the history is also checked with the slower search.
const SAMPLE: u64 = 16;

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
    Arrive { to: usize, what: bus::NetworkEvent },
    /// One that came while the process was suspended is delivered.
    Postponed { to: usize, what: bus::NetworkEvent },
    /// A client starts its next operation.
    Act { client: usize },
    /// A client's request reaches a member.
    Request { client: usize, operation: usize, member: usize },
    /// A response reaches its client.
    Answer { client: usize, operation: usize, outcome: crate::history::Outcome, code: tonic::Code },
    /// A client checks the deadline of its operation.
    CheckDeadline { client: usize },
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
    /// The scenario's next action.
    Action { number: usize },
}

/// Runs a scenario.
pub(crate) fn run(scenario: &Scenario) -> Report {
    Walk::new(scenario.clone()).run()
}

/// Runs a scenario, and records the inputs of each process of each member.
pub(crate) fn run_recorded(scenario: &Scenario) -> (Report, Vec<ProcessRecording>) {
    let finished = FinishedRecordings::default();
    let report = Walk { finished: Some(Rc::clone(&finished)), ..Walk::new(scenario.clone()) }.run();
    (report, finished.take())
}

/// The state of the simulation.
struct Walk {
    scenario: Scenario,
    now: Instant,
    queue: Queue<WalkEvent>,
    members: Vec<Member>,
    bus: Bus,
    /// The archive of the cluster, if it has one.
    archive: SharedArchive,
    clients: Vec<WalkClient>,
    watchers: Vec<WalkWatcher>,
    disks: Random,
    /// The randomness of the drivers' turns, of the requests of any kind, and of the samples.
    turns: Random,
    variety: Random,
    samples: Random,
    first_sample: Option<Arc<Checkpoint>>,
    reference: Reference,
    /// The NOSPACE alarms that members have proposed by themselves.
    own_alarms: BTreeSet<Ticket>,
    newest_token: String,
    history: History,
    monitor: Monitor,
    disarms: quota_recovery::DisarmCheck,
    committed_history: CommittedHistory,
    leaders: Leaders,
    quorum: Quorum,
    logs: Logs,
    once: ProposalLog,
    next_ticket: u64,
    next_lease: i64,
    /// The finished recordings of processes, if inputs are recorded.
    finished: Option<FinishedRecordings>,
    /// The timeline, if one is recorded.
    recorded_timeline: Option<Timeline>,
    /// Whether the quiescent phase has begun.
    quiet: bool,
    /// If set, the next elected leader is silenced after this time.
    doom: Option<Duration>,
    /// If set, the next elected leader is killed after this time.
    strike: Option<Duration>,
    event_log: Vec<String>,
    trace: Trace,
    events: Events,
    reached_points: Coverage,
    time_limit: TimeLimit,
}

impl Walk {
    fn new(scenario: Scenario) -> Walk {
        let knobs = &scenario.knobs;
        let seed = knobs.seed;
        let members = (0..knobs.machines()).map(|at| Member::new(at, knobs)).collect();
        let clients = (0..knobs.clients).map(|number| WalkClient::new(seed, number)).collect();
        let watchers = (0..knobs.watchers).map(|number| WalkWatcher::new(seed, number)).collect();
        Walk {
            now: Instant(0),
            queue: Queue::new(),
            members,
            bus: Bus::new(knobs),
            archive: SharedArchive::new(seed),
            clients,
            watchers,
            disks: Random::stream(seed, "disk"),
            turns: Random::stream(seed, "turns"),
            variety: Random::stream(seed, "variety"),
            samples: Random::stream(seed, "samples"),
            first_sample: None,
            reference: Reference::default(),
            own_alarms: BTreeSet::new(),
            newest_token: String::new(),
            history: History::default(),
            monitor: Monitor::new(&scenario),
            disarms: Default::default(),
            committed_history: CommittedHistory::default(),
            leaders: Leaders::default(),
            quorum: Quorum::default(),
            logs: Logs::default(),
            once: ProposalLog::default(),
            next_ticket: 1,
            next_lease: 1,
            finished: None,
            recorded_timeline: None,
            quiet: false,
            doom: None,
            strike: None,
            event_log: Vec::new(),
            trace: Trace::default(),
            events: Events::default(),
            reached_points: Coverage::default(),
            time_limit: TimeLimit::new(),
            scenario,
        }
    }

    fn run(&mut self) -> Report {
        let violation = self.simulate().err();
        self.report(violation)
    }

    fn simulate(&mut self) -> Result<(), Violation> {
        // The entries that add the first members are committed from the start.
        self.quorum.applied(keel_core::Index(self.scenario.knobs.members))?;
        for member in 0..self.first_members() {
            self.start_again(member)?;
        }
        for client in 0..self.clients.len() {
            self.schedule_after(Duration::from_millis(10), WalkEvent::Act { client });
        }
        for watcher in 0..self.watchers.len() {
            self.schedule_after(Duration::from_millis(10), WalkEvent::Watch { watcher });
        }
        if !self.scenario.knobs.variety.is_zero() {
            self.schedule_after(Duration::from_millis(10), WalkEvent::AnyRequest);
        }
        self.schedule_samples();
        for number in 0..self.scenario.actions.len() {
            let at = Instant(0).after(self.scenario.actions[number].0);
            self.schedule_at(at, WalkEvent::Action { number });
        }
        self.run_until(Instant(0).after(self.scenario.knobs.run))?;
        self.monitor.check_final_health(|at| {
            Some(self.members[at].running_process.as_ref()?.node.health())
        })?;
        self.run_quiescent_phase()?;
        self.check_history()?;
        self.monitor.check()?;
        self.monitor.check_relay()
    }

    /// Builds the result of a run.
    fn report(&mut self, broken: Option<Violation>) -> Report {
        let ending = match &broken {
            None => String::from("ok"),
            Some(broken) => format!("broken {broken}"),
        };
        self.log_event(&ending);
        Report {
            violation: broken,
            availability: self.monitor.availability(),
            event_log: std::mem::take(&mut self.event_log),
            trace: self.trace.0,
            simulated_time: self.now.since(Instant(0)),
            events: self.events.0,
            reached_points: std::mem::take(&mut self.reached_points),
        }
    }

    /// Processes all events until `end`.
    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        self.record_states();
        while let Some((at, happening)) = self.queue.pop_until(end) {
            self.now = at;
            self.events.happen(at)?;
            if self.time_limit.is_over() {
                return Err(Violation::new("livelock", "the run exceeds its time limit"));
            }
            self.mark(at.0);
            self.handle_event(happening)?;
            self.record_states();
        }
        self.now = end;
        Ok(())
    }

    fn handle_event(&mut self, happening: WalkEvent) -> Result<(), Violation> {
        match happening {
            WalkEvent::Wake { member, boot } => self.on_timer(member, boot),
            WalkEvent::Poll { member, boot } => self.end_turn(member, boot),
            WalkEvent::Sample { is_first } => self.take_sample(is_first),
            WalkEvent::RenewAtDeposed => {
                self.renew_at_deposed_leaders();
                Ok(())
            }
            WalkEvent::AnyRequest => self.send_any_request(),
            WalkEvent::Disk { member, boot, lane } => self.disk_done(member, boot, lane),
            WalkEvent::Spilled { member, boot, copy } => self.end_spill(member, boot, copy),
            WalkEvent::Arrive { to, what } => self.on_arrival(to, what),
            WalkEvent::Postponed { to, what } => self.deliver_or_postpone(to, what),
            WalkEvent::Act { client } => {
                self.start_operation(client);
                Ok(())
            }
            WalkEvent::Request { client, operation, member } => {
                self.film_request(operation, member);
                self.request(client, operation, member)
            }
            WalkEvent::Answer { client, operation, outcome, code } => {
                self.on_client_response(client, operation, outcome, code);
                Ok(())
            }
            WalkEvent::CheckDeadline { client } => {
                self.check_deadline(client);
                Ok(())
            }
            WalkEvent::Throttle { member, since } => {
                self.throttle(member, since);
                Ok(())
            }
            WalkEvent::Repair { member } => self.repair(member),
            WalkEvent::Archive { member, boot } => self.archive(member, boot),
            WalkEvent::Watch { watcher } => self.check_stream(watcher),
            WalkEvent::Silence { member } => {
                if !self.quiet {
                    self.silence(member);
                }
                Ok(())
            }
            WalkEvent::Strike { member } => {
                if !self.quiet {
                    self.log_event(&format!("{} is struck", Walk::name(member)));
                    self.end_process(member, false);
                }
                Ok(())
            }
            WalkEvent::ResponseRead { watcher, stream, bytes } => {
                self.on_response_read(watcher, stream, bytes)
            }
            WalkEvent::Action { number } => self.run_action(number),
        }
    }

    /// Checks the invariants that need the whole history.
    fn check_history(&mut self) -> Result<(), Violation> {
        for place in linear::check(&self.history, &self.committed_history)? {
            self.reached_points.count_reached(place);
        }
        if self.scenario.knobs.seed.is_multiple_of(SAMPLE) {
            search::check(&self.history)?;
        }
        versions::check(self.committed_history.records())?;
        lease::check(&self.history, &self.committed_history, self.scenario.knobs.skew)?;
        for watcher in &self.watchers {
            for seen in watcher.model.all() {
                watch::check(seen, &self.committed_history, &self.history)?;
            }
        }
        equal::check(&self.committed_history, &self.stores())?;
        for at in self.final_members() {
            let life =
                self.members[at].running_process.as_ref().expect("all members run at the end");
            bounds::check_log(&Walk::name(at), life.node.log_entries(), &self.scenario.knobs)?;
        }
        if self.is_archived() {
            let restored = self.restore_archive()?;
            self.log_event(&format!("{restored} checkpoints of the archive were restored"));
        }
        let line = format!(
            "{} operations, {} of them answered, revision {}",
            self.history.0.len(),
            self.history.successes(),
            self.committed_history.last_revision()
        );
        self.log_event(&line);
        Ok(())
    }

    fn schedule_at(&mut self, at: Instant, happening: WalkEvent) {
        self.queue.push(at.max(self.now), happening);
    }

    fn schedule_after(&mut self, after: Duration, happening: WalkEvent) {
        self.schedule_at(self.now.after(after), happening);
    }

    /// Adds a number to the trace.
    fn mark(&mut self, fact: u64) {
        self.trace.add_number(fact);
    }

    /// Adds a line to the log of events.
    fn log_event(&mut self, line: &str) {
        let millis = self.now.0 / 1_000_000;
        self.event_log.push(format!("{}.{:03} {line}", millis / 1000, millis % 1000));
        self.trace.text(line);
    }

    fn name(member: usize) -> String {
        crate::member::name(member)
    }

    fn id(member: usize) -> NodeId {
        crate::member::id(member)
    }

    fn member_index(id: NodeId) -> usize {
        crate::member::number(id)
    }
}
