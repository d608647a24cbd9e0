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
use crate::rpcs::RPCS;
use crate::telemetry::audit::ClientInfo;
use bytes::Bytes;
use http::Request;
use keel_transport::frequent::{KvCall, KvMethod, KvOutput, KvRequest, KvResponse, PREFIX};
use std::sync::Arc;
use tonic::{Code, Status};

impl Services {
    /// The largest request of these methods, with its prefix.
    pub(crate) fn framed_max(&self) -> usize {
        PREFIX + self.context.info.request_bytes + GRPC_OVERHEAD
    }

    /// Begins a call with a whole body. `None` if that is no valid message, which tonic explains to the
    /// client, or if the call may have to be refused with a reset of its stream.
    pub(crate) fn begin_kv<B>(
        &self,
        method: KvMethod,
        request: &Request<B>,
        body: &Bytes,
        (client, account): (&Arc<ClientInfo>, &Account),
    ) -> Option<KvCall> {
        if self.context.refuses_any_client() {
            return None;
        }
        let message = whole_message(body, self.framed_max())?;
        let message = (method.decode)(message).ok()?;
        let begun = self.begin(Some(method.rpc), request, client);
        let context = Arc::clone(&self.context);
        let done = begun.done;
        if let Err(status) =
            context.admit_call(&RPCS[method.rpc], request, message.needs_quorum(), body)
        {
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
