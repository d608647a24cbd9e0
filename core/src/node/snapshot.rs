//! Sending and installing snapshots.
//!
//! A leader takes the snapshot when raft asks for it, so that index and state agree. A follower
//! installs a snapshot in memory at once, and acknowledges it to the leader when it is durable.

use super::{Boot, Node, Restored, start};
use crate::note::Note;
use crate::output::Output;
use crate::raft::{Body, Message};
use crate::types::{Index, Mark, NodeId, Term};
use alloc::boxed::Box;
use alloc::sync::Arc;

/// A received snapshot that raft has not accepted yet.
#[derive(Debug)]
pub(super) struct ReceivedSnapshot {
    index: Index,
    state: Box<Restored>,
}

/// Distinguishes the checkpoints of the current state from those of a state that a snapshot has
/// replaced.
#[derive(Debug, Default)]
pub(super) struct Lineage {
    /// How many snapshots were installed.
    pub(super) number: u64,
    /// The first checkpoint of the current state. The chunks of earlier ones belong to a replaced
    /// state.
    since: Mark,
    /// The index to acknowledge to the leader when the installed snapshot is durable.
    owed: Option<Index>,
}

crate::code::code!(struct Lineage { number, since, owed });

impl Lineage {
    /// Whether a checkpoint belongs to the current state.
    pub(super) fn is_current(&self, mark: Mark) -> bool {
        mark >= self.since || mutant!(AdoptsOldChunks)
    }
}

impl Node {
    /// The [lineage](crate::state::Checkpoint::lineage) of the state. It changes in the step that installs a
    /// snapshot.
    #[must_use]
    pub fn lineage(&self) -> u64 {
        self.lineage.number
    }

    /// Sends a snapshot to a peer that needs entries which the log no longer holds.
    pub(super) fn send_snapshot(&mut self, to: NodeId, term: Term) {
        let state = self.checkpoint();
        // Raft's message names the state at an earlier moment; the message that is sent describes
        // this one.
        let (index, at, config) = (state.index, state.term, Box::new(state.config.clone()));
        let message = Message { term, body: Body::Snapshot { index, term: at, config } };
        self.outputs.push_back(Output::SendState { to, message, state });
    }

    /// A snapshot arrived. If raft accepts it, it is installed within this step: later inputs of the
    /// same turn must not meet the log and the state that it replaces. The changes before and after
    /// it are batches of their own, since the snapshot has no events.
    pub(super) fn on_snapshot_received(&mut self, from: NodeId, term: Term, state: Box<Restored>) {
        let at_once = !mutant!(InstallsAtPoll);
        if at_once {
            self.collect_outputs();
        }
        let (index, at, config) = (state.index, state.term, Box::new(state.config.clone()));
        let body = Body::Snapshot { index, term: at, config };
        self.raft.step(self.now, from, Message { term, body });
        self.update_leadership();
        self.arrived = Some(ReceivedSnapshot { index, state });
        if at_once {
            self.collect_outputs();
        }
    }

    /// Installs the snapshot, which replaces the log up to this index.
    pub(super) fn install(&mut self, from: NodeId, index: Index) {
        let Some(ReceivedSnapshot { state, .. }) =
            self.arrived.take_if(|arrived| arrived.index == index)
        else {
            let why = "it announces a snapshot that was not received";
            return self.note(Note::PeerRefused { peer: from, why });
        };
        let boot = Boot { checkpoint: Some(*state), ..Boot::default() };
        let start = start::initial_state(&self.config, boot);
        let (index, term) = start.applied;
        assert!(index > self.applied.0, "an installed snapshot is ahead of the applied index");
        self.raft.restored(index, term, start.raft.config);
        self.prepared = None;
        let read_ahead = self.store.read_ahead();
        self.store = start.store;
        self.store.set_read_ahead(read_ahead);
        self.raft.set_damaged(false);
        self.lessor = start.lessor;
        self.alarms = start.alarms;
        self.cluster = Arc::new(start.cluster);
        self.replace_auth(start.auth);
        self.applied = (index, term);
        self.backlog.truncate(index);
        self.retry.clear_in_flight();
        self.changed = true;
        self.lineage.number += 1;
        self.lineage.owed = Some(index);
        self.lineage.since = self.checkpoint_now();
        if mutant!(AcksStateAtOnce) {
            self.raft.acknowledge(self.now, index);
        }
        self.note(Note::StateInstalled { from, index });
        self.emit_members();
        self.publish_self_again();
    }

    /// Acknowledges an installed snapshot to the leader once a checkpoint with it is durable.
    pub(super) fn acknowledge_snapshot(&mut self, mark: Mark) {
        if self.lineage.is_current(mark)
            && let Some(index) = self.lineage.owed.take()
        {
            self.raft.acknowledge(self.now, index);
        }
    }
}
