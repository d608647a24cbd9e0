//! The record of a put while authentication is off.
//!
//! All that its line says is in its request and its result, so no service adds to it. It lives in the
//! call's future, and needs neither the memory nor the lock of a [`CallRecord`](super::CallRecord).

use super::ClientInfo;
use super::entry::AuditEntry;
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
    rpc: &'static Rpc,
    /// `None` once the call has ended.
    client: Option<Arc<ClientInfo>>,
    begun: Instant,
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
            rpc,
            client: Some(Arc::clone(client)),
            begun,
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
                self.write(revision, Code::Ok, "");
            }
            Err(status) => self.write(0, status.code(), status.message()),
        }
    }

    fn write(&mut self, revision: i64, code: Code, message: &str) {
        let Some(client) = self.client.take() else { return };
        let mut entry = AuditEntry::of_call(self.rpc, client);
        entry.add_put(&self.key, self.lease, self.value_bytes);
        entry.revision = revision;
        self.recorder.write(entry, self.begun, code, message);
    }
}

impl Drop for PutRecord {
    fn drop(&mut self) {
        self.write(0, Code::Cancelled, GONE);
    }
}
