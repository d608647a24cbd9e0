//! Snapshots between members: the message that announces one, followed by etcd's database, or between members
//! of ours by the state as it lies in their files.

use super::headers::PeerIdentity;
use crate::admission::{Admission, KeptReader};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame, SizeHint};
use keel_core::raft::{Body, Message};
use keel_core::storage::state::StateEncoder;
use keel_core::store::mvcc::KvView;
use keel_core::{Checkpoint, Index, NodeId, Restored, Term};
use keel_host::yield_now;
use keel_wire::files::bbolt::{Contents, Export, survey};
use keel_wire::files::restore::{reconcile_members, restore_while_serving};
use keel_wire::files::{FileError, Spill};
use keel_wire::messages::pb::raftpb;
use keel_wire::messages::raft::{decode, encode};
use prost::Message as _;
use std::convert::Infallible;
use std::iter::Flatten;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// The path to which a snapshot is posted.
pub const PATH: &str = "/raft/snapshot";

/// The largest announcing message, in bytes.
const MESSAGE_MAX: u64 = 64 * 1024 * 1024;
/// The size of the database's pieces, in bytes.
const PIECE: usize = 32 * 1024;
/// Bytes that are sent between two yields if they need no conversion.
const NATIVE_TURN: usize = 256 * 1024;
/// Records that are read between two yields: see `runtime/yielding.rs`.
const STEP: usize = 64;

/// A snapshot to be sent, as the body of a request. It ends early if its store is [damaged](KvView::damage).
#[derive(Debug)]
pub struct SnapshotBody {
    head: Option<Bytes>,
    content: Content,
    /// The bytes since the body has yielded.
    unrested: usize,
}

#[derive(Debug)]
enum Content {
    Database(Box<Export>),
    Native(Box<NativePieces>),
}

/// The frames of a state, in copies. A slice that waits in a connection would keep its file on the disk.
#[derive(Debug)]
struct NativePieces {
    slices: Flatten<StateEncoder>,
    /// What is left of the last slice.
    rest: Bytes,
}

impl Iterator for NativePieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.rest.is_empty() {
            self.rest = self.slices.next()?;
        }
        Some(Bytes::copy_from_slice(&self.rest.split_to(self.rest.len().min(NATIVE_TURN))))
    }
}

impl SnapshotBody {
    /// Prepares a snapshot for any peer: measures it, and lets other tasks run meanwhile.
    pub async fn prepare(
        me: &PeerIdentity,
        to: NodeId,
        message: &Message,
        state: &Checkpoint,
    ) -> SnapshotBody {
        let mut survey = survey(Contents::of(state));
        while !survey.step(STEP) {
            yield_now().await;
        }
        let content = Content::Database(Box::new(survey.finish()));
        SnapshotBody { head: Some(head(me, to, message, state)), content, unrested: 0 }
    }

    /// A snapshot for a peer that takes the state as it is.
    pub(crate) fn native(
        me: &PeerIdentity,
        to: NodeId,
        message: &Message,
        state: &Checkpoint,
    ) -> SnapshotBody {
        let pieces =
            NativePieces { slices: StateEncoder::new(state).flatten(), rest: Bytes::new() };
        let content = Content::Native(Box::new(pieces));
        SnapshotBody { head: Some(head(me, to, message, state)), content, unrested: 0 }
    }
}

/// The announcing message, behind its length.
fn head(me: &PeerIdentity, to: NodeId, message: &Message, state: &Checkpoint) -> Bytes {
    let mut message = encode(me.member, to, message);
    if let Some(snapshot) = &mut message.snapshot {
        snapshot.data = Some(keel_wire::messages::v2_store::store(&state.cluster).into());
    }
    let mut head = BytesMut::new();
    head.put_u64(message.encoded_len() as u64);
    message.encode(&mut head).expect("a buffer that grows has room");
    head.freeze()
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
        let turn = if matches!(self.content, Content::Native(_)) { NATIVE_TURN } else { PIECE };
        if self.unrested >= turn {
            self.unrested = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let piece = match &mut self.content {
            Content::Database(export) => export.next_piece(PIECE),
            Content::Native(pieces) => pieces.next(),
        };
        if piece.as_ref().is_some_and(Bytes::is_empty) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.unrested += piece.as_ref().map_or(0, Bytes::len);
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        // etcd sends it chunked, without a length.
        SizeHint::default()
    }
}

/// A snapshot that fails, and so breaks its connection, if writes need the disk space of its state or if that turns
/// out to be damaged. etcd would install a database that merely ends early.
pub(crate) struct KeptSnapshot(KeptReader<(SnapshotBody, KvView)>);

impl KeptSnapshot {
    /// Takes the caller's reference to the state, which would not give way.
    pub(crate) fn new(
        body: SnapshotBody,
        state: Arc<Checkpoint>,
        admission: &Admission,
    ) -> KeptSnapshot {
        KeptSnapshot(admission.keep_reader((body, state.kv.clone())))
    }
}

impl HttpBody for KeptSnapshot {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.read(|(body, source)| {
            Poll::Ready(match ready!(Pin::new(body).poll_frame(cx)) {
                Some(Ok(frame)) => Some(Ok(frame)),
                None => source.damage().map(|it| Err(Status::data_loss(it.to_string()))),
            })
        })?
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

    /// Checks a state against the announcement, and adds what only that has.
    pub(crate) fn complete(&self, mut state: Restored) -> Result<Restored, FileError> {
        if state.index != self.index {
            return Err(format!(
                "the database is at entry {}, not at {} as announced",
                state.index.0, self.index.0
            )
            .into());
        }
        state.term = self.log_term;
        state.config = self.config.clone();
        reconcile_members(&mut state);
        Ok(state)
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
    announced.complete(restore_while_serving(cluster_id, database, spill).await?)
}
