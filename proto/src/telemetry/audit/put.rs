//! The record of a put while authentication is off.
//!
//! All that its line says is in its request and its result, so no service adds to it. It lives in the
//! call's future, and needs neither the memory nor the lock of a [`CallRecord`](super::CallRecord).

use super::ClientInfo;
use super::keys::{KeyAction, KeyDetail, KeyList, NamedKey};
use super::line::{AuditLine, AuditedCall, RareFields};
use super::record::{CallRecorder, GONE};
use crate::messages::rpcs::Rpc;
use crate::messages::wire::etcdserverpb as pb;
use bytes::Bytes;
use keel_core::{Instant, LeaseId};
use std::sync::Arc;
use tonic::{Code, Status};

/// A put in progress. If it is dropped, its line says that the client has gone.
pub(crate) struct PutRecord {
    recorder: Arc<CallRecorder>,
    /// `None` once the call has ended.
    call: Option<AuditedCall>,
    key: Bytes,
    lease: LeaseId,
    value_bytes: usize,
}

impl PutRecord {
    /// Begins the record of a put, if it has a line or is counted.
    pub(crate) fn begin(
        rpc: &'static Rpc,
        recorder: &Arc<CallRecorder>,
        client: &Arc<ClientInfo>,
        begun: Instant,
        request: &pb::PutRequest,
    ) -> Option<PutRecord> {
        recorder.wants(rpc.writes).then(|| PutRecord {
            recorder: Arc::clone(recorder),
            call: Some(AuditedCall { rpc, client: Arc::clone(client), begun }),
            key: request.key.clone(),
            lease: LeaseId(request.lease),
            value_bytes: request.value.len(),
        })
    }

    /// Writes the line; only the first call has an effect.
    pub(crate) fn finish(&mut self, result: Result<&pb::PutResponse, &Status>) {
        match result {
            Ok(response) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                self.write(revision, Code::Ok, None);
            }
            Err(status) => self.fail(status.code(), status.message()),
        }
    }

    fn fail(&mut self, code: Code, message: &str) {
        if self.call.is_some() {
            let rare = RareFields { message: message.into(), ..RareFields::default() };
            self.write(0, code, rare.boxed());
        }
    }

    fn write(&mut self, revision: i64, code: Code, rare: Option<Box<RareFields>>) {
        let call @ Some(_) = self.call.take() else { return };
        let about = KeyDetail::of_put(self.lease);
        let (mut key, bytes, _) = NamedKey::new(Some(KeyAction::Put), &self.key, &[], about);
        let volume = key.add_volume(self.value_bytes);
        let time = self.recorder.timing.now();
        let line = AuditLine { time, call, code, revision, succeeded: None, rare };
        self.recorder.record(line, KeyList { keys: &[key], bytes }, volume, true);
    }
}

impl Drop for PutRecord {
    fn drop(&mut self) {
        self.fail(Code::Cancelled, GONE);
    }
}
