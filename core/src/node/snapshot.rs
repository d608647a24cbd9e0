//! Sending and installing snapshots.
//!
//! A follower installs a snapshot in memory at once, and acknowledges it to the leader when it is durable.

use super::long_work::StateUse;
use super::{Node, start};
use crate::basics::{Index, NodeId, Term};
use crate::command::AlarmKind;
use crate::node::Output;
use crate::raft::{Body, Message};
use crate::report::Note;
use crate::store::{Checkpoint, Restored};
use alloc::boxed::Box;
use alloc::sync::Arc;

impl Node {
    /// The [lineage](crate::store::Checkpoint::lineage) of the state. It changes in the step that installs a
    /// snapshot.
    #[doc(hidden)]
    #[must_use]
    pub fn lineage(&self) -> u64 {
        self.checkpoints.lineage()
    }

    /// The receiver would make a majority for the state of a leader that the alarm `CORRUPT` names, so that leader first
    /// offers its role to a sound voter. If none takes it, it sends its state, as etcd does: the quorum that ends the alarm
    /// or replaces a member may need the receiver.
    pub(super) fn send_state(&mut self, to: NodeId, term: Term) {
        let alarms = self.state.alarms().all();
        let is_sound = |id| !alarms.contains(&(id, AlarmKind::Corrupt));
        if !is_sound(self.config.id) && self.raft.offer_leadership(|id| id != to && is_sound(id)) {
            return self.raft.snapshot_ended(to, false);
        }
        self.copy_state(StateUse::Snapshot { to, term });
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
        self.state.offer_snapshot(state);
        if at_once {
            self.collect_outputs();
        }
    }

    /// Installs the snapshot, which replaces the log up to this index.
    pub(super) fn install(&mut self, from: NodeId, index: Index) {
        let Some((config, leases)) = self.state.install_snapshot(index, &mut self.outbox) else {
            let why = "it announces a snapshot that was not received";
            return self.outbox.note(Note::PeerRefused { peer: from, why });
        };
        self.raft.restored(index, self.state.term(), config);
        self.raft.set_damaged(false);
        self.quota.forget_alarm();
        self.incarnation.truncate(index);
        self.requests.on_snapshot_installed();
        self.checkpoints.on_snapshot_installed(index);
        // The planner must know the new state before it gets the entries that follow it.
        self.long_work.cancel_checkpoints(0);
        let mark = self.begin_checkpoint();
        let state = self.state.without_leases(self.lineage(), self.raft.config().clone());
        let checkpoint = Arc::new(Checkpoint { leases, ..state });
        self.state.begin_lease_restore(&checkpoint, start::empty_lessor(&self.config));
        self.outbox.push(Output::Store { mark, checkpoint });
        if mutant!(AcksStateAtOnce) {
            self.raft.acknowledge(self.now, index);
        }
        self.outbox.note(Note::StateInstalled { from, index });
        self.emit_members();
        self.publish_self_again();
    }
}
