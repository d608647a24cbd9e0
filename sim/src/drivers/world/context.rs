//! The shared data of a run: the time, the log of events, the operations and the committed history.

use super::Leak;
use super::addresses::Addresses;
use super::capture::Captures;
use super::links::Links;
use super::machine::Machine;
use super::tcp::Network;
use crate::clients::grpc::Workload;
use crate::judge::availability::Monitor;
use crate::judge::availability::effects::Cue;
use crate::judge::invariants::committed::CommittedHistory;
use crate::judge::invariants::event_rate::Events;
use crate::language::{CoveragePoint, Knobs, Level, Scenario};
use crate::machine::faults::MemberFaults;
use crate::machine::random::Random;
use crate::run::history::{Call, History, Outcome};
use crate::run::{Coverage, Timeline, Trace, Violation};
use keel_core::command::AlarmKind;
use keel_core::members::Cluster;
use keel_core::membership::startup::Transition;
use keel_core::{Batch, Instant, NodeId, View};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

/// Simulation steps in a raft tick: a round trip is short compared to a heartbeat, as in reality.
const STEPS: u32 = 50;
/// The same with the autopilot, whose runs are long and have few requests.
const AUTOPILOT_STEPS: u32 = 10;

/// Decides whether a machine loses its power at a transition of its start. It is switched on again at once.
type StartProbe = Box<dyn FnMut(&Machine, Transition) -> bool>;

/// The data of one run, which has a single thread.
pub(super) struct RunContext {
    pub(super) knobs: Knobs,
    pub(super) has_self_repair: bool,
    /// The duration of a simulation step, and so the shortest delay of a message.
    pub(super) step: Duration,
    /// A deliberate source of nondeterminism in the members.
    pub(super) leak: Option<Leak>,
    pub(super) now: Cell<Instant>,
    /// Whether the quiescent phase has begun.
    pub(super) quiet: Cell<bool>,
    pub(super) monitor: RefCell<Monitor>,
    pub(super) history: RefCell<History>,
    pub(super) committed_history: RefCell<CommittedHistory>,
    pub(super) workload: Workload,
    /// The cluster, according to the member that has applied most.
    pub(super) cluster: RefCell<Arc<Cluster>>,
    /// The member list for the next member that starts.
    pub(super) listed: RefCell<Arc<Cluster>>,
    /// Members to which clients send requests.
    pub(super) serving: RefCell<Vec<usize>>,
    /// The timeline, if one is recorded.
    pub(super) recorded_timeline: RefCell<Timeline>,
    /// The captured connections, if a timeline is recorded.
    pub(super) captures: Option<RefCell<Captures>>,
    pub(super) network: RefCell<Network>,
    pub(super) addresses: RefCell<Addresses>,
    pub(super) start_probe: RefCell<Option<StartProbe>>,
    event_log: RefCell<Vec<String>>,
    reached_points: RefCell<Coverage>,
    trace: Cell<Trace>,
    events: Cell<Events>,
    /// The first violation in the current step.
    violation: RefCell<Option<Violation>>,
}

/// In whole milliseconds, which is the resolution of tokio's timers.
fn step(scenario: &Scenario) -> Duration {
    let steps = if scenario.level == Level::Autopilot { AUTOPILOT_STEPS } else { STEPS };
    let millis = (scenario.knobs.tick / steps).as_millis();
    Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX).max(1))
}

impl RunContext {
    pub(super) fn new(scenario: &Scenario, leak: Option<Leak>, filmed: bool) -> RunContext {
        RunContext {
            step: step(scenario),
            knobs: scenario.knobs.clone(),
            has_self_repair: scenario.has_self_repair(),
            leak,
            now: Cell::new(Instant(0)),
            quiet: Cell::new(false),
            monitor: RefCell::new(Monitor::new(scenario)),
            history: RefCell::default(),
            committed_history: RefCell::default(),
            workload: Workload::default(),
            cluster: RefCell::default(),
            listed: RefCell::default(),
            serving: RefCell::new((0..super::size(scenario.knobs.members)).collect()),
            recorded_timeline: RefCell::default(),
            captures: filmed.then(RefCell::default),
            network: RefCell::new(Network::new(Links::new(&scenario.knobs, step(scenario)))),
            addresses: RefCell::new(Addresses::new(scenario.knobs.machines() + 2)),
            start_probe: RefCell::default(),
            event_log: RefCell::default(),
            reached_points: RefCell::default(),
            trace: Cell::default(),
            events: Cell::default(),
            violation: RefCell::default(),
        }
    }

    /// The host of all clients, watchers and operators.
    pub(super) fn clients_host(&self) -> usize {
        self.knobs.machines()
    }

    /// The host of another deployment, which no fault hits.
    pub(super) fn neighbour_host(&self) -> usize {
        self.clients_host() + 1
    }

    /// The faults of a member that are in force.
    pub(super) fn faults_of(&self, member: usize) -> MemberFaults {
        if member == self.neighbour_host() {
            return MemberFaults::default();
        }
        self.monitor.borrow().faults().member(member)
    }

    /// Whether a timeline is recorded.
    pub(super) fn has_timeline(&self) -> bool {
        self.captures.is_some()
    }

    pub(super) fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.borrow())
    }

    /// One of the members to which clients send requests.
    pub(super) fn any_member(&self, random: &mut Random) -> usize {
        *random.pick(&self.serving.borrow())
    }

    /// Records the start of an operation, and returns its number.
    pub(super) fn begin(&self, client: usize, call: Call) -> usize {
        self.history.borrow_mut().begin(client, call, self.now.get())
    }

    /// Records which member an operation reached.
    pub(super) fn reaches(&self, operation: usize, member: usize) {
        if self.has_timeline() {
            self.recorded_timeline.borrow_mut().reached.entry(operation).or_insert(member);
        }
    }

    /// Records the outcome of an operation.
    pub(super) fn end(&self, operation: usize, outcome: Outcome) {
        if matches!(outcome, Outcome::Refused { .. }) {
            self.count_reached(CoveragePoint::Refused);
        }
        self.history.borrow_mut().end(operation, self.now.get(), outcome);
    }

    /// Compares a state, and its changes after the revision `before`, with the committed history.
    pub(super) fn record_view(
        &self,
        by: NodeId,
        view: &View,
        before: i64,
    ) -> Result<(), Violation> {
        // Checksums find all damage to simulated disks before a state is built from it.
        if let Some((of, _)) = view.alarms.iter().find(|(_, kind)| *kind == AlarmKind::Corrupt) {
            return Err(Violation::new("equal", format!("{by} has a corruption alarm for {of}")));
        }
        let initial = self.committed_history.borrow().initial_revision();
        let before = before.max(initial.min(view.kv.revision()));
        let from = (before + 1).max(view.kv.compacted() + 1);
        let events = view.kv.history(from).map_err(|why| {
            Violation::new("durable", format!("{by} has no history from {from} on: {why:?}"))
        })?;
        let batch = Batch { view: view.clone(), before, events: events.collect() };
        self.committed_history.borrow_mut().record_batch(by, &batch, self.now.get())
    }

    /// Adds a line to the log of events.
    pub(super) fn log_event(&self, line: &str) {
        let millis = self.now.get().0 / 1_000_000;
        self.mark(|trace| trace.text(line));
        let line = format!("{}.{:03} {line}", millis / 1000, millis % 1000);
        self.event_log.borrow_mut().push(line);
    }

    /// Adds lines of a server's log to the timeline, if one is recorded.
    pub(super) fn film_log(&self, member: usize, text: &str) {
        if self.has_timeline() {
            let lines = text.lines().map(|line| (self.now.get(), member, line.to_owned()));
            self.recorded_timeline.borrow_mut().log_lines.extend(lines);
        }
    }

    /// An event that an action may await has happened to a member.
    pub(super) fn on_cue(&self, cue: Cue, member: usize) {
        self.monitor.borrow_mut().on_cue(cue, member);
    }

    /// Records that a coverage point was reached.
    pub(super) fn count_reached(&self, place: CoveragePoint) {
        self.reached_points.borrow_mut().count_reached(place);
    }

    /// Adds an event to the trace, which must be equal in equal runs.
    pub(super) fn trace_event(&self, how: impl FnOnce(&mut Trace)) {
        let now = self.now.get();
        self.mark(|trace| {
            trace.add_number(now.0);
            how(trace);
        });
        let mut events = self.events.get();
        if let Err(violation) = events.happen(now) {
            self.record_violation(violation);
        }
        self.events.set(events);
    }

    fn mark(&self, how: impl FnOnce(&mut Trace)) {
        let mut trace = self.trace.get();
        how(&mut trace);
        self.trace.set(trace);
    }

    /// Records a violation. The run ends after the current step.
    pub(super) fn record_violation(&self, broken: Violation) {
        self.violation.borrow_mut().get_or_insert(broken);
    }

    /// Returns the violation of the last step as an error.
    pub(super) fn take_violation(&self) -> Result<(), Violation> {
        self.violation.borrow_mut().take().map_or(Ok(()), Err)
    }

    pub(super) fn film(&self) -> Timeline {
        let mut film = self.recorded_timeline.take();
        film.operations = self.history.take().0;
        if self.has_timeline() {
            self.monitor.borrow().add_to(&mut film, self.now.get());
        }
        film
    }

    /// The log of events, the trace, the number of events, and the coverage.
    pub(super) fn summary(&self) -> (Vec<String>, u64, u64, Coverage) {
        (self.event_log.take(), self.trace.get().0, self.events.get().0, self.reached_points.take())
    }
}
