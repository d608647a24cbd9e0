//! Typed calls to members that may be down, and the requests that most tests make.

use crate::wait::{TIMEOUT, until};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::io;
use std::pin::Pin;
use std::time::Duration;

pub use keel_load::rpc::Rpc;

/// Timeout of one attempt: a call that was forwarded to a dead leader never gets a response.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout of an attempt that is repeated. It outlasts a member's default request timeout: a write that is only slow
/// would be applied twice, and its repetitions would slow the member further.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// A future whose code is compiled here, and not again in each test program.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Makes one attempt, which may fail.
pub async fn call<R: Rpc>(addr: &str, request: &R) -> io::Result<R::Response> {
    call_within(CALL_TIMEOUT, addr, request).await
}

/// Like [`call`], with another timeout.
pub async fn call_within<R: Rpc>(
    timeout: Duration,
    addr: &str,
    request: &R,
) -> io::Result<R::Response> {
    Ok(decode::<R>(attempt(timeout, addr, R::PATH, &request.encode_to_vec()).await?))
}

/// Makes one attempt, which must succeed within [`TIMEOUT`].
pub async fn ask<R: Rpc>(addr: &str, request: &R) -> R::Response {
    match call_within(TIMEOUT, addr, request).await {
        Ok(response) => response,
        Err(error) => {
            panic!("expected that {addr} answers {} at the first attempt: {error}", R::PATH)
        }
    }
}

/// Repeats a call until it succeeds.
pub async fn retry<R: Rpc>(addr: &str, request: &R) -> R::Response {
    decode::<R>(repeat(RETRY_TIMEOUT, addr, R::PATH, &request.encode_to_vec()).await)
}

fn repeat<'a>(
    timeout: Duration,
    addr: &'a str,
    path: &'a str,
    request: &'a [u8],
) -> Boxed<'a, Bytes> {
    Box::pin(async move {
        let what = format!("{addr} answers {path}");
        until(&what, async || attempt(timeout, addr, path, request).await).await
    })
}

fn attempt<'a>(
    timeout: Duration,
    addr: &'a str,
    path: &'a str,
    request: &'a [u8],
) -> Boxed<'a, io::Result<Bytes>> {
    Box::pin(async move {
        tokio::time::timeout(timeout, once(addr, &Method::new(path), request)).await?
    })
}

fn decode<R: Rpc>(response: Bytes) -> R::Response {
    R::Response::decode(response).expect("the response has the type of its method")
}

/// Puts a text, with retries. Returns the revision.
pub async fn put(addr: &str, key: &str, value: &str) -> i64 {
    retry(addr, &put_request(key, value)).await.header.expect("a response has a header").revision
}

/// Reads a key's value linearizably, with retries.
pub async fn get(addr: &str, key: &str) -> Option<String> {
    let found = retry(addr, &get_request(key)).await;
    found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

/// A member's status, with retries.
pub async fn status(addr: &str) -> pb::StatusResponse {
    retry(addr, &pb::StatusRequest {}).await
}

/// A member's hash at a revision, or at its newest for 0. Retries until the member has reached the revision.
pub async fn hash_kv(addr: &str, revision: i64) -> pb::HashKvResponse {
    // This call is not forwarded, and takes time on a large state.
    let request = pb::HashKvRequest { revision }.encode_to_vec();
    decode::<pb::HashKvRequest>(repeat(TIMEOUT, addr, pb::HashKvRequest::PATH, &request).await)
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
