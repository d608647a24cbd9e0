//! What a line of the audit log says.

use super::ClientInfo;
use super::keys::{KeyDetail, NamedKeys};
use super::text::{DateText, fraction, number, quote, quote_bytes};
use crate::messages::rpcs::Rpc;
use crate::telemetry::metrics::code_name;
use bytes::Bytes;
use keel_core::auth::{Access, Request};
use keel_core::command::{
    AlarmAction, AlarmKind, Command, Delete, Op, OpReply, Put, Reply, Txn, TxnReply,
};
use keel_core::{LeaseId, NodeId};
use serde_json::Value;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// What is known of a call, or of a lease that has expired. Each call in progress has one, so its size
/// counts: the cache has lost it when the call ends.
#[derive(Debug)]
pub(super) struct AuditEntry {
    /// `None` for an expired lease.
    pub(super) call: Option<AuditedCall>,
    pub(super) reads: ReadKeys,
    pub(super) user: Option<String>,
    pub(super) keys: NamedKeys,
    /// Whether the compares of a transaction held.
    succeeded: Option<bool>,
    /// What the call is about besides keys.
    details: Vec<(&'static str, Value)>,
    /// The revision of the response's header; zero if it has none.
    pub(super) revision: i64,
}

#[derive(Clone, Debug)]
pub(super) struct AuditedCall {
    pub(super) rpc: &'static Rpc,
    pub(super) client: Arc<ClientInfo>,
}

/// What becomes of the keys that a call only reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKeys {
    Ignored,
    /// They are counted, and have no place in the line.
    Counted,
    Logged,
}

/// How a call has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallResult<'a> {
    pub(super) code: Code,
    pub(super) message: &'a str,
    pub(super) took: Duration,
}

impl AuditEntry {
    pub(super) fn of_call(rpc: &'static Rpc, client: &Arc<ClientInfo>) -> AuditEntry {
        AuditEntry::new(Some(AuditedCall { rpc, client: Arc::clone(client) }))
    }

    pub(super) fn of_expiry(lease: LeaseId) -> AuditEntry {
        let mut entry = AuditEntry::new(None);
        entry.add_detail("lease", lease_text(lease));
        entry
    }

    fn new(call: Option<AuditedCall>) -> AuditEntry {
        AuditEntry {
            call,
            reads: ReadKeys::Ignored,
            user: None,
            keys: NamedKeys::default(),
            succeeded: None,
            details: Vec::new(),
            revision: 0,
        }
    }

    /// An entry for what the same call does from now on.
    pub(super) fn rest(&self) -> AuditEntry {
        AuditEntry {
            user: self.user.clone(),
            reads: self.reads,
            ..AuditEntry::new(self.call.clone())
        }
    }

    /// Whether it names any key or fact.
    pub(super) fn is_described(&self) -> bool {
        self.keys.iter().next().is_some() || !self.details.is_empty()
    }

    /// Adds a fact; a later one of the same name replaces it.
    pub(super) fn add_detail(&mut self, name: &'static str, value: impl Into<Value>) {
        let value = value.into();
        match self.details.iter_mut().find(|(known, _)| *known == name) {
            Some(detail) => detail.1 = value,
            None => self.details.push((name, value)),
        }
    }

    /// Describes a command. Without a reply it is what the client wanted: both branches of a
    /// transaction count.
    pub(super) fn describe(&mut self, command: &Command, reply: Option<&Reply>) {
        match (command, reply) {
            (Command::Put(put), _) => self.put(put),
            (Command::Delete(delete), Some(Reply::Delete(reply))) => {
                self.delete(delete, KeyDetail::Deleted(reply.deleted));
            }
            (Command::Delete(delete), _) => self.delete(delete, KeyDetail::Nothing),
            (Command::Txn(txn), Some(Reply::Txn(reply))) => {
                self.succeeded = Some(reply.succeeded);
                self.txn(txn, Some(reply));
            }
            (Command::Txn(txn), _) => self.txn(txn, None),
            (Command::Compact { revision, .. }, _) => {
                self.add_detail("compacted", *revision);
            }
            (Command::Grant { lease, ttl }, _) => {
                self.add_detail("lease", lease_text(*lease));
                self.add_detail("ttl", *ttl);
            }
            (Command::Revoke { lease }, _) => self.add_detail("lease", lease_text(*lease)),
            (Command::Alarm { action, member, kind }, _) => self.alarm(*action, *member, *kind),
            (Command::Downgrade { target }, _) => self.add_detail("version", target.as_str()),
            (Command::Auth(request), _) => self.auth(request),
            // Members propose these by themselves.
            (
                Command::Checkpoint(_)
                | Command::Publish { .. }
                | Command::ClusterVersion(_)
                | Command::Range(_),
                _,
            ) => {}
        }
        self.revision = reply.map_or(0, revision);
    }

    fn put(&mut self, put: &Put) {
        let about = match put.lease {
            LeaseId::NONE => KeyDetail::Nothing,
            lease => KeyDetail::Lease(lease),
        };
        self.keys.add("put", &put.key, &[], about);
        self.keys.add_volume(put.value.len());
    }

    fn delete(&mut self, delete: &Delete, about: KeyDetail) {
        self.keys.add_range("delete", &delete.keys, about);
    }

    /// Names the keys of the branch that was executed, or of both if there is no reply.
    pub(super) fn txn(&mut self, txn: &Txn, reply: Option<&TxnReply>) {
        let Some(reply) = reply else {
            return txn.success.iter().chain(&txn.failure).for_each(|op| self.operation(op, None));
        };
        let executed = if reply.succeeded { &txn.success } else { &txn.failure };
        for (op, reply) in executed.iter().zip(&reply.replies) {
            self.operation(op, Some(reply));
        }
    }

    fn operation(&mut self, op: &Op, reply: Option<&OpReply>) {
        match (op, reply) {
            (Op::Put(put), _) => self.put(put),
            (Op::Delete(delete), Some(OpReply::Delete(reply))) => {
                self.delete(delete, KeyDetail::Deleted(reply.deleted));
            }
            (Op::Delete(delete), _) => self.delete(delete, KeyDetail::Nothing),
            (Op::Txn(txn), Some(OpReply::Txn(reply))) => self.txn(txn, Some(reply)),
            (Op::Txn(txn), _) => self.txn(txn, None),
            (Op::Range(range), reply) => {
                let done = match self.reads {
                    ReadKeys::Ignored => return,
                    ReadKeys::Counted => "",
                    ReadKeys::Logged => "read",
                };
                self.keys.add_range(done, &range.keys, KeyDetail::Nothing);
                if let Some(OpReply::Range(reply)) = reply {
                    self.keys.add_volume(reply.records.iter().map(Bytes::len).sum());
                }
            }
        }
    }

    fn alarm(&mut self, action: AlarmAction, member: NodeId, kind: Option<AlarmKind>) {
        let action = match action {
            AlarmAction::Get => return,
            AlarmAction::Activate => "raise",
            AlarmAction::Deactivate => "disarm",
        };
        let kind = match kind {
            Some(AlarmKind::NoSpace) => "NOSPACE",
            Some(AlarmKind::Corrupt) => "CORRUPT",
            None => "NONE",
        };
        self.add_detail("action", action);
        self.add_detail("alarm", kind);
        self.add_detail("member", member.to_string());
    }

    /// Names users and roles. A password is not even a hash here.
    fn auth(&mut self, request: &Request) {
        match request {
            Request::Enable | Request::Disable | Request::Status => {}
            Request::ListUsers | Request::ListRoles => {}
            Request::Authenticate { user, .. }
            | Request::AddUser { user, .. }
            | Request::GetUser { user }
            | Request::DeleteUser { user }
            | Request::ChangePassword { user, .. } => self.add_detail("name", user.as_str()),
            Request::GrantRole { user, role } | Request::RevokeRole { user, role } => {
                self.add_detail("name", user.as_str());
                self.add_detail("role", role.as_str());
            }
            Request::AddRole { role }
            | Request::GetRole { role }
            | Request::DeleteRole { role } => {
                self.add_detail("role", role.as_str());
            }
            Request::GrantPermission { role, permission } => {
                self.add_detail("role", role.as_str());
                if let Some(permission) = permission {
                    let done = match permission.access {
                        Access::Read => "read",
                        Access::Write => "write",
                        Access::ReadWrite => "readwrite",
                        Access::Unknown(_) => "unknown",
                    };
                    let (key, end) = (&permission.key, &permission.range_end);
                    self.keys.add(done, key, end, KeyDetail::Nothing);
                }
            }
            Request::RevokePermission { role, key, range_end } => {
                self.add_detail("role", role.as_str());
                self.keys.add("revoke", key, range_end, KeyDetail::Nothing);
            }
        }
    }

    /// Appends the line of a time since 1970.
    pub(super) fn write(
        &self,
        line: &mut String,
        dates: &mut DateText,
        time: Duration,
        result: Option<CallResult<'_>>,
    ) {
        line.push_str(r#"{"time":""#);
        dates.write(line, time);
        line.push('"');
        if let Some(user) = &self.user {
            line.push_str(r#","user":"#);
            quote(line, user);
        }
        match &self.call {
            Some(AuditedCall { rpc, client }) => {
                line.push_str(&client.fields);
                line.push_str(r#","method":"/"#);
                line.push_str(rpc.service);
                line.push('/');
                line.push_str(rpc.name);
                line.push('"');
            }
            None => line.push_str(r#","method":"lease expired""#),
        }
        self.write_keys(line);
        // Writing into a string cannot fail.
        for (name, value) in &self.details {
            let _ = write!(line, r#","{name}":"#);
            match value {
                Value::String(text) => quote(line, text),
                other => drop(write!(line, "{other}")),
            }
        }
        if let Some(succeeded) = self.succeeded {
            line.push_str(if succeeded { r#","succeeded":true"# } else { r#","succeeded":false"# });
        }
        if self.revision != 0 {
            line.push_str(r#","revision":"#);
            number(line, self.revision);
        }
        if let Some(CallResult { code, message, took }) = result {
            line.push_str(r#","code":""#);
            line.push_str(code_name(code));
            line.push('"');
            if !message.is_empty() {
                line.push_str(r#","message":"#);
                quote(line, message);
            }
            line.push_str(r#","seconds":"#);
            number(line, took.as_secs());
            line.push('.');
            fraction(line, took);
        }
        line.push_str("}\n");
    }

    fn write_keys(&self, line: &mut String) {
        let mut begin = r#","keys":["#;
        for key in self.keys.iter().filter(|key| !key.done.is_empty()) {
            line.push_str(begin);
            line.push_str("{\"");
            line.push_str(key.done);
            line.push_str("\":");
            quote_bytes(line, key.key);
            if !key.end.is_empty() {
                line.push_str(r#","end":"#);
                quote_bytes(line, key.end);
            }
            if key.cut {
                line.push_str(r#","cut":true"#);
            }
            let _ = match key.about {
                KeyDetail::Nothing => Ok(()),
                KeyDetail::Lease(lease) => write!(line, r#","lease":"{}""#, lease_text(lease)),
                KeyDetail::Deleted(count) => write!(line, r#","deleted":{count}"#),
            };
            line.push('}');
            begin = ",";
        }
        if begin == "," {
            line.push(']');
        }
        if self.keys.more > 0 {
            let _ = write!(line, r#","more":{}"#, self.keys.more);
        }
    }
}

/// A lease's id as `etcdctl` shows it.
fn lease_text(lease: LeaseId) -> String {
    format!("{:016x}", lease.0)
}

/// The revision in a reply.
fn revision(reply: &Reply) -> i64 {
    match reply {
        Reply::Put(reply) => reply.revision,
        Reply::Delete(reply) => reply.revision,
        Reply::Txn(reply) => reply.revision,
        Reply::Compact { revision }
        | Reply::Grant { revision, .. }
        | Reply::Revoke { revision }
        | Reply::Auth { revision, .. } => *revision,
        _ => 0,
    }
}
