//! What all parts of a walk share: the scenario, the time and its events, and the record of the run.

use super::WalkEvent;
use super::queue::Queue;
use crate::judge::availability::Monitor;
use crate::judge::availability::effects::{Cue, Effect};
use crate::judge::invariants::event_rate::Events;
use crate::language::{CoveragePoint, Knobs, Scenario};
use crate::machine::faults::{Faults, ResolvedAction};
use crate::machine::time_limit::TimeLimit;
use crate::run::{Coverage, Report, Timeline, Trace, Violation};
use keel_core::{Instant, Node, Ticket};
use std::time::Duration;

pub(super) struct Environment {
    scenario: Scenario,
    now: Instant,
    queue: Queue<WalkEvent>,
    /// Whether the quiescent phase has begun.
    quiet: bool,
    next_ticket: u64,
    monitor: Monitor,
    /// The timeline, if one is recorded.
    timeline: Option<Timeline>,
    event_log: Vec<String>,
    trace: Trace,
    events: Events,
    reached_points: Coverage,
    time_limit: TimeLimit,
}

/// The scenario.
impl Environment {
    pub(super) fn new(scenario: Scenario) -> Environment {
        Environment {
            now: Instant(0),
            queue: Queue::new(),
            quiet: false,
            next_ticket: 1,
            monitor: Monitor::new(&scenario),
            timeline: None,
            event_log: Vec::new(),
            trace: Trace::default(),
            events: Events::default(),
            reached_points: Coverage::default(),
            time_limit: TimeLimit::new(),
            scenario,
        }
    }

    pub(super) fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    pub(super) fn knobs(&self) -> &Knobs {
        &self.scenario.knobs
    }

    pub(super) fn set_knob(&mut self, knob: &str, value: &str) {
        self.scenario.knobs.set(knob, value).expect("a plan says what can be");
    }

    pub(super) fn first_members(&self) -> usize {
        usize::try_from(self.scenario.knobs.members).expect("clusters are small")
    }

    /// The gray faults that are in effect.
    pub(super) fn faults(&self) -> &Faults {
        self.monitor.faults()
    }

    /// Returns the effect of the action on the record of faults.
    pub(super) fn on_action(&mut self, action: &ResolvedAction) -> Effect {
        self.log_event(&format!("-- {action}"));
        if let Some(timeline) = &mut self.timeline {
            timeline.actions.push((self.now, action.clone()));
        }
        self.monitor.on_action(self.now, action)
    }

    pub(super) fn on_effect(&mut self, action: &ResolvedAction, effect: Effect) {
        self.monitor.on_effect(self.now, action, effect);
    }

    pub(super) fn on_cue(&mut self, cue: Cue, member: usize) {
        self.monitor.on_cue(cue, member);
    }

    pub(super) fn end_of_run(&self) -> Instant {
        Instant(0).after(self.scenario.knobs.run)
    }

    /// When the run's last call has ended at the latest. Events that wait for a suspended process are scheduled at
    /// once, so no suspension may be longer.
    pub(super) fn end_of_faults(&self) -> Instant {
        self.end_of_run().after(self.scenario.knobs.timeout)
    }

    pub(super) fn begin_quiescence(&mut self) {
        self.quiet = true;
        self.log_event("-- quiet");
        self.monitor.end_faults();
        self.scenario.knobs.compact_pause = Duration::ZERO;
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.quiet
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    pub(super) fn has_issued(&self, ticket: Ticket) -> bool {
        ticket.0 <= self.next_ticket
    }
}

/// Time.
impl Environment {
    pub(super) fn now(&self) -> Instant {
        self.now
    }

    pub(super) fn schedule_at(&mut self, at: Instant, happening: WalkEvent) {
        self.queue.push(at.max(self.now), happening);
    }

    pub(super) fn schedule_after(&mut self, after: Duration, happening: WalkEvent) {
        self.schedule_at(self.now.after(after), happening);
    }

    /// Advances the time to the next event, or to `end` if none is due by then.
    pub(super) fn next_event(&mut self, end: Instant) -> Result<Option<WalkEvent>, Violation> {
        let Some((at, happening)) = self.queue.pop_until(end) else {
            self.now = end;
            return Ok(None);
        };
        self.now = at;
        // A busy member postpones its whole backlog again after each message. That causes nothing new.
        if !matches!(happening, WalkEvent::Postponed { .. }) {
            self.events.happen(at)?;
        }
        if self.time_limit.is_over() {
            return Err(Violation::new("livelock", "the run exceeds its time limit"));
        }
        self.mark(at.0);
        Ok(Some(happening))
    }
}

/// The record.
impl Environment {
    /// Adds a number to the trace.
    pub(super) fn mark(&mut self, fact: u64) {
        self.trace.add_number(fact);
    }

    /// Adds a line to the log of events.
    pub(super) fn log_event(&mut self, line: &str) {
        let millis = self.now.0 / 1_000_000;
        self.event_log.push(format!("{}.{:03} {line}", millis / 1000, millis % 1000));
        self.trace.text(line);
    }

    /// Adds a node's state to the trace: a summary at each turn, a full digest at some.
    pub(super) fn fingerprint(&mut self, node: &Node) {
        let status = node.status();
        self.mark(status.term.0 << 32 ^ status.commit.0 << 16 ^ status.applied.0);
        if self.events.0.is_multiple_of(64) {
            self.mark(node.digest());
        }
    }

    pub(super) fn count_reached(&mut self, point: CoveragePoint) {
        self.reached_points.count_reached(point);
    }

    pub(super) fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    pub(super) fn monitor_mut(&mut self) -> &mut Monitor {
        &mut self.monitor
    }

    pub(super) fn on_election(&mut self, leader: usize) {
        self.monitor.on_election(self.now, leader);
    }

    pub(super) fn start_timeline(&mut self) {
        self.timeline = Some(Timeline::default());
    }

    pub(super) fn timeline(&mut self) -> Option<&mut Timeline> {
        self.timeline.as_mut()
    }

    /// Records which member an operation reached.
    pub(super) fn film_request(&mut self, operation: usize, member: usize) {
        if let Some(film) = &mut self.timeline {
            film.reached.entry(operation).or_insert(member);
        }
    }

    /// Builds the result of a run.
    pub(super) fn report(&mut self, broken: Option<Violation>) -> Report {
        let ending = match &broken {
            None => String::from("ok"),
            Some(broken) => format!("broken {broken}"),
        };
        self.log_event(&ending);
        Report {
            violation: broken,
            availability: self.monitor.availability(self.now),
            event_log: std::mem::take(&mut self.event_log),
            trace: self.trace.0,
            simulated_time: self.now.since(Instant(0)),
            events: self.events.0,
            reached_points: std::mem::take(&mut self.reached_points),
        }
    }
}
