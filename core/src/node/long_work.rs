//! Work that grows with the leases or with the chunks of a checkpoint. Its first step runs at once, which finishes it
//! at ordinary sizes. What is left gets a step with the first of the inputs that come together.

use super::Node;
use crate::basics::limits::{ADOPT_MAX, STEP_KEYS};
use crate::basics::steps::Steps;
use crate::basics::{LeaseId, Mark, NodeId, Term, Ticket};
use crate::command::Refusal;
use crate::node::Output;
use crate::raft::{Body, Message};
use crate::store::auth::Identity;
use crate::store::mvcc::Chunk;
use crate::store::{Checkpoint, Reply};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::{self, Vec};

/// The work in progress. Each kind has its own queue, so no client's request holds up a checkpoint.
#[derive(Debug, Default)]
pub(super) struct LongWork {
    /// States whose leases are being copied.
    states: VecDeque<(StateUse, Steps<Arc<Checkpoint>>)>,
    /// Durable checkpoints, with the chunks that are not served from their files yet.
    stored: VecDeque<(Mark, vec::IntoIter<Chunk>)>,
    /// One request is answered at a time, so those that wait hold no state.
    answer: Option<(Ticket, Answer)>,
    requests: VecDeque<(Ticket, LongRequest)>,
}

type Answer = Steps<Result<Reply, Refusal>>;

/// What a copy of the state is for.
#[derive(Debug)]
pub(super) enum StateUse {
    Checkpoint { mark: Mark, defragments: bool },
    Snapshot { to: NodeId, term: Term },
}

/// A request whose answer takes steps.
#[derive(Debug)]
pub(super) enum LongRequest {
    Export,
    Leases,
    KeysOf(LeaseId),
    /// Whether a user may list the leases, which takes the permission to read all their keys.
    PermitList(Option<Identity>),
}

impl LongWork {
    pub(super) fn is_idle(&self) -> bool {
        self.states.is_empty()
            && self.stored.is_empty()
            && self.answer.is_none()
            && self.requests.is_empty()
    }

    /// Whether the next request could begin, if no large revocation did.
    pub(super) fn has_next_request(&self) -> bool {
        self.answer.is_none() && !self.requests.is_empty()
    }

    /// Drops the copies for checkpoints, except among the first `kept` copies. Returns whether one of them was to
    /// begin a defragmentation.
    pub(super) fn cancel_checkpoints(&mut self, kept: usize) -> bool {
        let mut was_defragmenting = false;
        for (purpose, steps) in self.states.split_off(kept.min(self.states.len())) {
            match purpose {
                StateUse::Checkpoint { defragments, .. } => was_defragmenting |= defragments,
                StateUse::Snapshot { .. } => self.states.push_back((purpose, steps)),
            }
        }
        was_defragmenting
    }
}

impl Node {
    pub(super) fn has_long_work(&self) -> bool {
        !self.long_work.is_idle()
            || self.state.lessor().is_promoting()
            || self.state.is_restoring_leases()
            || self.state.is_releasing()
    }

    pub(super) fn continue_long_work(&mut self) {
        self.state.lease_timers().continue_promotion();
        if self.state.is_restoring_leases() {
            self.work += STEP_KEYS as u64;
            self.state.continue_lease_restore();
        }
        if self.state.is_releasing() {
            self.work += STEP_KEYS as u64;
            self.state.continue_release();
        }
        self.continue_state_copy();
        self.continue_adoption();
        self.continue_answer();
    }

    /// Hands out the state as it is now, once its leases are copied.
    pub(super) fn copy_state(&mut self, purpose: StateUse) {
        let state = self.state.checkpoint(self.lineage(), self.raft.config().clone());
        self.long_work.states.push_back((purpose, state));
        if self.long_work.states.len() == 1 {
            self.continue_state_copy();
        }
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
            StateUse::Checkpoint { mark, defragments } => {
                if defragments {
                    self.outbox.push(Output::Defragment);
                }
                self.outbox.push(Output::Store { mark, checkpoint: state });
            }
            StateUse::Snapshot { to, term } => {
                // Raft's message names the state at an earlier moment, and this one describes what is sent.
                let (index, at, config) = (state.index, state.term, Box::new(state.config.clone()));
                let message = Message { term, body: Body::Snapshot { index, term: at, config } };
                self.outbox.push(Output::SendState { to, message, state });
            }
        }
    }

    /// Serves the chunks of a durable checkpoint from its files. The checkpoint ends after that.
    pub(super) fn adopt_chunks(&mut self, mark: Mark, chunks: Vec<Chunk>) {
        self.long_work.stored.push_back((mark, chunks.into_iter()));
        if self.long_work.stored.len() == 1 {
            self.continue_adoption();
        }
    }

    fn continue_adoption(&mut self) {
        let Some((mark, mut chunks)) = self.long_work.stored.pop_front() else { return };
        if self.checkpoints.is_current(mark) {
            let batch = Vec::from_iter(chunks.by_ref().take(ADOPT_MAX));
            self.work += batch.len() as u64;
            self.state.adopt(&batch);
            if chunks.len() > 0 {
                return self.long_work.stored.push_front((mark, chunks));
            }
        }
        self.on_checkpoint_stored(mark);
    }

    pub(super) fn answer_in_steps(&mut self, ticket: Ticket, request: LongRequest) {
        self.long_work.requests.push_back((ticket, request));
        if self.long_work.answer.is_none() {
            self.continue_answer();
        }
    }

    fn continue_answer(&mut self) {
        let current = self.long_work.answer.take();
        let current = current.filter(|(ticket, _)| self.requests.is_open(*ticket));
        let Some((ticket, mut steps)) = current.or_else(|| self.begin_next_answer()) else {
            return;
        };
        self.work += STEP_KEYS as u64;
        match steps.step() {
            Some(reply) => self.send_reply(ticket, reply),
            None => self.long_work.answer = Some((ticket, steps)),
        }
    }

    fn begin_next_answer(&mut self) -> Option<(Ticket, Answer)> {
        let waiting = &mut self.long_work.requests;
        while waiting.pop_front_if(|(ticket, _)| !self.requests.is_open(*ticket)).is_some() {}
        if self.state.is_restoring_leases() {
            return None;
        }
        // A large revocation has taken the keys from its lease, which still has them until it ends.
        let (ticket, request) = waiting.pop_front_if(|(_, request)| {
            matches!(request, LongRequest::Export | LongRequest::Leases)
                || !self.state.is_revoking()
        })?;
        Some((ticket, self.answer_to(request)))
    }

    fn answer_to(&self, request: LongRequest) -> Answer {
        let lessor = self.state.lessor();
        match request {
            LongRequest::Export => {
                let state = self.state.checkpoint(self.lineage(), self.raft.config().clone());
                state.map(|state| Ok(Reply::Export(state)))
            }
            LongRequest::Leases => {
                let view = lessor.view();
                Steps::of(async move |mut pace| Ok(Reply::Leases(view.list(&mut pace).await)))
            }
            LongRequest::KeysOf(_) if !self.knows_lease_times() => {
                Steps::of(async |_| Err(Refusal::NotLeader))
            }
            LongRequest::KeysOf(lease) => {
                let life = Steps::of(|pace| lessor.life_with_keys(self.now, lease, pace));
                life.map(|life| Ok(Reply::TimeToLive(life)))
            }
            LongRequest::PermitList(by) => {
                let (auth, keys) = (self.view().auth, lessor.share_keys());
                Steps::of(async move |mut pace| {
                    auth.permit_list(by.as_ref(), &keys, &mut pace).await?;
                    Ok(Reply::Done)
                })
            }
        }
    }
}
