//! Requests and responses in the core's own types.
//!
//! `proto` parses a request into these types once, when it arrives; after that, no request can be
//! malformed. Keys and values are slices of the request's buffer.

pub mod auth;
mod change;
mod cost;
mod entry;
mod member;

pub use change::{Change, ChangeStep};
pub(crate) use cost::{adds_data, begins_compaction};
pub use cost::{cost, put_cost};
pub use entry::{Entry, EntryKind, HardState, Payload, Proposal, RawEntry, Write};
pub use member::Member;

use crate::basics::{LeaseId, NodeId, Revision};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use auth::Denial;
use bytes::Bytes;
use core::fmt;

/// The keys that a request covers: etcd's `key` and `range_end`, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Exactly this key (`range_end` empty).
    One(Bytes),
    /// `from <= key < to`; empty when `to <= from`.
    Span {
        /// The first key.
        from: Bytes,
        /// The end of the range, exclusive.
        to: Bytes,
    },
    /// This key and all keys after it (`range_end` is one zero byte).
    From(Bytes),
    /// Every key (`key` and `range_end` are one zero byte each).
    All,
}

impl Keys {
    /// Whether the range covers `key`.
    #[must_use]
    pub fn contain(&self, key: &[u8]) -> bool {
        match self {
            Keys::One(one) => one == key,
            Keys::Span { from, to } => from <= key && key < to.as_ref(),
            Keys::From(from) => from <= key,
            Keys::All => true,
        }
    }

    /// The lower end of the range, inclusive.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        match self {
            Keys::One(key) | Keys::From(key) | Keys::Span { from: key, .. } => key,
            Keys::All => &[],
        }
    }
}

/// What a committed entry does to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Put one key.
    Put(Put),
    /// Delete keys.
    Delete(Delete),
    /// Evaluate the compares, then execute one of two lists of operations.
    Txn(Txn),
    /// Discard the history before a revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: i64,
        /// Reply only once the old versions are removed from memory.
        physical: bool,
    },
    /// Create a lease. Its id is chosen before the command is proposed.
    Grant {
        /// The lease's id.
        lease: LeaseId,
        /// The requested time to live, in seconds.
        ttl: i64,
    },
    /// Revoke a lease and delete its keys.
    Revoke {
        /// The lease's id.
        lease: LeaseId,
    },
    /// A lease checkpoint: leases and their remaining time to live, in seconds.
    Checkpoint(Vec<(LeaseId, i64)>),
    /// Read or change the replicated set of alarms.
    Alarm {
        /// List, raise or disarm.
        action: AlarmAction,
        /// The member that the alarm belongs to; taken from the request unchecked.
        member: NodeId,
        /// The alarm's type; `None` means all types in a `Get`.
        kind: Option<AlarmKind>,
    },
    /// Publish a member's name and client URLs.
    Publish {
        /// The member's id.
        member: NodeId,
        /// The member's name.
        name: String,
        /// The URLs that the member advertises to clients.
        client_urls: Vec<String>,
    },
    /// Set the cluster version, as `major.minor.0`.
    ClusterVersion(String),
    /// Start a downgrade to a version. An empty target ends the downgrade.
    Downgrade {
        /// The target version, as `major.minor.0`.
        target: String,
    },
    /// A range read that was proposed through the log. It changes nothing.
    Range(Box<Range>),
    /// Read or change users and roles, or enable and disable authentication.
    Auth(Box<auth::Request>),
}

impl Command {
    /// The command's kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Command::Put(_) => Kind::Put,
            Command::Delete(_) => Kind::Delete,
            Command::Txn(_) => Kind::Txn,
            Command::Compact { .. } => Kind::Compact,
            Command::Grant { .. } => Kind::Grant,
            Command::Revoke { .. } => Kind::Revoke,
            Command::Checkpoint(_) => Kind::Checkpoint,
            Command::Alarm { .. } => Kind::Alarm,
            Command::Publish { .. } => Kind::Publish,
            Command::ClusterVersion(_) => Kind::ClusterVersion,
            Command::Downgrade { .. } => Kind::Downgrade,
            Command::Range(_) => Kind::Range,
            Command::Auth(request) => request.kind(),
        }
    }
}

/// The kinds of commands, for counters and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// [`Command::Put`].
    Put,
    /// [`Command::Delete`].
    Delete,
    /// [`Command::Txn`].
    Txn,
    /// [`Command::Compact`].
    Compact,
    /// [`Command::Grant`].
    Grant,
    /// [`Command::Revoke`].
    Revoke,
    /// [`Command::Checkpoint`].
    Checkpoint,
    /// [`Command::Alarm`].
    Alarm,
    /// [`Command::Publish`].
    Publish,
    /// [`Command::ClusterVersion`].
    ClusterVersion,
    /// [`Command::Downgrade`].
    Downgrade,
    /// [`Command::Range`].
    Range,
    /// [`auth::Request::Authenticate`].
    Authenticate,
    /// [`auth::Request::Enable`].
    AuthEnable,
    /// [`auth::Request::Disable`].
    AuthDisable,
    /// [`auth::Request::Status`].
    AuthStatus,
    /// [`auth::Request::AddUser`].
    AddUser,
    /// [`auth::Request::GetUser`].
    GetUser,
    /// [`auth::Request::ListUsers`].
    ListUsers,
    /// [`auth::Request::DeleteUser`].
    DeleteUser,
    /// [`auth::Request::ChangePassword`].
    ChangePassword,
    /// [`auth::Request::GrantRole`].
    GrantRole,
    /// [`auth::Request::RevokeRole`].
    RevokeRole,
    /// [`auth::Request::AddRole`].
    AddRole,
    /// [`auth::Request::GetRole`].
    GetRole,
    /// [`auth::Request::ListRoles`].
    ListRoles,
    /// [`auth::Request::DeleteRole`].
    DeleteRole,
    /// [`auth::Request::GrantPermission`].
    GrantPermission,
    /// [`auth::Request::RevokePermission`].
    RevokePermission,
}

impl Kind {
    /// All kinds, each at the index of its discriminant.
    pub const ALL: [Kind; 29] = [
        Kind::Put,
        Kind::Delete,
        Kind::Txn,
        Kind::Compact,
        Kind::Grant,
        Kind::Revoke,
        Kind::Checkpoint,
        Kind::Alarm,
        Kind::Publish,
        Kind::ClusterVersion,
        Kind::Downgrade,
        Kind::Range,
        Kind::Authenticate,
        Kind::AuthEnable,
        Kind::AuthDisable,
        Kind::AuthStatus,
        Kind::AddUser,
        Kind::GetUser,
        Kind::ListUsers,
        Kind::DeleteUser,
        Kind::ChangePassword,
        Kind::GrantRole,
        Kind::RevokeRole,
        Kind::AddRole,
        Kind::GetRole,
        Kind::ListRoles,
        Kind::DeleteRole,
        Kind::GrantPermission,
        Kind::RevokePermission,
    ];
}

/// Put one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease to attach, or [`LeaseId::NONE`].
    pub lease: LeaseId,
    /// Return the previous version.
    pub prev_kv: bool,
    /// Keep the key's current value.
    pub ignore_value: bool,
    /// Keep the key's current lease.
    pub ignore_lease: bool,
}

/// Delete keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delete {
    /// The keys to delete.
    pub keys: Keys,
    /// Return the deleted versions.
    pub prev_kv: bool,
}

/// A transaction: compares, and the two lists of operations that they choose between.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions; all must hold for `success`.
    pub compares: Vec<Compare>,
    /// The operations if all compares hold.
    pub success: Vec<Op>,
    /// The operations if a compare fails.
    pub failure: Vec<Op>,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Read keys.
    Range(Range),
    /// Put a key.
    Put(Put),
    /// Delete keys.
    Delete(Delete),
    /// A nested transaction.
    Txn(Txn),
}

/// One condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys to compare; the condition must hold for each of them.
    pub keys: Keys,
    /// The comparison operator.
    pub relation: Relation,
    /// The value to compare with. Its variant names the field of the key that is compared.
    pub operand: Operand,
}

/// The operator of a compare: the key's field stands on the left, the operand on the right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Equal.
    Equal,
    /// Greater.
    Greater,
    /// Less.
    Less,
    /// Not equal.
    NotEqual,
    /// A value that etcd does not define: the condition always holds.
    Unknown,
}

/// The operand of a compare; the variant is the compare's target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operand {
    /// The key's version: the number of puts since its creation.
    Version(i64),
    /// The key's creation revision.
    Create(i64),
    /// The key's modification revision.
    Mod(i64),
    /// The key's value, compared byte by byte.
    Value(Bytes),
    /// The lease that the key is attached to.
    Lease(i64),
    /// A target that etcd does not define: compares zero with zero.
    Unknown,
}

/// Read keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The keys to read.
    pub keys: Keys,
    /// The revision to read at; zero or less means the current one.
    pub revision: i64,
    /// The maximum number of keys to return; zero or less means no limit.
    pub limit: i64,
    /// The sort order.
    pub order: SortOrder,
    /// The field to sort by.
    pub target: SortTarget,
    /// Return the keys without their values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// The smallest modification revision to return; zero means no bound.
    pub min_mod: i64,
    /// The largest modification revision to return; zero means no bound.
    pub max_mod: i64,
    /// The smallest creation revision to return; zero means no bound.
    pub min_create: i64,
    /// The largest creation revision to return; zero means no bound.
    pub max_create: i64,
}

impl Range {
    /// A read of all `keys` at the current revision, in key order.
    #[must_use]
    pub fn of(keys: Keys) -> Range {
        Range {
            keys,
            revision: 0,
            limit: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod: 0,
            max_mod: 0,
            min_create: 0,
            max_create: 0,
        }
    }
}

/// The sort order of a range response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortOrder {
    /// Not specified: ascending.
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// The field that a range response is sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    Key,
    /// The key's version.
    Version,
    /// The creation revision.
    Create,
    /// The modification revision.
    Mod,
    /// The value, byte by byte.
    Value,
}

/// The action of an alarm command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmAction {
    /// List alarms.
    Get,
    /// Raise an alarm.
    Activate,
    /// Disarm an alarm.
    Deactivate,
}

/// The types of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The space quota is exhausted: puts and lease grants are refused.
    NoSpace,
    /// The members' data differs: writes are refused.
    Corrupt,
}

code!(enum AlarmKind { 1 NoSpace, 2 Corrupt });

/// A stored version of a key: an encoded `mvccpb.KeyValue`, the same bytes in the history and on
/// the wire. A tombstone's record holds only the key.
pub type Record = Bytes;

/// The response to a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutReply {
    /// The main revision of the put.
    pub revision: i64,
    /// The previous version, if it was requested and exists.
    pub prev: Option<Record>,
}

/// The response to a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteReply {
    /// The revision of the surrounding write transaction if that has changed anything so far;
    /// otherwise the store's revision before it.
    pub revision: i64,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted versions in key order, if requested.
    pub prevs: Vec<Record>,
}

/// The response to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnReply {
    /// The store's revision after the transaction.
    pub revision: i64,
    /// Whether all compares held.
    pub succeeded: bool,
    /// The responses to the operations of the executed branch, in their order.
    pub replies: Vec<OpReply>,
}

/// The response to one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpReply {
    /// The response to a read.
    Range(RangeReply),
    /// The response to a put.
    Put(PutReply),
    /// The response to a delete.
    Delete(DeleteReply),
    /// The response to a nested transaction; etcd leaves its header empty.
    Txn(TxnReply),
}

/// The response to a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeReply {
    /// The store's revision at the time of the read.
    pub revision: i64,
    /// The versions found. With `keys_only` they are encoded again without the value.
    pub records: Vec<Record>,
    /// Whether the limit left out keys.
    pub more: bool,
    /// The number of keys in the range, before filters and limit.
    pub count: i64,
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Refusal {
        Refusal::Auth(denial)
    }
}

/// The state of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseLife {
    /// The lease's id.
    pub lease: LeaseId,
    /// The granted time to live, in seconds.
    pub granted: i64,
    /// The remaining time in whole seconds, truncated; zero or less if the lease has expired and is
    /// not revoked yet.
    pub remaining: i64,
    /// The attached keys, if requested.
    pub keys: Vec<Bytes>,
}

/// A change of the key space, as watchers receive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision of the change.
    pub revision: Revision,
    /// Whether the change is a deletion.
    pub tombstone: bool,
    /// The stored record. A deletion's record holds only the key: its `mod_revision` in the
    /// response comes from `revision.main`.
    pub record: Record,
    /// The key, a slice of the record.
    pub key: Bytes,
    /// The key's version at the previous main revision, unless it is compacted or a tombstone, or
    /// the change creates the key. As in etcd, earlier changes of the same main revision are not
    /// considered.
    pub prev: Option<Record>,
    /// The lease of the version right before this change, which may belong to the same main
    /// revision.
    pub lease_before: LeaseId,
}

/// The errors of the API. `proto` maps them to etcd's status codes and texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The requested revision has been compacted.
    Compacted,
    /// The requested revision is in the future.
    FutureRevision,
    /// `ignore_value` or `ignore_lease` was set and the key does not exist.
    KeyNotFound,
    /// The lease does not exist.
    LeaseNotFound,
    /// The lease id is in use.
    LeaseExists,
    /// The requested time to live is above etcd's limit.
    LeaseTtlTooLarge,
    /// The space quota is exhausted.
    NoSpace,
    /// A corruption alarm is raised.
    Corrupt,
    /// Too many committed entries wait to be applied.
    TooManyRequests,
    /// The request is larger than the limit.
    TooLarge,
    /// There is no leader.
    NoLeader,
    /// This member is not the leader.
    NotLeader,
    /// The leader changed while the request waited.
    LeaderChanged,
    /// This member's lessor is not the primary one: only the leader's is.
    NotPrimary,
    /// The request timed out. Its outcome is unknown.
    Timeout,
    /// The request timed out, possibly because the previous leader failed.
    TimeoutLeaderFailure,
    /// The request timed out, possibly because the connection to a quorum was lost.
    TimeoutConnectionLost,
    /// Waiting for committed entries to be applied took too long.
    TimeoutWaitApplied,
    /// The request timed out while no leader was known. The command was never proposed.
    DeadlineExceeded,
    /// Raft dropped the proposal.
    ProposalDropped,
    /// The member does not exist, or it was removed.
    MemberNotFound,
    /// The member id is in use.
    MemberExists,
    /// A peer URL belongs to another member.
    PeerUrlExists,
    /// The cluster has the maximum number of learners.
    TooManyLearners,
    /// The member to promote is not a learner.
    NotLearner,
    /// The learner's log is too far behind the leader's for a promotion.
    LearnerNotReady,
    /// Too few voters have started for this membership change.
    NotEnoughStarted,
    /// Too few voters are connected for this membership change.
    Unhealthy,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The leadership transfer timed out.
    TransferTimeout,
    /// Authentication failed, or permission is denied.
    Auth(Denial),
    /// The client canceled the request.
    Canceled,
    /// The server is stopping.
    Stopped,
}

/// Only its name. Clients expect etcd's texts, which `keel-proto` has.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl core::error::Error for Refusal {}
