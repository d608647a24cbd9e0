//! Work that grows with the leases or with the chunks of a checkpoint. Its first step runs at once, which finishes it
//! at ordinary sizes. What is left gets a step with the first of the inputs that come together.

use super::Node;
use crate::command::{Refusal, Reply};
use crate::limits::{ADOPT_MAX, STEP_KEYS};
use crate::mvcc::Chunk;
use crate::output::Output;
use crate::raft::{Body, Message};
use crate::steps::Steps;
use crate::storage::state::Checkpoint;
use crate::types::{LeaseId, Mark, NodeId, Term, Ticket};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The work in progress. Each kind has its own queue, so no client's request holds up a checkpoint.
#[derive(Debug, Default)]
pub(super) struct LongWork {
    /// States whose leases are being copied.
    states: VecDeque<(StateUse, Steps<Arc<Checkpoint>>)>,
    /// Durable checkpoints, with the chunks that are not served from their files yet.
    stored: VecDeque<(Mark, Vec<Chunk>)>,
    /// One list is made at a time, so those that wait take no memory.
    list: Option<(Ticket, Steps<Result<Reply, Refusal>>)>,
    wanted_lists: VecDeque<(Ticket, List)>,
}

/// What a copy of the state is for.
#[derive(Debug)]
pub(super) enum StateUse {
    Checkpoint(Mark),
    Snapshot { to: NodeId, term: Term },
    Export(Ticket),
}

/// A list that a client asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum List {
    Leases,
    KeysOf(LeaseId),
}

impl LongWork {
    pub(super) fn is_idle(&self) -> bool {
        self.states.is_empty()
            && self.stored.is_empty()
            && self.list.is_none()
            && self.wanted_lists.is_empty()
    }
}

impl Node {
    pub(super) fn continue_long_work(&mut self) {
        self.state.lease_timers().continue_promotion();
        self.continue_state_copy();
        self.continue_adoption();
        self.continue_list();
    }

    /// Hands out the state as it is now, once its leases are copied.
    pub(super) fn copy_state(&mut self, purpose: StateUse) {
        let state = self.state.checkpoint(self.lineage(), self.raft.config().clone());
        self.long_work.states.push_back((purpose, state));
        if self.long_work.states.len() == 1 {
            self.continue_state_copy();
        }
    }

    /// Drops the copy for a checkpoint that a newer one replaces.
    pub(super) fn cancel_checkpoint_copy(&mut self) {
        self.long_work.states.retain(|(purpose, _)| !matches!(purpose, StateUse::Checkpoint(_)));
    }

    fn continue_state_copy(&mut self) {
        let Some((purpose, mut steps)) = self.long_work.states.pop_front() else { return };
        self.work += STEP_KEYS as u64;
        match steps.step() {
            Some(state) => self.hand_out(purpose, state),
            None => self.long_work.states.push_front((purpose, steps)),
        }
    }

    fn hand_out(&mut self, purpose: StateUse, state: Arc<Checkpoint>) {
        match purpose {
            StateUse::Checkpoint(mark) => {
                self.outbox.push(Output::Store { mark, checkpoint: state });
            }
            StateUse::Snapshot { to, term } => {
                // Raft's message names the state at an earlier moment, and this one describes what is sent.
                let (index, at, config) = (state.index, state.term, Box::new(state.config.clone()));
                let message = Message { term, body: Body::Snapshot { index, term: at, config } };
                self.outbox.push(Output::SendState { to, message, state });
            }
            StateUse::Export(ticket) => self.send_reply(ticket, Ok(Reply::Export(state))),
        }
    }

    /// Serves the chunks of a durable checkpoint from its files. The checkpoint ends after that.
    pub(super) fn adopt_chunks(&mut self, mark: Mark, chunks: Vec<Chunk>) {
        self.long_work.stored.push_back((mark, chunks));
        if self.long_work.stored.len() == 1 {
            self.continue_adoption();
        }
    }

    fn continue_adoption(&mut self) {
        let Some((mark, mut chunks)) = self.long_work.stored.pop_front() else { return };
        if self.checkpoints.is_current(mark) {
            let batch = chunks.split_off(chunks.len().saturating_sub(ADOPT_MAX));
            self.work += batch.len() as u64;
            self.state.adopt(&batch);
            if !chunks.is_empty() {
                return self.long_work.stored.push_front((mark, chunks));
            }
        }
        self.on_checkpoint_stored(mark);
    }

    /// Answers a request with a list.
    pub(super) fn make_list(&mut self, ticket: Ticket, list: List) {
        self.long_work.wanted_lists.push_back((ticket, list));
        if self.long_work.list.is_none() {
            self.continue_list();
        }
    }

    fn continue_list(&mut self) {
        let current = self.long_work.list.take();
        let current = current.filter(|(ticket, _)| self.requests.is_open(*ticket));
        let Some((ticket, mut steps)) = current.or_else(|| self.begin_list()) else { return };
        self.work += STEP_KEYS as u64;
        match steps.step() {
            Some(reply) => self.send_reply(ticket, reply),
            None => self.long_work.list = Some((ticket, steps)),
        }
    }

    fn begin_list(&mut self) -> Option<(Ticket, Steps<Result<Reply, Refusal>>)> {
        let wanted = &mut self.long_work.wanted_lists;
        while wanted.pop_front_if(|(ticket, _)| !self.requests.is_open(*ticket)).is_some() {}
        // A large revocation has taken the keys from its lease, which still has them until it ends.
        let can_begin = |list: List| matches!(list, List::Leases) || !self.state.is_revoking();
        let (ticket, list) = wanted.pop_front_if(|(_, list)| can_begin(*list))?;
        let lessor = self.state.lessor();
        let steps = match list {
            List::Leases => {
                let view = lessor.view();
                Steps::of(async move |mut pace| Ok(Reply::Leases(view.list(&mut pace).await)))
            }
            List::KeysOf(_) if !self.knows_lease_times() => {
                Steps::of(async |_| Err(Refusal::NotLeader))
            }
            List::KeysOf(lease) => Steps::of(|pace| {
                let life = lessor.life_with_keys(self.now, lease, pace);
                async move { Ok(Reply::TimeToLive(life.await)) }
            }),
        };
        Some((ticket, steps))
    }
}
