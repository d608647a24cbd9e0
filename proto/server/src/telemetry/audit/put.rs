//! The record of a put while authentication is off.
//!
//! All that its line says is in its request and its result, so no service adds to it. It lives in the
//! call's future, and needs neither the memory nor the lock of a [`CallRecord`](super::CallRecord).

use super::ClientInfo;
use super::keys::{KeyAction, KeyDetail, KeyList, NamedKey};
use super::line::{AuditLine, AuditedCall, RareFields};
use super::record::{CallRecorder, GONE};
use crate::rpcs::Rpc;
use keel_core::{Instant, LeaseId};
use keel_wire::messages::wire::etcdserverpb as pb;
use smallvec::SmallVec;
use std::sync::Arc;
use tonic::Code;

/// A put in progress. If it is dropped, its line says that the client has gone.
pub(crate) struct PutRecord {
    recorder: Arc<CallRecorder>,
    /// `None` once the call has ended.
    call: Option<AuditedCall>,
    key: NamedKey,
    /// Copied while the request is in the cache.
    key_bytes: SmallVec<[u8; 48]>,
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
        if !recorder.wants(rpc.writes) {
            return None;
        }
        let recorder = Arc::clone(recorder);
        let call = Some(AuditedCall { rpc, client: Arc::clone(client), begun });
        let about = KeyDetail::of_put(LeaseId(request.lease));
        let (mut key, bytes, _) = NamedKey::new(Some(KeyAction::Put), &request.key, &[], about);
        key.add_volume(request.value.len());
        Some(PutRecord { recorder, call, key, key_bytes: SmallVec::from_slice(bytes) })
    }

    /// Writes the line of a put whose reply came at `time`.
    pub(crate) fn succeed(&mut self, response: &pb::PutResponse, time: Instant) {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        self.write(time, revision, Code::Ok, None);
    }

    /// Writes the line of a put that fails now, unless it has one.
    pub(crate) fn fail(&mut self, code: Code, message: &str) {
        if self.call.is_some() {
            let rare = RareFields { message: message.into(), ..RareFields::default() };
            self.write(self.recorder.timing.now(), 0, code, rare.boxed());
        }
    }

    fn write(&mut self, time: Instant, revision: i64, code: Code, rare: Option<Box<RareFields>>) {
        let call = Some(self.call.take().expect("a call ends once"));
        let line = AuditLine { time, call, code, revision, succeeded: None, rare };
        let keys = KeyList { keys: std::slice::from_ref(&self.key), bytes: &self.key_bytes };
        self.recorder.record(line, keys, self.key.volume, true);
    }
}

impl Drop for PutRecord {
    fn drop(&mut self) {
        self.fail(Code::Cancelled, GONE);
    }
}
