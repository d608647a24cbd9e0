//! The record of a call in progress, to which the services add what they learn.

use super::entry::{AuditEntry, ReadKeys};
use super::keys::{KeyAction, KeyDetail, KeyList};
use super::line::{AuditLine, AuditedCall, RareFields};
use super::{AuditLevel, AuditLog, AuditState, ClientInfo};
use crate::rpcs::{Kind, RPCS};
use crate::telemetry::timing::Timing;
use crate::telemetry::top::{CallCounts, CountedCall};
use keel_core::command::{Command, Txn, TxnReply};
use keel_core::{Instant, LeaseId, NodeId, Reply};
use keel_transport::metrics::CallObserver;
use keel_wire::messages::OBSERVER_HEADER;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tonic::codegen::http::HeaderMap;
use tonic::{Code, Request};

/// What a line says of a call whose response nobody waited for.
const GONE: &str = "the client has gone, or its deadline has passed; a change may have been made";
/// What a second line says of such a call, if it has changed more since.
const AFTERWARDS: &str = "done after the client had gone";

/// Where the records of calls go.
#[derive(Debug)]
pub(crate) struct CallRecorder {
    pub(crate) audit: AuditLog,
    pub(crate) counts: CallCounts,
    pub(crate) timing: Timing,
}

/// A call in progress; clones share it. The default record is that of a call without a line, and
/// takes nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallRecord(Option<Arc<ActiveCall>>);

struct ActiveCall {
    recorder: Arc<CallRecorder>,
    /// `None` once the call has ended.
    state: Mutex<Option<RecordState>>,
}

struct RecordState {
    entry: AuditEntry,
    /// The command that waits for its reply. It is described afterwards, since only the reply says
    /// which branch of a transaction was executed.
    proposed: Option<Arc<Command>>,
}

impl RecordState {
    /// What is known at the end of the call.
    fn into_entry(mut self) -> AuditEntry {
        if let Some(command) = &self.proposed {
            self.entry.describe(command, None);
        }
        self.entry
    }
}

impl fmt::Debug for ActiveCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActiveCall").finish_non_exhaustive()
    }
}

impl CallRecord {
    /// Begins the record of a call, if it has a line or is counted. A stream may be counted later.
    pub(crate) fn begin(
        rpc: Option<usize>,
        recorder: &Arc<CallRecorder>,
        client: &Arc<ClientInfo>,
        begun: Instant,
    ) -> CallRecord {
        let Some(rpc) = rpc.map(|at| &RPCS[at]) else { return CallRecord::default() };
        let (log, counts) = (recorder.log_for(rpc.writes), &recorder.counts);
        if log.is_none() && rpc.kind == Kind::Unary && !counts.are_wanted() {
            return CallRecord::default();
        }
        let mut entry = AuditEntry::new(AuditedCall { rpc, client: Arc::clone(client), begun });
        entry.reads = match log {
            Some(log) if log.level == AuditLevel::All => ReadKeys::Logged,
            _ if counts.are_wanted() => ReadKeys::Counted,
            _ => ReadKeys::Ignored,
        };
        let state = Mutex::new(Some(RecordState { entry, proposed: None }));
        CallRecord(Some(Arc::new(ActiveCall { recorder: Arc::clone(recorder), state })))
    }

    /// The record that came with a request.
    pub(crate) fn of<T>(request: &Request<T>) -> CallRecord {
        request.extensions().get::<CallRecord>().cloned().unwrap_or_default()
    }

    fn update(&self, change: impl FnOnce(&mut RecordState)) {
        if let Some(call) = &self.0
            && let Some(state) = &mut *call.lock()
        {
            change(state);
        }
    }

    /// Whether the call has a line or is counted.
    pub(crate) fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// The user whom the call was authenticated as.
    pub(crate) fn set_user(&self, user: &str) {
        self.update(|state| state.entry.user = Some(user.into()));
    }

    /// Notes that the call changes nothing, which its method does not tell.
    pub(crate) fn only_reads(&self) {
        self.update(|state| state.entry.writes = false);
    }

    /// Notes whether the call's headers say that it comes from `top` or the console.
    pub(crate) fn note_observer(&self, headers: &HeaderMap) {
        if self.is_active() && headers.contains_key(OBSERVER_HEADER) {
            self.update(|state| state.entry.is_observer = true);
        }
    }

    /// Adds a fact about the call.
    pub(crate) fn add_detail(&self, name: &'static str, value: &str) {
        self.update(|state| state.entry.add_detail(name, value));
    }

    /// The member that the call is about.
    pub(crate) fn add_member(&self, member: NodeId) {
        self.update(|state| state.entry.add_detail("member", member.to_string()));
    }

    /// The URLs that a member gets.
    pub(crate) fn add_urls(&self, urls: &[String]) {
        self.update(|state| state.entry.add_detail("urls", urls.join(",")));
    }

    /// Names keys that are read or watched, if that is logged.
    pub(crate) fn add_read(&self, done: KeyAction, key: &[u8], end: &[u8]) {
        self.update(|RecordState { entry, .. }| {
            if entry.reads != ReadKeys::Ignored {
                entry.keys.add(Some(done), key, end, KeyDetail::Nothing);
            }
        });
    }

    /// Names the key of a put.
    pub(crate) fn add_put(&self, key: &[u8], lease: LeaseId, value_bytes: usize) {
        self.update(|state| state.entry.add_put(key, lease, value_bytes));
    }

    /// Describes the response to a read.
    pub(crate) fn add_range(&self, revision: i64, volume: impl FnOnce() -> usize) {
        self.update(|RecordState { entry, .. }| {
            entry.revision = revision;
            entry.keys.add_volume(volume());
        });
    }

    /// Counts messages of a stream, and the bytes of their keys and values.
    pub(crate) fn count_messages(&self, messages: u64, volume: impl FnOnce() -> usize) {
        let Some(call) = &self.0 else { return };
        let CallRecorder { counts, timing, .. } = &*call.recorder;
        if !counts.are_wanted() {
            return;
        }
        let (now, bytes) = (timing.now(), volume() as u64);
        self.update(|RecordState { entry, .. }| {
            if !entry.is_counted() {
                return;
            }
            let (AuditedCall { rpc, client, .. }, user) = (&entry.call, entry.user.as_deref());
            counts.add(now, &CountedCall { rpc, client, user, calls: messages, bytes }, |_| {});
        });
    }

    /// Describes a transaction that only reads.
    pub(crate) fn add_read_txn(&self, txn: &Txn, reply: &TxnReply) {
        self.update(|RecordState { entry, .. }| {
            entry.txn(txn, Some(reply));
            entry.revision = reply.revision;
        });
    }

    /// Describes a command that was refused before it was proposed.
    pub(crate) fn refused(&self, command: &Command) {
        self.update(|state| state.entry.describe(command, None));
    }

    /// Keeps a command until its reply, or the end of the call, comes. A put is described already.
    pub(crate) fn proposed(&self, command: &Arc<Command>) {
        if !matches!(**command, Command::Put(_)) {
            self.update(|state| state.proposed = Some(Arc::clone(command)));
        }
    }

    /// Describes the proposed command by its reply.
    pub(crate) fn answered(&self, reply: Option<&Reply>) {
        self.update(|state| match (state.proposed.take(), reply) {
            (Some(command), reply) => state.entry.describe(&command, reply),
            (None, Some(Reply::Put(reply))) => state.entry.revision = reply.revision,
            (None, _) => {}
        });
    }

    /// What writes the line when the call ends or is dropped.
    pub(crate) fn observer(&self) -> Option<Arc<dyn CallObserver>> {
        Some(self.0.clone()?)
    }
}

impl CallObserver for ActiveCall {
    /// Writes the line; only the first call has an effect.
    fn ended(&self, code: Code, message: &str) {
        let state = self.lock().take();
        if let Some(state) = state {
            self.recorder.write(state.into_entry(), code, message);
        }
    }

    /// Writes the line of a call whose client has gone, unless it has one. Some calls go on, to delete
    /// what they wrote: that gets another line.
    fn dropped(&self) {
        if let Some(state) = &mut *self.lock() {
            let rest = RecordState { entry: state.entry.rest(), proposed: None };
            let entry = std::mem::replace(state, rest).into_entry();
            self.recorder.write(entry, Code::Cancelled, GONE);
        }
    }
}

impl ActiveCall {
    fn lock(&self) -> MutexGuard<'_, Option<RecordState>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallRecorder {
    /// The log, if such a call has a line.
    fn log_for(&self, writes: bool) -> Option<&AuditState> {
        self.audit.0.as_deref().filter(|log| writes || log.level == AuditLevel::All)
    }

    /// Whether such a call has a line or is counted.
    fn wants(&self, writes: bool) -> bool {
        self.log_for(writes).is_some() || self.counts.are_wanted()
    }

    /// Records a call that ends now.
    fn write(&self, entry: AuditEntry, code: Code, message: &str) {
        if !self.wants(entry.writes) {
            return;
        }
        let is_counted = entry.is_counted() && self.counts.are_wanted();
        let AuditEntry { call, writes, user, keys, succeeded, details, revision, .. } = entry;
        let rare = RareFields { user, more: keys.more, details, message: message.into() }.boxed();
        let time = self.timing.now();
        let line = AuditLine { time, call: Some(call), code, revision, succeeded, rare };
        if is_counted {
            count(&self.counts, &line, keys.list(), keys.volume);
        }
        if let Some(log) = self.log_for(writes) {
            log.queue.push(line, keys.list());
        }
    }
}

impl Drop for ActiveCall {
    /// Nothing works for the call any more.
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(state) = state.take_if(|state| state.entry.is_described()) {
            self.recorder.write(state.into_entry(), Code::Ok, AFTERWARDS);
        }
    }
}

/// Counts a call that has ended.
fn count(counts: &CallCounts, line: &AuditLine, keys: KeyList<'_>, volume: u32) {
    let Some(AuditedCall { rpc, client, begun }) = &line.call else { return };
    let user = line.rare.as_ref().and_then(|rare| rare.user.as_deref());
    let call = CountedCall { rpc, client, user, calls: 1, bytes: volume.into() };
    counts.add(line.time, &call, |more| {
        for key in keys.iter() {
            more.add_keys(key.key, key.end, key.volume.into());
        }
        if rpc.kind == Kind::Unary {
            let first = keys.iter().next().map_or(&[][..], |key| key.key);
            more.add_duration(&call, first, line.time.since(*begun));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_call_fits_four_cache_lines() {
        let counts_of_arc = 2 * size_of::<usize>();
        assert!(counts_of_arc + size_of::<ActiveCall>() <= 256, "{}", size_of::<ActiveCall>());
    }
}
