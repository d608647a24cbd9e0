//! Watches the replay of one process, and fills a lane.

use super::lane::{ClientRequest, Lane, LaneState, Micros, PeerMessage};
use super::{IncidentOptions, words};
use crate::page::picture::words::{message, snapshot};
use crate::page::recording::{ReplayEnd, ReplayObserver};
use crate::run::Role;
use keel_core::recording::{RecordedEvent, Replay};
use keel_core::{Input, Instant, Mark, NodeId, Output, Term, Ticket, Write};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

/// The least time between two samples of the commit index.
const SAMPLE_INTERVAL: Micros = 100_000;
/// A write to the log that takes this long is an event. etcd warns of it, too.
const SLOW_WRITE: Micros = 1_000_000;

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
    /// The last state in the lane.
    shown: Option<(Micros, LaneState)>,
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

    /// Nothing is known of the member from here on.
    fn interrupt(&mut self, why: Option<String>) {
        self.add_event(self.now, why);
        self.open_writes.clear();
        while let Some(ticket) = self.open_requests.keys().next().copied() {
            self.end_request(ticket, self.now, None);
        }
        if let Some((_, last)) = self.shown {
            self.show(LaneState { role: Role::Down, ..last });
        }
    }

    fn show(&mut self, state: LaneState) {
        match self.shown {
            _ if !self.window.contains(&self.now) => return,
            Some((at, last)) if (last.role, last.term) == (state.role, state.term) => {
                if last == state || self.now.saturating_sub(at) < SAMPLE_INTERVAL {
                    return;
                }
                self.lane.samples.push(self.now, state);
            }
            _ => self.lane.roles.push(self.now, state),
        }
        self.shown = Some((self.now, state));
    }

    fn on_input(&mut self, at: Micros, input: &Input) {
        if let Some((ticket, text)) = words::request(input, self.show_values) {
            self.open_requests.insert(ticket, (at, text));
        }
        let (peer, (kind, text)) = match input {
            Input::LinkUp { peer, .. } => return self.set_link(*peer, true, at),
            Input::LinkDown { peer } => return self.set_link(*peer, false, at),
            Input::Forget { ticket } => return self.end_request(*ticket, at, None),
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

    fn end_request(
        &mut self,
        ticket: Ticket,
        ended: Micros,
        result: Option<Result<String, String>>,
    ) {
        if let Some((begun, text)) = self.open_requests.remove(&ticket)
            && self.window.contains(&ended)
        {
            self.lane.requests.push(begun, ClientRequest { text, ended, result });
        }
    }

    /// A write that only advances the commit index is not synced, so nothing waits for it.
    fn begin_write(&mut self, mark: Mark, write: &Write) {
        let vote = write.hard.map(|hard| (hard.term, hard.vote));
        let is_new_vote =
            vote.is_some_and(|new| self.vote.replace(new).is_some_and(|old| old != new));
        if is_new_vote || !write.entries.is_empty() {
            self.open_writes.push_back((mark, self.now));
        }
    }

    fn end_writes(&mut self, durable: Mark, at: Micros) {
        let ended = self.open_writes.partition_point(|(mark, _)| *mark <= durable);
        let took =
            self.open_writes.drain(..ended).next().map(|(_, begun)| at.saturating_sub(begun));
        let slow = took.filter(|took| *took >= SLOW_WRITE);
        self.add_event(at, slow.map(|took| format!("waited {} ms for its disk", took / 1000)));
    }
}

impl ReplayObserver for LaneObserver {
    fn resumed(&mut self, replay: &Replay) {
        if self.steps != Some(replay.steps()) {
            if self.steps.is_some() {
                self.interrupt(Some(String::from("has a gap in its recording")));
            }
            self.stepped(replay);
            let text = if replay.steps() == 0 { "starts" } else { "is recorded from here on" };
            self.add_event(self.now, Some(String::from(text)));
        }
    }

    fn event(&mut self, _: &Replay, event: &RecordedEvent) {
        self.is_at_rest = matches!(event, RecordedEvent::Rest { .. });
        if let RecordedEvent::Step { now, input, .. } = event
            && self.date(*now) <= *self.window.end()
        {
            self.on_input(self.date(*now), input);
        }
    }

    fn stepped(&mut self, replay: &Replay) {
        (self.now, self.steps) = (self.date(replay.now()), Some(replay.steps()));
        let status = replay.node().status();
        let role = match status.leader {
            NodeId::NONE => Role::WithoutLeader,
            leader if leader == status.id => Role::Leads,
            leader => Role::Follows(leader),
        };
        self.show(LaneState { role, term: status.term.0, commit: status.commit.0 });
    }

    fn output(&mut self, output: &Output) {
        let (peer, (kind, text)) = match output {
            Output::Reply { ticket, reply } => {
                return self.end_request(*ticket, self.now, Some(words::result(reply)));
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
    use keel_core::{HardState, Index};

    #[test]
    fn a_member_waits_for_its_vote_but_not_for_its_commit_index() {
        let mut observer = LaneObserver::new(0, &IncidentOptions::default());
        let waits = [(1, 1), (2, 1), (3, 2)].map(|(nth, term)| {
            let hard = Some(HardState { term: Term(term), vote: NodeId(1), commit: Index(nth) });
            observer.begin_write(Mark(nth), &Write { hard, cut_from: None, entries: Vec::new() });
            observer.end_writes(Mark(nth), SLOW_WRITE);
            observer.lane.events.items.len()
        });
        assert_eq!(waits, [0, 0, 1]);
    }
}
