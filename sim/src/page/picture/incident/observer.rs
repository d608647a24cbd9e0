//! Watches the replay of one process, and fills a lane.

use super::lane::{Lane, LaneState, PeerMessage};
use super::{IncidentOptions, words};
use crate::page::picture::model::{MILLISECOND, Micros, SECOND, ShownCall, ShownFault};
use crate::page::picture::words::{message, snapshot, span};
use crate::page::recording::{ReplayEnd, ReplayObserver};
use crate::run::{Clue, Role, is_served};
use keel_core::node::recording::{RecordedEvent, Replay};
use keel_core::raft::Body;
use keel_core::{Input, Instant, Mark, NodeId, Order, Output, Term, Ticket, Write};
use keel_wire::messages::refusal::status;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};

/// The least time between two samples of the commit index.
const SAMPLE_INTERVAL: Micros = 100 * MILLISECOND;
/// A write to the log that takes this long is shown. etcd warns of it, too.
const SLOW_WRITE: Micros = SECOND;
/// A process that takes a step this much later than it was due has stood still.
const OVERDUE: Micros = 500 * MILLISECOND;

pub(super) struct LaneObserver {
    lane: Lane,
    epoch: Micros,
    window: RangeInclusive<Micros>,
    show_values: bool,
    /// The date of the last step, which is also that of its outputs.
    now: Micros,
    /// The number of steps so far, once the replay has begun.
    steps: Option<u64>,
    /// Whether the last event is the one with which a process ends in order.
    is_at_rest: bool,
    /// The last role and term in the lane.
    shown: Option<(Role, u64)>,
    /// Whether each peer is connected.
    links: BTreeMap<NodeId, bool>,
    open_requests: BTreeMap<Ticket, (Micros, String)>,
    /// The term and the vote that were last written.
    vote: Option<(Term, NodeId)>,
    open_writes: VecDeque<(Mark, Micros)>,
}

impl LaneObserver {
    pub(super) fn new(epoch: Micros, options: &IncidentOptions) -> LaneObserver {
        LaneObserver {
            lane: Lane::default(),
            epoch,
            window: options.window(),
            show_values: options.show_values,
            now: epoch,
            steps: None,
            is_at_rest: false,
            shown: None,
            links: BTreeMap::new(),
            open_requests: BTreeMap::new(),
            vote: None,
            open_writes: VecDeque::new(),
        }
    }

    /// The lane, unless the process did nothing within the window.
    pub(super) fn finish(mut self, end: &ReplayEnd) -> Option<Lane> {
        if *end == ReplayEnd::Reached {
            self.now = *self.window.end();
        }
        self.interrupt(words::ending(end, self.is_at_rest, self.show_values));
        self.shown.map(|_| self.lane)
    }

    fn date(&self, now: Instant) -> Micros {
        self.epoch.saturating_add(now.0 / 1000)
    }

    fn add_event(&mut self, at: Micros, text: Option<String>) {
        if let Some(text) = text.filter(|_| self.window.contains(&at)) {
            self.lane.events.push(at, text);
        }
    }

    fn add_clue(&mut self, at: Micros, clue: Option<Clue>) {
        if let Some(clue) = clue {
            self.lane.clues.push(at, clue);
        }
    }

    /// Returns the part of the stall that is within the window.
    fn add_stall(&mut self, time: Range<Micros>, what: &str) -> Option<Range<Micros>> {
        let shown = time.start.max(*self.window.start())..time.end.min(*self.window.end());
        let text = format!("{what} for {}", span(&time));
        (!shown.is_empty()).then(|| {
            self.lane.stalls.push(shown.start, ShownFault { time: shown.clone(), text });
            shown
        })
    }

    /// Nothing is known of the member from here on.
    fn interrupt(&mut self, why: Option<String>) {
        self.open_writes.clear();
        let open = std::mem::take(&mut self.open_requests);
        // A request that outlasts the window has not failed.
        for request in open.into_values().filter(|_| why.is_some()) {
            self.add_request(request, self.now, String::from("no response was recorded"), true);
        }
        if let Some((_, term)) = self.shown {
            self.show(self.now, Role::Down, term, why);
        }
    }

    fn show(&mut self, at: Micros, role: Role, term: u64, reason: Option<String>) {
        if self.window.contains(&at) && self.shown.replace((role, term)) != Some((role, term)) {
            self.lane.roles.push(at, LaneState { role, term, reason });
        }
    }

    fn show_status(&mut self, replay: &Replay, reason: Option<String>) {
        (self.now, self.steps) = (self.date(replay.now()), Some(replay.steps()));
        let status = replay.node().status();
        let role = match status.leader {
            NodeId::NONE => Role::WithoutLeader,
            leader if leader == status.id => Role::Leads,
            leader => Role::Follows(leader),
        };
        self.show(self.now, role, status.term.0, reason);
        let is_due = |(at, commit): &(Micros, u64)| {
            *commit != status.commit.0 && self.now.saturating_sub(*at) >= SAMPLE_INTERVAL
        };
        if self.window.contains(&self.now) && self.lane.commits.items.back().is_none_or(is_due) {
            self.lane.commits.push(self.now, status.commit.0);
        }
    }

    /// A driver wakes its node at the node's deadline. So if the next step is much later, the process has not run.
    fn check_pause(&mut self, replay: &Replay, next_step: Micros) {
        if next_step.saturating_sub(self.now) < OVERDUE {
            return;
        }
        let Some(due) = replay.node().deadline().map(|it| self.date(it).max(self.now)) else {
            return;
        };
        if next_step.saturating_sub(due) < OVERDUE {
            return;
        }
        // The disk may have finished at any time since.
        self.open_writes.clear();
        if let Some(shown) = self.add_stall(due..next_step, "stood still") {
            let why = String::from("its process was frozen, blocked or without CPU");
            self.show(shown.start, Role::Suspended, replay.node().status().term.0, Some(why));
        }
    }

    fn on_input(&mut self, at: Micros, input: &Input) {
        if let Some((ticket, text)) = words::request(input, self.show_values) {
            self.open_requests.insert(ticket, (at, text));
        }
        match input {
            Input::Admin { order: Order::MoveLeader { .. }, .. } => {
                self.add_clue(at, Some(Clue::Asked))
            }
            Input::Peer { from, message } if message.body == Body::TimeoutNow => {
                self.lane.handovers.push(at, *from);
            }
            _ => {}
        }
        let (peer, (kind, text)) = match input {
            Input::LinkUp { peer, .. } => return self.set_link(*peer, true, at),
            Input::LinkDown { peer } => return self.set_link(*peer, false, at),
            Input::Forget { ticket } => {
                return self.end_request(*ticket, at, String::from("the client gave up"), true);
            }
            Input::Persisted { mark } => return self.end_writes(*mark, at),
            _ if !self.window.contains(&at) => return,
            Input::Peer { from, message: it } => (*from, message(it, |id| id.to_string())),
            Input::State { from, term, .. } => (*from, snapshot(term.0)),
            _ => return,
        };
        self.lane.received.push(at, PeerMessage { peer, kind, text });
    }

    /// Each stream and each attempt to connect reports, but only a change is an event.
    fn set_link(&mut self, peer: NodeId, is_up: bool, at: Micros) {
        if self.links.insert(peer, is_up) != Some(is_up) {
            let state = if is_up { "is connected" } else { "has no connection" };
            self.add_event(at, Some(format!("{state} to {peer}")));
        }
    }

    fn end_request(&mut self, ticket: Ticket, at: Micros, response: String, has_failed: bool) {
        if let Some(request) = self.open_requests.remove(&ticket) {
            self.add_request(request, at, response, has_failed);
        }
    }

    fn add_request(
        &mut self,
        request: (Micros, String),
        at: Micros,
        response: String,
        has_failed: bool,
    ) {
        let ((begun, request), member, mark) = (request, None, None);
        if self.window.contains(&at) {
            let time = begun..at;
            self.lane.summary.add(&time, has_failed);
            self.lane
                .requests
                .push(begun, ShownCall { time, member, request, response, has_failed, mark });
        }
    }

    /// A write that only advances the commit index is not synced, so nothing waits for it. The end of a new member's
    /// first write, which has the mark zero, is reported only with that of the next.
    fn begin_write(&mut self, mark: Mark, write: &Write) {
        let vote = write.hard.map(|hard| (hard.term, hard.vote));
        let is_new_vote =
            vote.is_some_and(|new| self.vote.replace(new).is_some_and(|old| old != new));
        if mark != Mark(0) && (is_new_vote || !write.entries.is_empty()) {
            self.open_writes.push_back((mark, self.now));
        }
    }

    fn end_writes(&mut self, durable: Mark, at: Micros) {
        let ended = self.open_writes.partition_point(|(mark, _)| *mark <= durable);
        let oldest = self.open_writes.drain(..ended).next();
        if let Some((_, begun)) =
            oldest.filter(|(_, begun)| at.saturating_sub(*begun) >= SLOW_WRITE)
        {
            self.add_stall(begun..at, "waited for its disk");
        }
    }
}

impl ReplayObserver for LaneObserver {
    fn resumed(&mut self, replay: &Replay) {
        if self.steps != Some(replay.steps()) {
            if self.steps.is_some() {
                self.interrupt(Some(String::from("its recording has a gap")));
            }
            let reason = (replay.steps() > 0).then(|| String::from("it is recorded from here on"));
            self.show_status(replay, reason);
        }
    }

    fn event(&mut self, replay: &Replay, event: &RecordedEvent) {
        self.is_at_rest = matches!(event, RecordedEvent::Rest { .. });
        if let RecordedEvent::Step { now, input, .. } = event {
            let at = self.date(*now);
            self.check_pause(replay, at);
            if at <= *self.window.end() {
                self.on_input(at, input);
            }
        }
    }

    fn stepped(&mut self, replay: &Replay) {
        self.show_status(replay, None);
    }

    fn output(&mut self, output: &Output) {
        self.add_clue(self.now, Clue::of_output(output));
        let (peer, (kind, text)) = match output {
            Output::Reply { ticket, reply } => {
                let has_failed = reply.as_ref().is_err_and(|it| !is_served(status(*it).code()));
                return self.end_request(*ticket, self.now, words::result(reply), has_failed);
            }
            Output::Persist { mark, write } => return self.begin_write(*mark, write),
            Output::Note(note) => return self.add_event(self.now, words::note(note)),
            _ if !self.window.contains(&self.now) => return,
            Output::Send { to, message: it } => (*to, message(it, |id| id.to_string())),
            Output::SendState { to, message, .. } => (*to, snapshot(message.term.0)),
            _ => return,
        };
        self.lane.sent.push(self.now, PeerMessage { peer, kind, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::members::{Cluster, Member};
    use keel_core::{HardState, Index};
    use keel_wire::messages::bootstrap;

    #[test]
    fn a_member_waits_for_its_vote_but_not_for_its_commit_index() {
        let mut observer = LaneObserver::new(0, &IncidentOptions::default());
        let waits = [(1, 1), (2, 1), (3, 2)].map(|(nth, term)| {
            let hard = Some(HardState { term: Term(term), vote: NodeId(1), commit: Index(nth) });
            observer.begin_write(Mark(nth), &Write { hard, cut_from: None, entries: Vec::new() });
            observer.end_writes(Mark(nth), SLOW_WRITE);
            observer.lane.stalls.items.len()
        });
        assert_eq!(waits, [0, 0, 1]);
    }

    #[test]
    fn the_wait_for_the_first_election_is_no_slow_disk() {
        let mut observer = LaneObserver::new(0, &IncidentOptions::default());
        let members = [(NodeId(1), Member::default())].into();
        let first = bootstrap(&Cluster { id: 1, members, ..Cluster::default() }).unwritten;
        observer.begin_write(Mark(0), &first.expect("a new member has a first write"));
        observer.end_writes(Mark(1), 2 * SLOW_WRITE);
        assert!(observer.lane.stalls.items.is_empty());
    }
}
