//! The one table from errors to etcd's gRPC codes and texts. Clients match the text.

use keel_core::Refusal;
use keel_core::store::auth::Denial;
use tonic::{Code, Status};

/// An invalid request, refused when it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadRequest {
    /// The key is empty.
    EmptyKey,
    /// An operation of a transaction is not set.
    KeyNotFound,
    /// `ignore_value` together with a value.
    ValueProvided,
    /// `ignore_lease` together with a lease.
    LeaseProvided,
    /// More operations than `--max-txn-ops`.
    TooManyOps,
    /// A transaction changes a key twice.
    DuplicateKey,
    /// The sort order or sort target is unknown.
    InvalidSortOption,
    /// The entry would be larger than `--max-request-bytes`.
    RequestTooLarge,
    /// A user or role whose name an etcd before 3.7 has taken, and which no entry of ours can name.
    NameNotUtf8,
    /// `client-api-version` metadata that is not UTF-8.
    InvalidClientApiVersion,
    /// A member's URLs are invalid.
    BadUrls,
    /// Learners do not serve this method.
    NotForLearners,
    /// A downgrade's target is not a version.
    DowngradeFormat,
    /// A downgrade's target is not the previous minor version.
    DowngradeTarget,
    /// A downgrade is in progress already.
    DowngradeInProgress,
    /// The cluster's version is not decided yet.
    NoClusterVersion,
    /// RangeStream with a sort order other than that of the keys.
    NoSortOrders,
    /// RangeStream with a revision filter.
    NoRevisionFilters,
}

impl BadRequest {
    /// etcd's code and text.
    #[must_use]
    pub fn status(self) -> Status {
        let (code, text) = match self {
            BadRequest::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
            BadRequest::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
            BadRequest::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
            BadRequest::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
            BadRequest::TooManyOps => {
                (Code::InvalidArgument, "etcdserver: too many operations in txn request")
            }
            BadRequest::DuplicateKey => {
                (Code::InvalidArgument, "etcdserver: duplicate key given in txn request")
            }
            BadRequest::InvalidSortOption => {
                (Code::InvalidArgument, "etcdserver: invalid sort option")
            }
            BadRequest::RequestTooLarge => {
                (Code::InvalidArgument, "etcdserver: request is too large")
            }
            BadRequest::NameNotUtf8 => {
                (Code::InvalidArgument, "etcdserver: name is not valid UTF-8")
            }
            BadRequest::InvalidClientApiVersion => {
                (Code::InvalidArgument, "etcdserver: invalid client api version")
            }
            BadRequest::BadUrls => {
                (Code::InvalidArgument, "etcdserver: given member URLs are invalid")
            }
            BadRequest::NotForLearners => {
                (Code::FailedPrecondition, "etcdserver: rpc not supported for learner")
            }
            BadRequest::DowngradeFormat => {
                (Code::InvalidArgument, "etcdserver: wrong downgrade target version format")
            }
            BadRequest::DowngradeTarget => {
                (Code::InvalidArgument, "etcdserver: invalid downgrade target version")
            }
            BadRequest::DowngradeInProgress => {
                (Code::FailedPrecondition, "etcdserver: cluster has a downgrade job in progress")
            }
            BadRequest::NoClusterVersion => {
                (Code::FailedPrecondition, "etcdserver: cluster version not found during downgrade")
            }
            BadRequest::NoSortOrders => {
                (Code::Unimplemented, "RangeStream does not support custom sort orders")
            }
            BadRequest::NoRevisionFilters => {
                (Code::Unimplemented, "RangeStream does not support revision filters")
            }
        };
        Status::new(code, text)
    }
}

impl From<BadRequest> for Status {
    fn from(bad: BadRequest) -> Status {
        bad.status()
    }
}

/// etcd's code and text for the auth errors.
fn denied(denial: Denial) -> (Code, &'static str) {
    match denial {
        Denial::NoRootUser => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
        Denial::NoRootRole => {
            (Code::FailedPrecondition, "etcdserver: root user does not have root role")
        }
        Denial::UserExists => (Code::FailedPrecondition, "etcdserver: user name already exists"),
        Denial::NoUserName => (Code::InvalidArgument, "etcdserver: user name is empty"),
        Denial::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
        Denial::RoleExists => (Code::FailedPrecondition, "etcdserver: role name already exists"),
        Denial::NoRoleName => (Code::InvalidArgument, "etcdserver: role name is empty"),
        Denial::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
        Denial::WrongPassword => (
            Code::InvalidArgument,
            "etcdserver: authentication failed, invalid user ID or password",
        ),
        Denial::PasswordNotWanted => {
            (Code::Unknown, "auth: authentication failed, password was given for no password user")
        }
        Denial::NoPermission => (Code::InvalidArgument, "etcdserver: permission not given"),
        Denial::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        Denial::RoleNotGranted => {
            (Code::FailedPrecondition, "etcdserver: role is not granted to the user")
        }
        Denial::PermissionNotGranted => {
            (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        Denial::NotEnabled => {
            (Code::FailedPrecondition, "etcdserver: authentication is not enabled")
        }
        Denial::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        Denial::InvalidManagement => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        Denial::OldRevision => (Code::InvalidArgument, "etcdserver: revision of auth store is old"),
    }
}

/// etcd's code and text for an error of the node.
#[must_use]
pub fn status(refusal: Refusal) -> Status {
    let (code, text) = match refusal {
        Refusal::Compacted => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
        }
        Refusal::FutureRevision => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Refusal::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        Refusal::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        Refusal::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Refusal::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        Refusal::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Refusal::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
        // etcd sends its client-side error here, which carries no code.
        Refusal::TooManyRequests => (Code::Unknown, "etcdserver: too many requests"),
        Refusal::TooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
        Refusal::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
        Refusal::NotLeader => (Code::FailedPrecondition, "etcdserver: not leader"),
        Refusal::LeaderChanged => (Code::Unavailable, "etcdserver: leader changed"),
        Refusal::NotPrimary => (Code::Unknown, "not a primary lessor"),
        Refusal::Timeout => (Code::Unavailable, "etcdserver: request timed out"),
        Refusal::TimeoutLeaderFailure => (
            Code::Unavailable,
            "etcdserver: request timed out, possibly due to previous leader failure",
        ),
        Refusal::TimeoutConnectionLost => {
            (Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost")
        }
        Refusal::TimeoutWaitApplied => (
            Code::Unavailable,
            "etcdserver: request timed out, waiting for the applied index took too long",
        ),
        Refusal::DeadlineExceeded => (Code::DeadlineExceeded, "context deadline exceeded"),
        Refusal::ProposalDropped => (Code::Unknown, "raft proposal dropped"),
        Refusal::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        Refusal::MemberExists => (Code::FailedPrecondition, "etcdserver: member ID already exist"),
        Refusal::PeerUrlExists => {
            (Code::FailedPrecondition, "etcdserver: Peer URLs already exists")
        }
        Refusal::TooManyLearners => {
            (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
        }
        Refusal::NotLearner => {
            (Code::FailedPrecondition, "etcdserver: can only promote a learner member")
        }
        Refusal::LearnerNotReady => (
            Code::FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        // etcd sends its client-side error here, which carries no code.
        Refusal::NotEnoughStarted => {
            (Code::Unknown, "etcdserver: re-configuration failed due to not enough started members")
        }
        Refusal::Unhealthy => (Code::Unavailable, "etcdserver: unhealthy cluster"),
        Refusal::BadTransferee => (Code::FailedPrecondition, "etcdserver: bad leader transferee"),
        Refusal::TransferTimeout => {
            (Code::Unknown, "etcdserver: request timed out, leader transfer took too long")
        }
        Refusal::Auth(denial) => denied(denial),
        Refusal::Canceled => (Code::Cancelled, "etcdserver: request canceled"),
        Refusal::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
    };
    Status::new(code, text)
}
