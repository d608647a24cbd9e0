//! The outputs that wait for a poll. Replies are held back until the state that they speak of is published.

use super::digest::DecisionDigest;
use crate::basics::Ticket;
use crate::command::Refusal;
use crate::node::Output;
use crate::report::Note;
use crate::store::Reply;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

#[derive(Debug, Default)]
pub(super) struct OutputQueue {
    outputs: VecDeque<Output>,
    replies: Vec<(Ticket, Result<Reply, Refusal>)>,
    /// A digest of all outputs so far.
    digest: DecisionDigest,
}

code!(struct OutputQueue { digest } with nothing in outputs, replies);

impl OutputQueue {
    pub(super) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(super) fn note(&mut self, note: Note) {
        self.push(Output::Note(note));
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        self.replies.push((ticket, reply));
    }

    pub(super) fn release_replies(&mut self) {
        let replies = self.replies.drain(..);
        self.outputs.extend(replies.map(|(ticket, reply)| Output::Reply { ticket, reply }));
    }

    pub(super) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front().inspect(|output| self.digest.output(output))
    }

    pub(super) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.outputs.is_empty() && self.replies.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.outputs.clear();
        self.replies.clear();
    }

    pub(super) fn digest(&self) -> DecisionDigest {
        self.digest
    }
}
