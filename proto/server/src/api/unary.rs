//! Answers the calls of the service `KV` that clients make all the time, without HTTP's types or
//! streams: the request is whole, and a small response is encoded into the connection's output.
//!
//! tonic answers every other call, also of these methods: those with compressed messages, and with
//! invalid ones.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::pieces::{Outlined, WithRecords};
use super::{GRPC_OVERHEAD, Services};
use crate::admission::Account;
use crate::rpcs::{self, RPCS};
use crate::telemetry::audit::ClientInfo;
use bytes::{BufMut, Bytes};
use http::{Method, Request, header};
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::{DecodeError, Message};
use std::pin::Pin;
use std::sync::Arc;
use tonic::body::Body;
use tonic::{Code, Status};

/// A message's length and whether it is compressed precede it.
pub(super) const PREFIX: usize = 5;

/// Such a method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KvMethod {
    /// Its position in the table of RPCs.
    rpc: usize,
    decode: fn(Bytes) -> Result<KvRequest, DecodeError>,
}

/// Its request.
#[derive(Debug)]
enum KvRequest {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Txn(pb::TxnRequest),
    DeleteRange(pb::DeleteRangeRequest),
}

/// Its response.
#[derive(Debug)]
pub(crate) enum KvResponse {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    Txn(pb::TxnResponse),
    DeleteRange(pb::DeleteRangeResponse),
}

/// What is sent for it.
#[derive(Debug)]
pub(crate) enum KvOutput {
    /// A message, and its length with the prefix.
    Small(KvResponse, usize),
    /// A message in pieces, and the trailers.
    Large(Body),
}

/// A call in progress.
pub(crate) type KvCall = Pin<Box<dyn Future<Output = Result<KvOutput, Status>>>>;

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
pub(super) fn plain_rpc<B>(request: &Request<B>) -> Option<usize> {
    let headers = request.headers();
    let kind = headers.get(header::CONTENT_TYPE)?;
    let is_plain = request.method() == Method::POST
        && kind.as_bytes().starts_with(b"application/grpc")
        && !headers.contains_key(super::ENCODING);
    rpcs::find_by_path(request.uri().path()).filter(|_| is_plain)
}

fn decode<M: Message + Default>(
    message: Bytes,
    request: fn(M) -> KvRequest,
) -> Result<KvRequest, DecodeError> {
    M::decode(message).map(request)
}

impl KvRequest {
    fn needs_quorum(&self) -> bool {
        let is_local = |op: &pb::RequestOp| matches!(&op.request, Some(pb::request_op::Request::RequestRange(range)) if range.serializable);
        match self {
            KvRequest::Range(range) => !range.serializable,
            KvRequest::Txn(txn) => !txn.success.iter().chain(&txn.failure).all(is_local),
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

impl Services {
    /// The largest request of these methods, with its prefix.
    pub(crate) fn framed_max(&self) -> usize {
        PREFIX + self.context.info.request_bytes + GRPC_OVERHEAD
    }

    /// Begins a call with a whole body. `None` if that is no valid message, which tonic explains to the
    /// client.
    pub(crate) fn begin_kv<B>(
        &self,
        method: KvMethod,
        request: &Request<B>,
        body: &Bytes,
        (client, account): (&Arc<ClientInfo>, &Account),
    ) -> Option<KvCall> {
        let message = whole_message(body, self.framed_max())?;
        let message = (method.decode)(message).ok()?;
        let begun = self.begin(Some(method.rpc), request, client);
        let context = Arc::clone(&self.context);
        let done = begun.done;
        let mut checked = context.check_call(request, Some(true));
        if context.is_redirecting() && (message.needs_quorum() || context.handle.is_damaged()) {
            checked = checked.and_then(|()| context.redirect(&RPCS[method.rpc], request, body));
        }
        if let Err(status) = checked.and_then(|()| context.refuse_if_damaged(&RPCS[method.rpc])) {
            done.end(&status);
            return Some(Box::pin(std::future::ready(Err(status))));
        }
        let mut by = CallerIdentity::of(request.headers(), request.extensions());
        (by.span, by.record) = (begun.span, begun.record);
        let account = account.clone();
        macro_rules! call {
            ($response:path, $served:expr) => {
                Box::pin(async move {
                    let result =
                        $served.and_then(|answer| output(answer, $response, &account, &context));
                    match &result {
                        Ok(_) => done.end_unary(Code::Ok, ""),
                        Err(status) => done.end_unary(status.code(), status.message()),
                    }
                    result
                })
            };
        }
        Some(match message {
            KvRequest::Range(request) => {
                call!(KvResponse::Range, context.serve_range(by, request).await)
            }
            KvRequest::Put(request) => {
                call!(KvResponse::Put, context.serve_put(by, request).await)
            }
            KvRequest::Txn(request) => {
                call!(KvResponse::Txn, context.serve_txn(by, request).await)
            }
            KvRequest::DeleteRange(request) => {
                call!(KvResponse::DeleteRange, context.serve_delete(by, request).await)
            }
        })
    }
}

fn output<T: WithRecords>(
    answer: Outlined<T>,
    small: fn(T) -> KvResponse,
    account: &Account,
    context: &ServiceContext,
) -> Result<KvOutput, Status> {
    Ok(match answer.small_len() {
        Some(len) => KvOutput::Small(small(answer.message), PREFIX + len),
        None => {
            KvOutput::Large(answer.into_pieces(account, &context.handle.latest().kv)?.into_body())
        }
    })
}

/// Appends the prefix of an uncompressed message; both have this length together.
pub(super) fn write_prefix(framed_len: usize, out: &mut Vec<u8>) {
    out.put_u8(0);
    out.put_u32((framed_len - PREFIX) as u32);
}

/// An uncompressed message within the limit, if the body is that alone.
fn whole_message(body: &Bytes, most: usize) -> Option<Bytes> {
    let ([compressed, length @ ..], message) = body.split_first_chunk::<PREFIX>()?;
    let length = u32::from_be_bytes(*length) as usize;
    let is_whole = *compressed == 0 && message.len() == length && body.len() <= most;
    is_whole.then(|| body.slice(PREFIX..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_uncompressed_message_within_the_limit_is_taken() {
        let messages: [(&[u8], Option<&[u8]>); 7] = [
            (&[0, 0, 0, 0, 3, 1, 2, 3], Some(&[1, 2, 3])),
            (&[0, 0, 0, 0, 0], Some(&[])),
            (&[1, 0, 0, 0, 3, 1, 2, 3], None),
            (&[0, 0, 0, 0, 3, 1, 2], None),
            (&[0, 0, 0, 0, 3, 1, 2, 3, 4], None),
            (&[0, 0, 0, 0, 4, 1, 2, 3, 4], None),
            (&[0, 0, 0], None),
        ];
        for (body, expected) in messages {
            let message = whole_message(&Bytes::from_static(body), PREFIX + 3);
            assert_eq!(message.as_deref(), expected, "{body:?}");
        }
    }
}
