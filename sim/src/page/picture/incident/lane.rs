//! What is kept of one member for the page, in bounded memory.

use crate::run::Role;
use keel_core::NodeId;
use std::collections::VecDeque;

/// A date, in microseconds since 1970.
pub(super) type Micros = u64;

/// The most items of a frequent kind for one member. With more, a browser no longer draws fluently.
pub(super) const DETAILS_MAX: usize = 20_000;
/// The most events of one member, each of which is an element of the page.
pub(super) const EVENTS_MAX: usize = 2_000;

/// A member's history. Each kind has its own bound, so a flood of requests displaces no election.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The state at each change of role or term.
    pub(super) roles: Latest<LaneState>,
    /// Samples of the state in between, for the commit index.
    pub(super) samples: Latest<LaneState>,
    pub(super) events: Latest<String, EVENTS_MAX>,
    pub(super) sent: Latest<PeerMessage>,
    pub(super) received: Latest<PeerMessage>,
    pub(super) requests: Latest<ClientRequest>,
}

impl Lane {
    /// Adds the member's next process.
    pub(super) fn append(&mut self, next: Lane) {
        self.roles.append(next.roles);
        self.samples.append(next.samples);
        self.events.append(next.events);
        self.sent.append(next.sent);
        self.received.append(next.received);
        self.requests.append(next.requests);
    }

    /// The date of the newest item that was dropped.
    pub(super) fn dropped_until(&self) -> Option<Micros> {
        let Lane { roles, samples, events, sent, received, requests } = self;
        let states = [roles.dropped_until, samples.dropped_until, events.dropped_until];
        let traffic = [sent.dropped_until, received.dropped_until, requests.dropped_until];
        states.into_iter().chain(traffic).flatten().max()
    }

    /// Whether a message that arrived at this date would be here.
    pub(super) fn has_arrivals_at(&self, at: Micros) -> bool {
        let before = self.roles.items.partition_point(|(since, _)| *since <= at).checked_sub(1);
        before.is_some_and(|last| self.roles.items[last].1.role != Role::Down)
            && self.received.dropped_until < Some(at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LaneState {
    pub(super) role: Role,
    pub(super) term: u64,
    pub(super) commit: u64,
}

/// A message, as one of its two ends saw it.
#[derive(Debug)]
pub(super) struct PeerMessage {
    pub(super) peer: NodeId,
    pub(super) kind: usize,
    pub(super) text: String,
}

#[derive(Debug)]
pub(super) struct ClientRequest {
    pub(super) text: String,
    pub(super) ended: Micros,
    /// The response or the refusal, if there was one.
    pub(super) result: Option<Result<String, String>>,
}

/// The last `MAX` items of a sequence, with their dates.
#[derive(Debug)]
pub(super) struct Latest<T, const MAX: usize = DETAILS_MAX> {
    pub(super) items: VecDeque<(Micros, T)>,
    dropped_until: Option<Micros>,
}

impl<T, const MAX: usize> Default for Latest<T, MAX> {
    fn default() -> Self {
        Latest { items: VecDeque::new(), dropped_until: None }
    }
}

impl<T, const MAX: usize> Latest<T, MAX> {
    pub(super) fn push(&mut self, at: Micros, item: T) {
        if self.items.len() == MAX {
            self.dropped_until = self.dropped_until.max(self.items.pop_front().map(|(at, _)| at));
        }
        self.items.push_back((at, item));
    }

    fn append(&mut self, next: Self) {
        self.dropped_until = self.dropped_until.max(next.dropped_until);
        next.items.into_iter().for_each(|(at, item)| self.push(at, item));
    }
}
