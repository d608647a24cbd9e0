//! Records the duration of requests of the service `KV`, and reports slow ones.

use super::ServiceContext;
use super::pieces::Outlined;
use crate::telemetry::metrics::RequestKind;
use crate::telemetry::timing::{self, RequestSummary};
use bytes::Bytes;
use keel_core::Instant;
use keel_core::command::Kind;
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::Message;
use std::time::Duration;
use tonic::Status;

impl ServiceContext {
    /// Records a range read, successful or not.
    pub(super) fn record_range(
        &self,
        request: &pb::RangeRequest,
        begun: Instant,
        answer: &Result<Outlined<pb::RangeResponse>, Status>,
    ) {
        let timing = &self.info.timing;
        let took = timing.since(begun);
        self.metrics.request(RequestKind::Range, answer.is_ok(), took);
        let slow = timing.read("read-only range ", took, || {
            let response = answer.as_ref().map(|answer| {
                let (count, size) = (records(answer, 0, &answer.message), size(answer));
                format!("range_response_count:{count} size:{size}")
            });
            (timing::range(request), response.unwrap_or_default(), error_message(answer))
        });
        if slow {
            self.metrics.slow_apply();
        }
        timing.request("/etcdserverpb.KV/Range", took, || {
            let answer = answer.as_ref().ok();
            Some(RequestSummary {
                request_count: 0,
                request_bytes: request.encoded_len(),
                response_count: answer.map_or(0, |answer| answer.message.count),
                response_bytes: answer.map_or(0, size),
                content: timing::range(request),
            })
        });
    }

    /// Records a read-only transaction, successful or not.
    pub(super) fn record_read_txn(
        &self,
        request: &pb::TxnRequest,
        begun: Instant,
        answer: &Result<Outlined<pb::TxnResponse>, Status>,
    ) {
        let timing = &self.info.timing;
        let took = timing.since(begun);
        self.metrics.request(RequestKind::ReadonlyTxn, answer.is_ok(), took);
        let slow = timing.read("read-only txn ", took, || {
            let response = answer.as_ref().map(|answer| {
                let counts = answer.message.responses.iter().enumerate().filter_map(|(nth, op)| {
                    match &op.response {
                        Some(pb::response_op::Response::ResponseRange(range)) => {
                            Some(format!("range_response_count:{}", records(answer, nth, range)))
                        }
                        _ => None,
                    }
                });
                let counts = counts.collect::<Vec<_>>().join(" ");
                format!("responses:<{counts}> size:{}", size(answer))
            });
            (timing::txn(request), response.unwrap_or_default(), error_message(answer))
        });
        if slow {
            self.metrics.slow_apply();
        }
        timing.request("/etcdserverpb.KV/Txn", took, || {
            let ops = match answer.as_ref().is_ok_and(|answer| answer.message.succeeded) {
                true => &request.success,
                false => &request.failure,
            };
            Some(RequestSummary {
                request_count: i64::try_from(ops.len()).unwrap_or(i64::MAX),
                request_bytes: ops.iter().map(Message::encoded_len).sum(),
                response_count: 0,
                response_bytes: answer.as_ref().map_or(0, size),
                content: timing::txn(request),
            })
        });
    }

    /// Records a change, whether it has a result or not; `entry` is its log entry.
    pub(super) fn record_change(&self, kind: Kind, entry: &Bytes, took: Duration, success: bool) {
        self.metrics.request(RequestKind::Change(kind), success, took);
        let method = match kind {
            Kind::Put => "/etcdserverpb.KV/Put",
            Kind::Delete => "/etcdserverpb.KV/DeleteRange",
            Kind::Txn => "/etcdserverpb.KV/Txn",
            Kind::Compact => "/etcdserverpb.KV/Compact",
            // Calls of the other services are reported where they are dispatched.
            _ => return,
        };
        self.info.timing.request(method, took, || timing::change(entry));
    }
}

/// The number of records in the `nth` range of a response.
fn records<T>(answer: &Outlined<T>, nth: usize, range: &pb::RangeResponse) -> usize {
    answer.lists.get(nth).map_or(range.kvs.len(), |list| list.len())
}

fn size<T: Message>(answer: &Outlined<T>) -> usize {
    answer.message.encoded_len() + answer.listed_bytes()
}

fn error_message<T>(answer: &Result<T, Status>) -> String {
    answer.as_ref().err().map_or(String::new(), |status| status.message().to_owned())
}
