//! Snapshots between members: the message that announces one, followed by etcd's database.

use super::headers::PeerIdentity;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame, SizeHint};
use keel_core::node::Restored;
use keel_core::raft::{Body, Message};
use keel_core::state::Checkpoint;
use keel_core::{Index, NodeId, Term};
use keel_host::yield_now;
use keel_wire::files::bbolt::{Contents, Export, survey};
use keel_wire::files::restore::{reconcile_members, restore_while_serving};
use keel_wire::files::{FileError, Spill};
use keel_wire::messages::pb::raftpb;
use keel_wire::messages::raft::{decode, encode};
use prost::Message as _;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The path to which a snapshot is posted.
pub const PATH: &str = "/raft/snapshot";
/// The largest announcing message, in bytes.
const MESSAGE_MAX: u64 = 64 * 1024 * 1024;
/// The size of the database's pieces, in bytes.
const PIECE: usize = 32 * 1024;
/// Records that are read between two yields: see `runtime/yielding.rs`.
const STEP: usize = 64;

/// A snapshot to be sent, as the body of a request.
#[derive(Debug)]
pub struct SnapshotBody {
    head: Option<Bytes>,
    export: Export,
    /// Whether the body has yielded since the last piece.
    rested: bool,
}

impl SnapshotBody {
    /// Prepares a snapshot for a peer: measures it, and lets other tasks run meanwhile.
    pub async fn prepare(
        me: &PeerIdentity,
        to: NodeId,
        message: &Message,
        state: &Checkpoint,
    ) -> SnapshotBody {
        let mut message = encode(me.member, to, message);
        if let Some(snapshot) = &mut message.snapshot {
            snapshot.data = Some(keel_wire::messages::v2_store::store(&state.cluster).into());
        }
        let mut head = BytesMut::new();
        head.put_u64(message.encoded_len() as u64);
        message.encode(&mut head).expect("a buffer that grows has room");
        let mut survey = survey(Contents::of(state));
        while !survey.step(STEP) {
            yield_now().await;
        }
        SnapshotBody { head: Some(head.freeze()), export: survey.finish(), rested: true }
    }
}

impl HttpBody for SnapshotBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(head) = self.head.take() {
            return Poll::Ready(Some(Ok(Frame::data(head))));
        }
        self.rested = !self.rested;
        if self.rested {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(self.export.next_piece(PIECE).map(|piece| Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        // etcd sends it chunked, without a length.
        SizeHint::default()
    }
}

/// The beginning of a received snapshot: the announcing message, and the part of the database that
/// was received with it.
#[derive(Debug, Default)]
pub struct SnapshotHead(BytesMut);

impl SnapshotHead {
    /// Takes the next bytes of the request.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// The message, once it is complete, and the first bytes of the database.
    ///
    /// # Errors
    ///
    /// The message is too long, or cannot be decoded.
    pub fn take(&mut self) -> Result<Option<(raftpb::Message, Bytes)>, String> {
        let Some(len) = self.0.first_chunk().map(|len| u64::from_be_bytes(*len)) else {
            return Ok(None);
        };
        if len > MESSAGE_MAX {
            return Err(format!("message of {len} bytes exceeds the limit"));
        }
        let len = usize::try_from(len).expect("the length was checked");
        if self.0.len() < 8 + len {
            return Ok(None);
        }
        self.0.advance(8);
        let message = self.0.split_to(len).freeze();
        let message = raftpb::Message::decode(message).map_err(|error| error.to_string())?;
        Ok(Some((message, std::mem::take(&mut self.0).freeze())))
    }
}

/// The content of the announcing message.
#[derive(Clone, Debug)]
pub struct SnapshotAnnouncement {
    /// The sender.
    pub from: NodeId,
    /// The term in which it was sent.
    pub term: Term,
    /// The index of the last entry in the snapshot.
    pub index: Index,
    /// That entry's term.
    pub log_term: Term,
    /// The raft configuration as of that entry.
    pub config: keel_core::raft::Configuration,
}

impl SnapshotAnnouncement {
    /// What a message announces; `None` if it is of another kind.
    #[must_use]
    pub fn of(message: raftpb::Message) -> Option<SnapshotAnnouncement> {
        let from = NodeId(message.from());
        let Message { term, body } = decode(message).ok()?;
        let Body::Snapshot { index, term: at, config } = body else { return None };
        Some(SnapshotAnnouncement { from, term, index, log_term: at, config: *config })
    }
}

/// Restores the state from a complete database, and lets other tasks run meanwhile. Its records go
/// back into the spill, so that they use no heap until a checkpoint has stored them.
///
/// # Errors
///
/// The database is damaged or does not match the announcement, or the spill fails.
pub async fn restored(
    cluster_id: u64,
    announced: &SnapshotAnnouncement,
    database: &[u8],
    spill: &mut dyn Spill,
) -> Result<Restored, FileError> {
    let mut state = restore_while_serving(cluster_id, database, spill).await?;
    if state.index != announced.index {
        return Err(format!(
            "the database stands at entry {}, not at {} as announced",
            state.index.0, announced.index.0
        )
        .into());
    }
    state.term = announced.log_term;
    state.config = announced.config.clone();
    reconcile_members(&mut state);
    Ok(state)
}
