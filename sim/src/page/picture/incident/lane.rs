//! What is kept of one member for the page, in bounded memory.

use crate::page::picture::model::{Micros, ShownCall, ShownFault};
use crate::page::picture::summary::CallSummary;
use crate::run::{Clue, Role};
use keel_core::NodeId;
use std::collections::VecDeque;

/// The most items of a frequent kind for one member.
const DETAILS_MAX: usize = 20_000;
/// The most events of one member.
const EVENTS_MAX: usize = 2_000;

/// A member's history. Each kind has its own bound, so a flood of requests displaces no election.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The state at each change of role or term.
    pub(super) roles: Latest<LaneState>,
    pub(super) clues: Latest<Clue>,
    /// When a peer has asked this member to take over.
    pub(super) handovers: Latest<NodeId>,
    /// Samples of the commit index.
    pub(super) commits: Latest<u64>,
    /// The times in which the process or its disk stood still. The texts lack their subject.
    pub(super) stalls: Latest<ShownFault, EVENTS_MAX>,
    pub(super) events: Latest<String, EVENTS_MAX>,
    pub(super) sent: Latest<PeerMessage>,
    pub(super) received: Latest<PeerMessage>,
    pub(super) requests: Latest<ShownCall>,
    pub(super) summary: CallSummary,
}

impl Lane {
    /// Adds the member's next process.
    pub(super) fn append(&mut self, next: Lane) {
        self.roles.append(next.roles);
        self.clues.append(next.clues);
        self.handovers.append(next.handovers);
        self.commits.append(next.commits);
        self.stalls.append(next.stalls);
        self.summary.append(&next.summary);
        self.events.append(next.events);
        self.sent.append(next.sent);
        self.received.append(next.received);
        self.requests.append(next.requests);
    }

    /// Whether a message that arrived at this date would be here.
    pub(super) fn has_arrivals_at(&self, at: Micros) -> bool {
        let before = self.roles.items.partition_point(|(since, _)| *since <= at).checked_sub(1);
        before.is_some_and(|last| self.roles.items[last].1.role != Role::Down)
            && self.received.dropped_until < Some(at)
    }
}

#[derive(Clone, Debug)]
pub(super) struct LaneState {
    pub(super) role: Role,
    pub(super) term: u64,
    /// Why the process has begun, ended or stood still.
    pub(super) reason: Option<String>,
}

/// A message, as one of its two ends saw it.
#[derive(Debug)]
pub(super) struct PeerMessage {
    pub(super) peer: NodeId,
    pub(super) kind: usize,
    pub(super) text: String,
}

/// The last `MAX` items of a sequence, with their dates.
#[derive(Debug)]
pub(super) struct Latest<T, const MAX: usize = DETAILS_MAX> {
    pub(super) items: VecDeque<(Micros, T)>,
    /// The date of the newest item that was dropped.
    pub(super) dropped_until: Option<Micros>,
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
