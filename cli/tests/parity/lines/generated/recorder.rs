//! A server on loopback that notes each request, and gives every tool the same plausible response.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use pb::watch_request::RequestUnion;
use prost::Message;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// What is noted for a client that begins with TLS.
pub(super) const HANDSHAKE: &str = "a TLS handshake";
/// The first byte of that.
const TLS_RECORD: u8 = 22;
/// Size of a message's prefix: a compression flag, and its length.
const PREFIX: usize = 5;
/// The id of each granted lease. No generated input names it.
const LEASE: i64 = 0x5e55_1011;
const HEADER: Option<pb::ResponseHeader> =
    Some(pb::ResponseHeader { cluster_id: 1, member_id: 1, revision: 5, raft_term: 2 });

/// It serves for as long as its runtime exists.
#[derive(Clone, Debug)]
pub(super) struct Recorder {
    addr: String,
    /// Otherwise each watch is cancelled at once, which ends its tool.
    keeps_watches: bool,
    calls: Arc<Mutex<Vec<String>>>,
}

/// What follows a request.
enum Reply {
    /// The only response.
    Last(Vec<u8>),
    /// Responses on a stream that stays open.
    More(Vec<Vec<u8>>),
    Refusal,
}

type Frames = mpsc::UnboundedSender<Result<Frame<Bytes>, Infallible>>;

impl Recorder {
    pub(super) async fn start(keeps_watches: bool) -> Recorder {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let recorder = Recorder { addr, keeps_watches, calls: Arc::default() };
        let server = recorder.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(stream));
            }
        });
        recorder
    }

    pub(super) fn addr(&self) -> &str {
        &self.addr
    }

    pub(super) fn calls(&self) -> Vec<String> {
        self.lock().clone()
    }

    pub(super) fn has_seen(&self, part: &str) -> bool {
        self.lock().iter().any(|call| call.contains(part))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(self, stream: TcpStream) {
        let mut first = [0];
        if stream.peek(&mut first).await.is_ok() && first == [TLS_RECORD] {
            *self.lock() = vec![HANDSHAKE.to_owned()];
            return;
        }
        stream.set_nodelay(true).expect("it is a TCP socket");
        let service = service_fn(|call| std::future::ready(Ok::<_, Infallible>(self.open(call))));
        // A tool may exit without closing its streams.
        let _ = Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    fn open(
        &self,
        call: Request<Incoming>,
    ) -> Response<impl Body<Data = Bytes, Error = Infallible> + use<>> {
        let (frames, body) = mpsc::unbounded_channel();
        tokio::spawn(self.clone().follow(call, frames));
        let mut response = Response::new(StreamBody::new(UnboundedReceiverStream::new(body)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    /// Notes and answers the requests of one call.
    async fn follow(self, call: Request<Incoming>, frames: Frames) {
        let (head, mut body) = call.into_parts();
        let method = head.uri.path().trim_start_matches("/etcdserverpb.");
        let user = head.headers.get("token").map_or(&b"nobody"[..], HeaderValue::as_bytes);
        let mut unread = BytesMut::new();
        while let Some(request) = next_message(&mut body, &mut unread).await {
            if let Some(text) = described(method, &request) {
                self.lock().push(format!("{method} by {}: {text}", user.escape_ascii()));
            }
            let (responses, status) = match self.reply(method, &request) {
                Reply::Last(response) => (vec![response], Some("0")),
                Reply::More(responses) => (responses, None),
                Reply::Refusal => (Vec::new(), Some("3")),
            };
            for frame in responses.into_iter().map(message).chain(status.map(trailers)) {
                // The tool may be gone.
                let _ = frames.send(Ok(frame));
            }
            if status.is_some() {
                return;
            }
        }
    }

    fn reply(&self, method: &str, request: &[u8]) -> Reply {
        let header = HEADER;
        Reply::Last(match method {
            "Auth/Authenticate" => {
                let pb::AuthenticateRequest { name, password } = decoded(request);
                let token = format!("[{}|{}]", name.escape_default(), password.escape_default());
                pb::AuthenticateResponse { header, token }.encode_to_vec()
            }
            "KV/Range" => range().encode_to_vec(),
            "KV/RangeStream" => {
                pb::RangeStreamResponse { range_response: Some(range()) }.encode_to_vec()
            }
            // Nobody gets a lock or an office, for which a tool would run a command or wait.
            "KV/Txn" if session_put(request).is_some() => return Reply::Refusal,
            "Lease/LeaseGrant" => {
                pb::LeaseGrantResponse { header, id: LEASE, ttl: 60, ..Default::default() }
                    .encode_to_vec()
            }
            "Lease/LeaseKeepAlive" => {
                let pb::LeaseKeepAliveRequest { id } = decoded(request);
                let ttl = if id == LEASE { 60 } else { 0 };
                return Reply::More(vec![
                    pb::LeaseKeepAliveResponse { header, id, ttl }.encode_to_vec(),
                ]);
            }
            "Cluster/MemberAdd" => {
                let (member, members) = (Some(self.member()), vec![self.member()]);
                pb::MemberAddResponse { header, member, members }.encode_to_vec()
            }
            "Cluster/MemberList" => {
                pb::MemberListResponse { header, members: vec![self.member()] }.encode_to_vec()
            }
            "Maintenance/Status" => {
                pb::StatusResponse { header, leader: 1, db_size: 1, ..Default::default() }
                    .encode_to_vec()
            }
            "Watch/Watch" => return Reply::More(self.watch_responses(decoded(request))),
            // The header is the first field of every response.
            _ => pb::CompactionResponse { header }.encode_to_vec(),
        })
    }

    fn member(&self) -> pb::Member {
        let client_ur_ls = vec![format!("http://{}", self.addr)];
        pb::Member { id: 1, name: "only".into(), client_ur_ls, ..Default::default() }
    }

    fn watch_responses(&self, request: pb::WatchRequest) -> Vec<Vec<u8>> {
        let Some(RequestUnion::CreateRequest(_)) = request.request_union else { return Vec::new() };
        let watch_id = i64::try_from(self.lock().len()).expect("there are few calls");
        let plain = pb::WatchResponse { header: HEADER, watch_id, ..Default::default() };
        let created = pb::WatchResponse { created: true, ..plain.clone() };
        let cancelled = pb::WatchResponse { canceled: true, compact_revision: 4, ..plain };
        let responses = [Some(created), (!self.keeps_watches).then_some(cancelled)];
        responses.iter().flatten().map(Message::encode_to_vec).collect()
    }
}

fn range() -> pb::RangeResponse {
    let kvs = vec![KeyValue { key: "key".into(), value: "value".into(), ..Default::default() }];
    pb::RangeResponse { header: HEADER, kvs, count: 1, more: false }
}

/// A request as text; `None` if no input decides whether or how often it is sent. A login shows in
/// the token of the requests after it.
fn described(method: &str, request: &[u8]) -> Option<String> {
    Some(match method {
        "Auth/Authenticate" | "Maintenance/Status" => return None,
        "Lease/LeaseKeepAlive" if decoded::<pb::LeaseKeepAliveRequest>(request).id == LEASE => {
            return None;
        }
        "KV/Range" | "KV/RangeStream" => format!("{:?}", decoded::<pb::RangeRequest>(request)),
        "KV/Txn" => match session_put(request) {
            Some(put) => format!("{put:?}"),
            None => format!("{:?}", decoded::<pb::TxnRequest>(request)),
        },
        "Watch/Watch" => match decoded::<pb::WatchRequest>(request).request_union? {
            RequestUnion::CancelRequest(_) => return None,
            request => format!("{request:?}"),
        },
        "Cluster/MemberAdd" => {
            let pb::MemberAddRequest { peer_ur_ls, is_learner } = decoded(request);
            format!("{:?}, learner: {is_learner}", as_stored(&peer_ur_ls))
        }
        "Cluster/MemberUpdate" => {
            let pb::MemberUpdateRequest { id, peer_ur_ls } = decoded(request);
            format!("{:?}, id: {id}", as_stored(&peer_ur_ls))
        }
        _ => request.escape_ascii().to_string(),
    })
}

/// The put with which a transaction joins a lock or an election. Its reads are each tool's own.
fn session_put(request: &[u8]) -> Option<pb::PutRequest> {
    match decoded::<pb::TxnRequest>(request).success.into_iter().next()?.request? {
        pb::request_op::Request::RequestPut(put) if put.lease == LEASE => Some(put),
        _ => None,
    }
}

/// Peer URLs as a server stores them: without blanks around them, and with a scheme in lower case.
fn as_stored(urls: &[String]) -> Vec<String> {
    let parts = urls.iter().map(|url| url.trim().split_once(':').unwrap_or(("", url)));
    parts.map(|(scheme, rest)| format!("{}:{rest}", scheme.to_lowercase())).collect()
}

fn decoded<M: Message + Default>(request: &[u8]) -> M {
    M::decode(request).expect("a tool sends valid requests")
}

async fn next_message(body: &mut Incoming, unread: &mut BytesMut) -> Option<Bytes> {
    loop {
        let length = unread.get(1..PREFIX).map(|mut length| length.get_u32() as usize);
        if let Some(length) = length.filter(|length| unread.len() >= PREFIX + length) {
            return Some(unread.split_to(PREFIX + length).freeze().slice(PREFIX..));
        }
        unread.extend_from_slice(body.frame().await?.ok()?.data_ref()?);
    }
}

fn message(response: Vec<u8>) -> Frame<Bytes> {
    let mut bytes = vec![0];
    bytes.put_u32(u32::try_from(response.len()).expect("responses are small"));
    bytes.extend(response);
    Frame::data(bytes.into())
}

fn trailers(status: &'static str) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static(status));
    Frame::trailers(trailers)
}
