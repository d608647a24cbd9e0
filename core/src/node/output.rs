//! The node's outputs, and what the driver must do with them.

use crate::basics::{Mark, NodeId, Ticket};
use crate::command::{Refusal, Write};
use crate::raft::{Message, SpillBatch};
use crate::report::Note;
use crate::store::auth::Token;
use crate::store::{Batch, Checkpoint, Cluster, Reply};
use alloc::boxed::Box;
use alloc::sync::Arc;

/// One action for the driver.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a raft message. It may be lost, but messages should not be reordered on purpose.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Send a snapshot to a peer, then report [`Input::StateSent`](crate::Input::StateSent). It may
    /// be lost.
    SendState {
        /// The receiver.
        to: NodeId,
        /// The raft message that announces the snapshot.
        message: Message,
        /// The state to send.
        state: Arc<Checkpoint>,
    },
    /// Write to the log, in order, then report [`Input::Persisted`](crate::Input::Persisted).
    Persist {
        /// The mark to report once the write is durable.
        mark: Mark,
        /// The data to write.
        write: Write,
    },
    /// Write a checkpoint on the bulk lane, in order, then report
    /// [`Input::Stored`](crate::Input::Stored).
    Store {
        /// The mark to report once the checkpoint is durable.
        mark: Mark,
        /// The state to write.
        checkpoint: Arc<Checkpoint>,
    },
    /// Remove dead bytes from the state files with the next [`Store`](Output::Store), which
    /// follows.
    Defragment,
    /// Entries were applied: publish the new view and pass the events to the watch hubs.
    Applied(Arc<Batch>),
    /// The reply to a request. Each ticket gets exactly one.
    Reply {
        /// The request's ticket.
        ticket: Ticket,
        /// The response or the error.
        reply: Result<Reply, Refusal>,
    },
    /// A change of the auth tokens, to be processed before the next state is published.
    Token(Token),
    /// The membership, with the URLs of all peers. This member is included unless it was removed.
    Members(Arc<Cluster>),
    /// This member was removed from the cluster: deliver the last messages to the peers, then stop.
    Leave,
    /// An event to log or count. It may be dropped, except that the member has to stop at [`Note::LogLost`].
    Note(Note),
    /// Copy data to a temporary file, then report [`Input::Spilled`](crate::Input::Spilled), even after a
    /// failure. Only a member with a [budget of memory](crate::Resources::memory_bytes) asks for this.
    Spill(Box<SpillBatch>),
}
