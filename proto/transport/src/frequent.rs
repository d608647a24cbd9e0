//! The calls that clients make all the time, which bypass HTTP's types: the unary ones of `KV`, and keep-alives.
//! Their responses are encoded into the connection's output.

use crate::rpcs::{self, RPCS};
use bytes::{BufMut, Bytes};
use http::{HeaderName, Method, Request, header};
use keel_wire::messages::convert::request::is_serializable;
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::{DecodeError, Message};
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;

/// How a call's messages are compressed.
pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// A message's length and whether it is compressed precede it.
pub const PREFIX: usize = 5;

/// A unary method of `KV`.
#[derive(Clone, Copy, Debug)]
pub struct KvMethod {
    /// Its position in the table of RPCs.
    pub rpc: usize,
    pub decode: fn(Bytes) -> Result<KvRequest, DecodeError>,
}

/// Its request.
#[derive(Debug)]
pub enum KvRequest {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Txn(pb::TxnRequest),
    DeleteRange(pb::DeleteRangeRequest),
}

/// Its response.
#[derive(Debug)]
pub enum KvResponse {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    Txn(pb::TxnResponse),
    DeleteRange(pb::DeleteRangeResponse),
}

/// What is sent for it.
#[derive(Debug)]
pub enum KvOutput {
    /// A message, and its length with the prefix.
    Small(KvResponse, usize),
    /// A message in pieces, and the trailers.
    Large(Body),
}

/// A call in progress.
pub type KvCall = Pin<Box<dyn Future<Output = Result<KvOutput, Status>>>>;

impl KvMethod {
    /// The method that a request calls, if it is one of these.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<KvMethod> {
        let rpc = plain_rpc(request)?;
        let decode: fn(Bytes) -> Result<KvRequest, DecodeError> =
            match (RPCS[rpc].service, RPCS[rpc].name) {
                ("etcdserverpb.KV", "Range") => |message| decode(message, KvRequest::Range),
                ("etcdserverpb.KV", "Put") => |message| decode(message, KvRequest::Put),
                ("etcdserverpb.KV", "Txn") => |message| decode(message, KvRequest::Txn),
                ("etcdserverpb.KV", "DeleteRange") => {
                    |message| decode(message, KvRequest::DeleteRange)
                }
                _ => return None,
            };
        Some(KvMethod { rpc, decode })
    }
}

/// The position of a request's method in the table of RPCs, if it is a gRPC call without compression.
fn plain_rpc<B>(request: &Request<B>) -> Option<usize> {
    let headers = request.headers();
    let kind = headers.get(header::CONTENT_TYPE)?;
    let is_plain = request.method() == Method::POST
        && kind.as_bytes().starts_with(b"application/grpc")
        && !headers.contains_key(ENCODING);
    rpcs::find_by_path(request.uri().path()).filter(|_| is_plain)
}

fn decode<M: Message + Default>(
    message: Bytes,
    request: fn(M) -> KvRequest,
) -> Result<KvRequest, DecodeError> {
    M::decode(message).map(request)
}

impl KvRequest {
    pub fn needs_quorum(&self) -> bool {
        match self {
            KvRequest::Range(range) => !range.serializable,
            KvRequest::Txn(txn) => !is_serializable(txn),
            KvRequest::Put(_) | KvRequest::DeleteRange(_) => true,
        }
    }
}

impl KvResponse {
    /// Appends the message with its prefix, which have this length together.
    pub(crate) fn write(&self, framed_len: usize, out: &mut Vec<u8>) {
        write_prefix(framed_len, out);
        match self {
            KvResponse::Range(response) => response.encode_raw(out),
            KvResponse::Put(response) => response.encode_raw(out),
            KvResponse::Txn(response) => response.encode_raw(out),
            KvResponse::DeleteRange(response) => response.encode_raw(out),
        }
    }
}

/// Appends the prefix of an uncompressed message; both have this length together.
fn write_prefix(framed_len: usize, out: &mut Vec<u8>) {
    out.put_u8(0);
    out.put_u32((framed_len - PREFIX) as u32);
}

/// `LeaseKeepAlive`, as its position in the table of RPCs.
#[derive(Clone, Copy, Debug)]
pub struct KeepAliveMethod(pub usize);

impl KeepAliveMethod {
    /// The method, if a request calls it.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<KeepAliveMethod> {
        let is_it = |rpc: &usize| {
            (RPCS[*rpc].service, RPCS[*rpc].name) == ("etcdserverpb.Lease", "LeaseKeepAlive")
        };
        plain_rpc(request).filter(is_it).map(KeepAliveMethod)
    }
}

/// A response of its stream.
pub struct KeepAliveResponse(pub pb::LeaseKeepAliveResponse);

impl KeepAliveResponse {
    /// The length of the message with its prefix.
    pub(crate) fn framed_len(&self) -> usize {
        PREFIX + self.0.encoded_len()
    }

    /// Appends the message with its prefix, which have this length together.
    pub(crate) fn write(&self, framed_len: usize, out: &mut Vec<u8>) {
        write_prefix(framed_len, out);
        self.0.encode_raw(out);
    }
}

/// A stream of keep-alives in progress.
pub trait KeepAliveCall {
    /// Takes the next bytes of the client. The call has to be polled afterwards.
    fn receive(&mut self, data: &[u8], ends: bool);

    /// The next response, or the status with which the call ends.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<KeepAliveResponse, Status>>;

    /// How many more bytes the client may send since the last call.
    fn take_read(&mut self) -> u32;

    /// The bytes of its requests that wait.
    fn memory(&self) -> usize;
}
