//! What is learnt about a call while it runs.

use super::keys::{KeyAction, KeyDetail, NamedKeys};
use super::line::{AuditedCall, lease_text};
use bytes::Bytes;
use keel_core::command::{AlarmAction, AlarmKind, Command, Delete, Op, OpReply, Txn, TxnReply};
use keel_core::store::auth::{Access, Request};
use keel_core::{LeaseId, NodeId, Reply};
use serde_json::Value;

/// What is known of a call. Each call in progress has one, so its size counts: the cache has lost it when
/// the call ends.
#[derive(Debug)]
pub(super) struct AuditEntry {
    pub(super) call: AuditedCall,
    /// Whether the call changes something, or tries to.
    pub(super) writes: bool,
    /// Whether it comes from a tool that shows the counts of calls.
    pub(super) is_observer: bool,
    pub(super) reads: ReadKeys,
    pub(super) user: Option<Box<str>>,
    pub(super) keys: NamedKeys,
    /// Whether the compares of a transaction held.
    pub(super) succeeded: Option<bool>,
    /// What the call is about besides keys.
    pub(super) details: Vec<(&'static str, Value)>,
    /// The revision of the response's header; zero if it has none.
    pub(super) revision: i64,
}

/// What becomes of the keys that a call only reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKeys {
    Ignored,
    /// They are counted, and have no place in the line.
    Counted,
    Logged,
}

impl AuditEntry {
    pub(super) fn new(call: AuditedCall) -> AuditEntry {
        AuditEntry {
            writes: call.rpc.writes,
            call,
            is_observer: false,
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
            writes: self.writes,
            is_observer: self.is_observer,
            reads: self.reads,
            ..AuditEntry::new(self.call.clone())
        }
    }

    /// Whether `top` shows the call. No client can keep a write from it.
    pub(super) fn is_counted(&self) -> bool {
        self.writes || !self.is_observer
    }

    /// Whether it names any key or fact.
    pub(super) fn is_described(&self) -> bool {
        !self.keys.list().keys.is_empty() || !self.details.is_empty()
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
            // Its request was described, which is the same whatever the reply.
            (Command::Put(_), _) => {}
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

    pub(super) fn add_put(&mut self, key: &[u8], lease: LeaseId, value_bytes: usize) {
        self.keys.add(Some(KeyAction::Put), key, &[], KeyDetail::of_put(lease));
        self.keys.add_volume(value_bytes);
    }

    fn delete(&mut self, delete: &Delete, about: KeyDetail) {
        self.keys.add_range(Some(KeyAction::Delete), &delete.keys, about);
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
            (Op::Put(put), _) => self.add_put(&put.key, put.lease, put.value.len()),
            (Op::Delete(delete), Some(OpReply::Delete(reply))) => {
                self.delete(delete, KeyDetail::Deleted(reply.deleted));
            }
            (Op::Delete(delete), _) => self.delete(delete, KeyDetail::Nothing),
            (Op::Txn(txn), Some(OpReply::Txn(reply))) => self.txn(txn, Some(reply)),
            (Op::Txn(txn), _) => self.txn(txn, None),
            (Op::Range(range), reply) => {
                let done = match self.reads {
                    ReadKeys::Ignored => return,
                    ReadKeys::Counted => None,
                    ReadKeys::Logged => Some(KeyAction::Read),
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
                        Access::Read => KeyAction::Read,
                        Access::Write => KeyAction::Write,
                        Access::ReadWrite => KeyAction::ReadWrite,
                        Access::Unknown(_) => KeyAction::Unknown,
                    };
                    let (key, end) = (&permission.key, &permission.range_end);
                    self.keys.add(Some(done), key, end, KeyDetail::Nothing);
                }
            }
            Request::RevokePermission { role, key, range_end } => {
                self.add_detail("role", role.as_str());
                self.keys.add(Some(KeyAction::Revoke), key, range_end, KeyDetail::Nothing);
            }
        }
    }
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
