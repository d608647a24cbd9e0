//! Raft's messages: streams, single messages and snapshots.

use super::PeerServerState;
use super::bodies::{RequestError, collect, empty, forbidden, next_bytes};
use crate::peer::headers;
use crate::peer::input::{DatabasePart, PeerInput};
use crate::peer::snapshot::{SnapshotAnnouncement, SnapshotHead};
use crate::peer::stream::{Channel, StreamBody};
use http::{Request, Response, StatusCode};
use http_body::Body as HttpBody;
use keel_core::NodeId;
use keel_core::storage::state::StateDecoder;
use keel_transport::connection::ReadLimit;
use keel_wire::messages::pb::raftpb;
use keel_wire::messages::raft::decode;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::codegen::StdError;

/// The largest message that is posted, in bytes.
const MESSAGE_MAX: usize = 64 * 1024 * 1024;
/// Pieces of a snapshot that may wait to be processed.
const PIECES: usize = 16;
/// Messages that may wait for a peer to read them, as in etcd.
const QUEUE: usize = 4096;

impl PeerServerState {
    /// Opens one of the two endless responses.
    pub(super) async fn stream(
        &self,
        headers: &http::HeaderMap,
        rest: &str,
    ) -> Result<Response<Body>, RequestError> {
        self.admit(headers).await?;
        let (channel, from) = rest.split_once('/').unwrap_or((rest, ""));
        let channel = match channel {
            "msgapp" => Channel::Appends,
            "message" => Channel::Messages,
            _ => return Err(RequestError::new(StatusCode::NOT_FOUND, "invalid path")),
        };
        let from = u64::from_str_radix(from, 16).map(NodeId);
        let from = from.map_err(|_| RequestError::new(StatusCode::NOT_FOUND, "invalid from"))?;
        if self.is_removed(from) {
            return Err(RequestError::new(StatusCode::GONE, "removed member"));
        }
        if !self.is_member(from) {
            return Err(RequestError::new(StatusCode::NOT_FOUND, "error sender not found"));
        }
        let to = headers::receiver_id(headers);
        if to != Some(self.me.member) {
            let fields = [
                ("local-member-id", self.me.member.to_string().into()),
                ("remote-peer-id-header", to.unwrap_or(NodeId::NONE).to_string().into()),
                ("remote-peer-id-from", from.to_string().into()),
                ("cluster-id", format!("{:x}", self.me.cluster).into()),
            ];
            self.shared.info.logger.warn("ignored streaming request; ID mismatch", &fields);
            return Err(RequestError::new(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
        }
        let (queue, messages) = mpsc::channel(QUEUE);
        let takes_extensions = headers::takes_extensions(headers);
        let checks_term = headers::checks_term(headers);
        self.send_to_driver(PeerInput::StreamOpened {
            peer: from,
            channel,
            queue,
            checks_term,
            takes_extensions,
        })
        .await?;
        let metrics = &self.shared.metrics;
        let counters = (metrics.sent_to(from), metrics.lost_to(from));
        let endless = StreamBody::new(channel, self.me.member, from, messages, counters);
        Ok(Response::new(Body::new(endless)))
    }

    /// Handles a message that was posted by itself.
    pub(super) async fn message<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let bad = |text| RequestError::new(StatusCode::BAD_REQUEST, text);
        self.admit(request.headers()).await?;
        // Any other id would get a series of its own for ever.
        let sender = headers::sender_id(request.headers()).filter(|id| self.is_member(*id));
        let bad = |text| {
            if let Some(sender) = sender {
                self.shared.metrics.unreadable(sender);
            }
            bad(text)
        };
        let body = collect(request, MESSAGE_MAX).await;
        let body = body.ok_or_else(|| bad("error reading raft message"))?;
        let raw = raftpb::Message::decode(body);
        let raw = raw.map_err(|_| bad("error unmarshalling raft message"))?;
        let (from, to) = (NodeId(raw.from()), NodeId(raw.to()));
        if self.is_removed(from) {
            return Ok(forbidden("cannot process message from removed member"));
        }
        if to != self.me.member {
            return Ok(forbidden("cannot process message to mismatch member"));
        }
        let message = decode(raw).map_err(|_| bad("error unmarshalling raft message"))?;
        self.send_to_driver(PeerInput::Message { from, message }).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Receives a snapshot: the message in front is parsed here, the database goes to a task that
    /// can store it.
    pub(super) async fn receive_snapshot<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        self.admit(request.headers()).await?;
        if let Some(limit) = request.extensions().get::<ReadLimit>() {
            limit.raise();
        }
        let undecodable = |why: String| {
            let text = format!("failed to decode raft message ({why})");
            RequestError::new(StatusCode::BAD_REQUEST, text)
        };
        let mut body = Box::pin(request.into_body());
        let mut head = SnapshotHead::default();
        let (message, mut first) = loop {
            if let Some(whole) = head.take().map_err(undecodable)? {
                break whole;
            }
            let bytes = next_bytes(&mut body).await.map_err(undecodable)?;
            let ended = || undecodable(String::from("unexpected EOF"));
            head.feed(&bytes.ok_or_else(ended)?);
        };
        if self.is_removed(NodeId(message.from())) {
            return Ok(forbidden("cannot process message from removed member"));
        }
        if NodeId(message.to()) != self.me.member {
            return Ok(forbidden("cannot process message to mismatch member"));
        }
        let Some(announced) = SnapshotAnnouncement::of(message) else {
            return Err(RequestError::new(StatusCode::BAD_REQUEST, "wrong raft message type"));
        };
        let failed = |why: String| {
            let text = format!("failed to save KV snapshot ({why})");
            RequestError::new(StatusCode::INTERNAL_SERVER_ERROR, text)
        };
        // The driver tells the form by the first piece, so that one is there before it is asked.
        while first.len() < StateDecoder::FRONT_BYTES
            && let Some(more) = next_bytes(&mut body).await.map_err(failed)?
        {
            first = [first, more].concat().into();
        }
        let (pieces, receiver) = mpsc::channel(PIECES);
        pieces.try_send(DatabasePart::Bytes(first)).expect("the channel is new");
        let (answer, taken) = oneshot::channel();
        self.send_to_driver(PeerInput::SnapshotStarted { announced, pieces: receiver, answer })
            .await?;
        while let Some(bytes) = next_bytes(&mut body).await.map_err(failed)? {
            if pieces.send(DatabasePart::Bytes(bytes)).await.is_err() {
                break; // The receiver has given up, and reports the reason below.
            }
        }
        // The receiver may have given up here, too.
        let _ = pieces.send(DatabasePart::End).await;
        drop(pieces);
        let taken = taken.await.unwrap_or_else(|_| Err(String::from("server is stopping")));
        taken.map(|()| empty(StatusCode::NO_CONTENT)).map_err(failed)
    }
}
