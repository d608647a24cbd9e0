//! Typed calls, and the requests that most tests make. A call is made once, unless its test names the errors that
//! it expects: a helper that repeated any error would hide a wrong refusal.

use crate::wait::{TIMEOUT, until};
use bytes::Bytes;
use h2::client::SendRequest;
use keel_load::http2::{Conn, ConnectionEvent, dial};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::error::Error;
use std::pin::{Pin, pin};
use std::time::Duration;
use tonic::{Code, Status};

pub use keel_load::rpc::Rpc;

/// Timeout of a call that may fail: one that was forwarded to a dead leader gets no response for long.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The errors of a call that meets the loss of a leader. A write may have been applied all the same.
pub const DURING_ELECTION: &[&str] = &[
    "etcdserver: request timed out",
    "etcdserver: leader changed",
    "etcdserver: no leader",
    "raft proposal dropped",
];
/// The refusal of a membership change until the members have been connected for 5 s.
pub const UNTIL_CONNECTED: &[&str] = &["etcdserver: unhealthy cluster"];
/// The refusal to promote a learner that is behind.
pub const UNTIL_CAUGHT_UP: &[&str] = &["can only promote a learner member which is in sync"];
/// The error of a member that has not opened its port yet.
pub const UNTIL_LISTENING: &[&str] = &["Connection refused"];

/// The length of the flag and the size before a message of gRPC.
const PREFIX_BYTES: usize = 5;

type AnyError = Box<dyn Error + Send + Sync>;

/// A future whose code is compiled here, and not again in each test program.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Makes one attempt, which may fail.
pub async fn call<R: Rpc>(addr: &str, request: &R) -> Result<R::Response, Status> {
    call_within(CALL_TIMEOUT, addr, request).await
}

/// Like [`call`], with another timeout.
pub async fn call_within<R: Rpc>(
    timeout: Duration,
    addr: &str,
    request: &R,
) -> Result<R::Response, Status> {
    Ok(decode::<R>(attempt(timeout, addr, R::PATH, &request.encode_to_vec()).await?))
}

/// Makes one attempt, which must succeed.
pub async fn ask<R: Rpc>(addr: &str, request: &R) -> R::Response {
    retry(addr, request, &[]).await
}

/// Repeats a call while its error has one of these texts. Any other error fails the test.
pub async fn retry<R: Rpc>(addr: &str, request: &R, expected: &[&str]) -> R::Response {
    decode::<R>(repeat(addr, R::PATH, &request.encode_to_vec(), expected).await)
}

fn repeat<'a>(
    addr: &'a str,
    path: &'a str,
    request: &'a [u8],
    expected: &'a [&str],
) -> Boxed<'a, Bytes> {
    Box::pin(async move {
        let what = format!("{addr} answers {path}");
        let check = |error: &Status| {
            let is_expected = expected.iter().any(|text| error.message().contains(text));
            assert!(
                is_expected,
                "expected that {what}, but got {:?}: {}",
                error.code(),
                error.message()
            );
        };
        until(&what, async || attempt(TIMEOUT, addr, path, request).await.inspect_err(check)).await
    })
}

fn attempt<'a>(
    timeout: Duration,
    addr: &'a str,
    path: &'a str,
    request: &'a [u8],
) -> Boxed<'a, Result<Bytes, Status>> {
    Box::pin(async move {
        match tokio::time::timeout(timeout, connect_and_call(addr, path, request)).await {
            Ok(result) => result.map_err(Status::from_error),
            Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
        }
    })
}

/// One call on a connection of its own. No other task drives that, so it is closed on return: a member that stops
/// would wait for it.
async fn connect_and_call(addr: &str, path: &str, request: &[u8]) -> Result<Bytes, AnyError> {
    let (sender, connection) = h2::client::handshake(dial(addr).await?).await?;
    let mut call = pin!(exchange(sender, path, request));
    tokio::select! {
        result = &mut call => result,
        // The call then gets the rest of its response, or the connection's error.
        _ = connection => call.await,
    }
}

async fn exchange(
    mut sender: SendRequest<Bytes>,
    path: &str,
    request: &[u8],
) -> Result<Bytes, AnyError> {
    let head = hyper::Request::post(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let (response, mut upload) = sender.send_request(head.body(())?, false)?;
    let len = u32::try_from(request.len())?.to_be_bytes();
    upload.send_data([&[0][..], &len, request].concat().into(), true)?;

    let (head, mut download) = response.await?.into_parts();
    // A refusal has no body, and a reset may follow it if the request is still on its way.
    if let Some(refusal) = Status::from_header_map(&head.headers) {
        return Err(refusal.into());
    }
    let mut message = Vec::new();
    while let Some(piece) = download.data().await.transpose()? {
        download.flow_control().release_capacity(piece.len())?;
        message.extend_from_slice(&piece);
    }
    match download.trailers().await?.as_ref().and_then(Status::from_header_map) {
        Some(status) if status.code() == Code::Ok => Ok(Bytes::from(message).slice(PREFIX_BYTES..)),
        Some(status) => Err(status.into()),
        None => Err(format!("the response is {}, without a status of gRPC", head.status).into()),
    }
}

fn decode<R: Rpc>(response: Bytes) -> R::Response {
    R::Response::decode(response).expect("the response has the type of its method")
}

/// Puts a text. Returns the revision.
pub async fn put(addr: &str, key: &str, value: &str) -> i64 {
    put_despite(&[], addr, key, value).await
}

/// Like [`put`], and [repeats](retry) it after these errors.
pub async fn put_despite(expected: &[&str], addr: &str, key: &str, value: &str) -> i64 {
    let response = retry(addr, &put_request(key, value), expected).await;
    response.header.expect("a response has a header").revision
}

/// Reads a key's value linearizably.
pub async fn get(addr: &str, key: &str) -> Option<String> {
    let found = ask(addr, &get_request(key)).await;
    found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

/// A member's status.
pub async fn status(addr: &str) -> pb::StatusResponse {
    ask(addr, &pb::StatusRequest {}).await
}

/// A member's hash at a revision, or at its newest for 0. Waits until the member has reached the revision.
pub async fn hash_kv(addr: &str, revision: i64) -> pb::HashKvResponse {
    retry(addr, &pb::HashKvRequest { revision }, &["is a future revision"]).await
}

/// A request that puts a text.
pub fn put_request(key: &str, value: &str) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    pb::PutRequest { key, value, ..Default::default() }
}

/// A request that puts a value of this many bytes.
pub fn sized_put_request(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { value: vec![b'v'; bytes].into(), ..put_request(key, "") }
}

/// A request for one key.
pub fn get_request(key: &str) -> pb::RangeRequest {
    range_request(key, "")
}

/// A request for the keys from `key` up to, but without, `end`.
pub fn range_request(key: &str, end: &str) -> pb::RangeRequest {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// A transaction that makes these puts.
pub fn txn_request(puts: Vec<pb::PutRequest>) -> pb::TxnRequest {
    let op = |put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    pb::TxnRequest { success: puts.into_iter().map(op).collect(), ..Default::default() }
}

/// A request that creates a watch of one key.
pub fn watch_request(key: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}

/// A watch of one key, on a connection of its own.
pub struct KeyWatch(Conn);

impl KeyWatch {
    /// Creates the watch, and waits for the confirmation.
    pub async fn create(addr: &str, key: &str) -> KeyWatch {
        let mut conn = Conn::connect(addr).await.expect("the member accepts connections");
        let stream = conn.open(&pb::WatchRequest::method());
        conn.send(stream, &watch_request(key).encode_to_vec());
        let mut watch = KeyWatch(conn);
        assert!(watch.next_response().await.created, "expected that {addr} confirms the watch");
        watch
    }

    /// Waits for the next response.
    pub async fn next_response(&mut self) -> pb::WatchResponse {
        match tokio::time::timeout(TIMEOUT, self.0.next()).await {
            Ok(Ok(ConnectionEvent::Message(_, message))) => decode::<pb::WatchRequest>(message),
            other => panic!("expected a response of the watch, but got {other:?}"),
        }
    }
}

/// Sends a renewal on each of so many new streams, and returns the time to live in each response.
pub async fn renew_at_once(addr: &str, lease: i64, streams: usize) -> Vec<i64> {
    let mut conn = Conn::connect(addr).await.expect("the member listens");
    for _ in 0..streams {
        let stream = conn.open(&pb::LeaseKeepAliveRequest::method());
        conn.send(stream, &pb::LeaseKeepAliveRequest { id: lease }.encode_to_vec());
    }
    let mut ttls = Vec::new();
    while ttls.len() < streams {
        let event = tokio::time::timeout(TIMEOUT, conn.next()).await.expect("responses come");
        let Ok(ConnectionEvent::Message(_, response)) = event else {
            panic!("{event:?} after {} responses", ttls.len())
        };
        ttls.push(pb::LeaseKeepAliveResponse::decode(response).expect("it is valid").ttl);
    }
    ttls
}
