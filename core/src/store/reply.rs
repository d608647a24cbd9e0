//! The response to a request, which may hold the state that it is about.

use super::{Checkpoint, Cluster, View};
use crate::basics::{LeaseId, NodeId};
use crate::command::{AlarmKind, Command, DeleteReply, LeaseLife, PutReply, TxnReply, auth};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The successful response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The response to a put.
    Put(PutReply),
    /// The response to a delete.
    Delete(DeleteReply),
    /// The response to a transaction.
    Txn(TxnReply),
    /// The response to a compaction.
    Compact {
        /// The store's current revision.
        revision: i64,
    },
    /// The response to a lease grant.
    Grant {
        /// The lease's id.
        lease: LeaseId,
        /// The granted time to live, in seconds.
        ttl: i64,
        /// The store's current revision.
        revision: i64,
    },
    /// The response to a lease revocation.
    Revoke {
        /// The store's revision after the deletion of the lease's keys.
        revision: i64,
    },
    /// The response to a lease keep-alive.
    Renew {
        /// The lease's id.
        lease: LeaseId,
        /// The granted time to live, in seconds; zero if the lease is unknown.
        ttl: i64,
        /// The store's revision before the renewal.
        revision: i64,
    },
    /// The response to [`Input::RenewAll`](crate::Input::RenewAll): the granted time to live of
    /// each lease, in seconds. Zero means that this lease must be renewed by a request of its own.
    RenewAll(Vec<i64>),
    /// The remaining time to live of a lease; `None` if the lease is unknown.
    TimeToLive(Option<LeaseLife>),
    /// All leases, ordered by remaining time.
    Leases(Vec<LeaseId>),
    /// The alarms that an alarm command listed, raised or disarmed.
    Alarms(Vec<(NodeId, AlarmKind)>),
    /// The membership after a membership change.
    Members(Arc<Cluster>),
    /// The response to a request about users, roles or authentication.
    Auth {
        /// The response's content.
        answer: auth::AuthReply,
        /// The store's current revision.
        revision: i64,
    },
    /// The request succeeded and its response has no content.
    Done,
    /// The response to a linearizable read: the view to read from.
    Point(View),
    /// The response to a deletion or a transaction of many keys, which may be larger than the memory. It is
    /// still to be read from the state: with [`into_whole`](Reply::into_whole), on any thread.
    Large {
        /// The state after the write.
        view: View,
        /// The write.
        command: Arc<Command>,
    },
    /// All state that a snapshot holds.
    Export(Arc<Checkpoint>),
}

impl Reply {
    /// Reads a [large](Reply::Large) response into memory. Any other stays as it is.
    #[must_use]
    pub fn into_whole(self) -> Reply {
        let Reply::Large { view, command } = self else { return self };
        view.kv.outline_written(view.kv.mark(), command).finish().whole()
    }
}
