//! What the driver hears from peers and from the links to them.

use super::snapshot::SnapshotAnnouncement;
use super::stream::{Channel, StreamMessage};
use bytes::Bytes;
use keel_core::raft::Message;
use keel_core::{Index, NodeId, Restored, Term};
use tokio::sync::{mpsc, oneshot};

/// An event from a peer or its link, for the driver.
#[derive(Debug)]
pub enum PeerInput {
    /// A peer has sent a message.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A peer has opened a stream: messages in the queue are sent to it.
    StreamOpened {
        /// The peer.
        peer: NodeId,
        /// The kind of stream.
        channel: Channel,
        /// The queue of the stream.
        queue: mpsc::Sender<StreamMessage>,
        /// Whether it may be sent proposals that name a term: see [`Message::is_for_one_term`].
        checks_term: bool,
        /// Whether it may be sent [extensions](Message::is_extension).
        takes_extensions: bool,
    },
    /// A member that this member's log does not name yet has sent a request: it was added while
    /// this one lagged behind, and may be the leader by now.
    UnknownPeer {
        /// The sender.
        peer: NodeId,
        /// Its peer URLs.
        urls: Vec<String>,
    },
    /// A peer has begun to send a snapshot; its database follows in pieces.
    SnapshotStarted {
        /// The announced snapshot.
        announced: SnapshotAnnouncement,
        /// The pieces of the database.
        pieces: mpsc::Receiver<DatabasePart>,
        /// Where the result is sent.
        answer: oneshot::Sender<Result<(), String>>,
    },
    /// A peer's snapshot was received completely.
    SnapshotReceived {
        /// The sender.
        from: NodeId,
        /// The term in which it was sent.
        term: Term,
        /// The restored state.
        state: Box<Restored>,
        /// Confirms that it was received.
        answer: oneshot::Sender<Result<(), String>>,
    },
    /// A snapshot for a peer was sent, or has failed.
    SnapshotSent {
        /// The peer.
        peer: NodeId,
        /// Whether it has arrived.
        arrived: bool,
    },
    /// A peer is reachable and reports this version.
    Up {
        /// The peer.
        peer: NodeId,
        /// As `major.minor.patch`.
        version: String,
    },
    /// A peer is not reachable any more.
    Down {
        /// The peer.
        peer: NodeId,
    },
    /// A peer's process has ended: see [`keel_core::Input::Gone`].
    ProcessGone {
        /// The peer.
        peer: NodeId,
    },
    /// The leader's log holds an entry that this member cannot apply.
    Unreadable {
        /// The leader.
        peer: NodeId,
        /// The entry's index.
        index: Index,
        /// The entry's term.
        term: Term,
        /// The reason.
        why: String,
    },
    /// Data from a peer could not be read or processed.
    BadMessage {
        /// The peer.
        peer: NodeId,
        /// The reason.
        why: String,
    },
    /// A peer refuses this member's streams: it belongs to another cluster, or its version is too
    /// old.
    RejectedByPeer {
        /// The peer.
        peer: NodeId,
        /// The reason that it gives.
        why: String,
    },
    /// One side of a connection between this member and a peer does not trust the other's
    /// certificate.
    TlsFailure {
        /// The peer.
        peer: NodeId,
        /// The reason.
        why: String,
    },
    /// A peer reports that this member was removed from the cluster.
    RemovedFromCluster,
}

impl PeerInput {
    /// Whether it is a request for a linearizable read, or the response to one.
    #[must_use]
    pub fn is_about_reads(&self) -> bool {
        matches!(self, PeerInput::Message { message, .. } if message.is_about_reads())
    }
}

/// A part of a database that is being received.
#[derive(Debug)]
pub enum DatabasePart {
    /// The next bytes.
    Bytes(Bytes),
    /// The database is complete.
    End,
}
