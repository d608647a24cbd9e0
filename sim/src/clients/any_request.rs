//! Random requests of every kind and shape that the API admits, up to its limits. Their keys lie
//! apart from those of the client model, whose operations are checked one by one.

use crate::machine::random::Random;
use crate::run::history::UNMODELLED_PREFIX as PREFIX;
use bytes::Bytes;
use keel_core::limits::{LEASE_TTL_MAX, NAME_BYTES_MAX, TXN_OPS_MAX};
use keel_core::store::mvcc::{KvView, record};
use keel_wire::messages::convert::request;
use keel_wire::messages::pb::authpb;
use keel_wire::messages::wire::etcdserverpb as pb;
use pb::compare::TargetUnion;
use pb::request_op::Request;

/// The number of keys that most requests share.
const KEYS: u64 = 8;
/// The number of leases, of users and of roles.
const NAMES: u64 = 3;

/// The deletion of all their keys.
pub(crate) fn delete_all() -> pb::InternalRaftRequest {
    delete_from(PREFIX.to_string().into())
}

/// The deletion of all but the first, if there are many.
pub(crate) fn delete_all_but_one(store: &KvView) -> Option<pb::InternalRaftRequest> {
    let (key, range_end) = (PREFIX.to_string().into(), "\0".into());
    let all = pb::RangeRequest { key, range_end, limit: 2, ..Default::default() };
    let all = request::range(all).expect("it has a key");
    let found = store.range(&all).expect("the newest revision is not compacted");
    (found.count.unsigned_abs() > KEYS).then(|| delete_from(record::key(&found.records[1])))
}

fn delete_from(key: Bytes) -> pb::InternalRaftRequest {
    let delete = pb::DeleteRangeRequest { key, range_end: "\0".into(), prev_kv: false };
    pb::InternalRaftRequest { delete_range: Some(delete), ..Default::default() }
}

/// Draws requests for a store.
pub(crate) struct AnyRequest<'a> {
    pub(crate) random: &'a mut Random,
    /// The store's revision, around which requests name revisions.
    pub(crate) revision: i64,
    /// The most bytes of a large key or value; zero if there are none.
    pub(crate) large: u64,
}

impl AnyRequest<'_> {
    /// A change of keys or leases.
    pub(crate) fn write(&mut self) -> pb::InternalRaftRequest {
        let mut request = pb::InternalRaftRequest::default();
        match self.random.below(20) {
            0..5 => request.put = Some(self.put()),
            5 => request.delete_range = Some(self.delete()),
            6 | 7 => {
                let ttl = *self.random.pick(&[-1, 1, 3, 400, LEASE_TTL_MAX, LEASE_TTL_MAX + 1]);
                request.lease_grant = Some(pb::LeaseGrantRequest { id: self.lease(), ttl });
            }
            8 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: self.lease() }),
            9 => {
                let (revision, physical) = (self.past(), self.random.happens(500));
                request.compaction = Some(pb::CompactionRequest { revision, physical });
            }
            10 => request.txn = Some(self.txn_at_a_limit()),
            _ => request.txn = Some(self.txn(2, Self::any_operation)),
        }
        request
    }

    /// A write that takes several steps: it puts many keys with one lease or none, or deletes them.
    pub(crate) fn bulk_write(&mut self, hundreds: u64) -> pb::InternalRaftRequest {
        let lease = if self.random.happens(500) { self.lease() } else { 0 };
        let op = |request| pb::RequestOp { request: Some(request) };
        let txn = |success| pb::TxnRequest { success, ..Default::default() };
        let put = |nth| {
            let key = format!("{PREFIX}/bulk/{nth}").into();
            op(Request::RequestPut(pb::PutRequest {
                key,
                lease,
                prev_kv: true,
                ..Default::default()
            }))
        };
        let hundred = |nth: u64| {
            op(Request::RequestTxn(txn((100 * nth..100 * nth + 100).map(put).collect())))
        };
        let mut ops: Vec<_> = (0..hundreds.max(1)).map(hundred).collect();
        ops.insert(1, op(Request::RequestRange(self.range())));
        match self.random.below(4) {
            0 => delete_all(),
            _ => pb::InternalRaftRequest { txn: Some(txn(ops)), ..Default::default() },
        }
    }

    /// A transaction that only reads.
    pub(crate) fn read_only_txn(&mut self) -> pb::TxnRequest {
        self.txn(0, |any, _| Request::RequestRange(any.range()))
    }

    /// A request about users, roles or tokens.
    pub(crate) fn auth(&mut self) -> pb::InternalRaftRequest {
        let (name, role) = (self.name("user"), self.name("role"));
        // Base64, as in an entry; nobody verifies it here.
        let hashed_password = String::from(*self.random.pick(&["aGFzaA==", "b3RoZXI="]));
        let (key, range_end) = self.keys();
        let mut it = pb::InternalRaftRequest::default();
        match self.random.below(30) {
            0..4 => {
                let options =
                    Some(authpb::UserAddOptions { no_password: self.random.happens(100) });
                let user =
                    pb::AuthUserAddRequest { name, hashed_password, options, ..Default::default() };
                it.auth_user_add = Some(user);
            }
            4..7 => it.auth_role_add = Some(pb::AuthRoleAddRequest { name: role }),
            7..9 => {
                it.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest { user: name, role })
            }
            9..15 => {
                let perm_type = *self.random.pick(&[0, 1, 2, 2]);
                let perm = Some(authpb::Permission { perm_type, key, range_end });
                it.auth_role_grant_permission =
                    Some(pb::AuthRoleGrantPermissionRequest { name: role, perm });
            }
            15 => {
                it.auth_role_revoke_permission =
                    Some(pb::AuthRoleRevokePermissionRequest { role, key, range_end })
            }
            16 => it.auth_user_revoke_role = Some(pb::AuthUserRevokeRoleRequest { name, role }),
            17 => it.auth_user_delete = Some(pb::AuthUserDeleteRequest { name }),
            18 => it.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role }),
            19 => {
                let change = pb::AuthUserChangePasswordRequest {
                    name,
                    hashed_password,
                    ..Default::default()
                };
                it.auth_user_change_password = Some(change);
            }
            20 => it.auth_disable = Some(pb::AuthDisableRequest {}),
            21 => match self.random.below(5) {
                0 => it.auth_user_get = Some(pb::AuthUserGetRequest { name }),
                1 => it.auth_role_get = Some(pb::AuthRoleGetRequest { role }),
                2 => it.auth_user_list = Some(pb::AuthUserListRequest {}),
                3 => it.auth_role_list = Some(pb::AuthRoleListRequest {}),
                _ => it.auth_status = Some(pb::AuthStatusRequest {}),
            },
            _ => {
                let name = if self.random.happens(500) { name } else { String::from("root") };
                let simple_token = format!("{:016x}", self.random.number());
                it.authenticate = Some(pb::InternalAuthenticateRequest {
                    name,
                    simple_token,
                    ..Default::default()
                });
            }
        }
        it
    }

    /// One of a few ids, which are negative as no other lease's.
    pub(crate) fn lease(&mut self) -> i64 {
        i64::MIN + self.random.below(NAMES).cast_signed()
    }

    /// A read with any options.
    pub(crate) fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.keys();
        let mut seldom = |per_mille| if self.random.happens(per_mille) { self.past() } else { 0 };
        pb::RangeRequest {
            revision: seldom(300),
            min_mod_revision: seldom(100),
            max_mod_revision: seldom(100),
            min_create_revision: seldom(100),
            max_create_revision: seldom(100),
            key,
            range_end,
            limit: *self.random.pick(&[0, 0, 1, 3]),
            sort_order: *self.random.pick(&[0, 0, 1, 2]),
            sort_target: *self.random.pick(&[0, 0, 1, 2, 3, 4]),
            keys_only: self.random.happens(200),
            count_only: self.random.happens(100),
            serializable: false,
        }
    }

    /// A transaction with up to `depth` levels inside it.
    fn txn(&mut self, depth: u64, operation: fn(&mut Self, u64) -> Request) -> pb::TxnRequest {
        let mut list = |most| -> Vec<pb::RequestOp> {
            (0..self.random.below(most)).map(|_| op(operation(self, depth))).collect()
        };
        let (success, failure) = (list(5), list(3));
        let compare = (0..self.random.below(3)).map(|_| self.compare()).collect();
        pb::TxnRequest { compare, success, failure }
    }

    fn any_operation(&mut self, depth: u64) -> Request {
        match self.random.below(8) {
            0 | 1 => Request::RequestRange(self.range()),
            2 | 3 => Request::RequestDeleteRange(self.delete()),
            4 if depth > 0 => Request::RequestTxn(self.txn(depth - 1, Self::any_operation)),
            _ => Request::RequestPut(self.put()),
        }
    }

    /// A transaction with the most operations, or with the most levels.
    fn txn_at_a_limit(&mut self) -> pb::TxnRequest {
        let of = |success| pb::TxnRequest { success, ..Default::default() };
        if self.random.happens(500) {
            let innermost = of(vec![op(Request::RequestPut(self.put()))]);
            return (1..TXN_OPS_MAX)
                .fold(innermost, |inner, _| of(vec![op(Request::RequestTxn(inner))]));
        }
        let group = self.random.below(KEYS);
        let put = |nth| pb::PutRequest {
            key: format!("{PREFIX}{group}/{nth}").into(),
            ..Default::default()
        };
        of((0..TXN_OPS_MAX).map(|nth| op(Request::RequestPut(put(nth)))).collect())
    }

    fn compare(&mut self) -> pb::Compare {
        let (key, range_end) = self.keys();
        let target = *self.random.pick(&[0, 1, 2, 3, 4, 9]);
        let operand = match target {
            0 => TargetUnion::Version(self.random.below(3).cast_signed()),
            1 => TargetUnion::CreateRevision(self.past()),
            2 => TargetUnion::ModRevision(self.past()),
            3 => TargetUnion::Value(self.value()),
            _ => TargetUnion::Lease(self.lease()),
        };
        let result = *self.random.pick(&[0, 1, 2, 3, 3, 9]);
        pb::Compare { key, range_end, target, result, target_union: Some(operand) }
    }

    fn put(&mut self) -> pb::PutRequest {
        let (ignore_value, ignore_lease) = (self.random.happens(50), self.random.happens(50));
        pb::PutRequest {
            key: self.key(),
            value: if ignore_value { Bytes::new() } else { self.value() },
            lease: if !ignore_lease && self.random.happens(150) { self.lease() } else { 0 },
            prev_kv: self.random.happens(300),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.keys();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.random.happens(300) }
    }

    /// A key, and the end of a range: none, any key, or all that follow.
    fn keys(&mut self) -> (Bytes, Bytes) {
        let end = match self.random.below(3) {
            0 => Bytes::new(),
            1 => self.key(),
            _ => Bytes::from_static(&[0]),
        };
        (self.key(), end)
    }

    fn key(&mut self) -> Bytes {
        let mut key = format!("{PREFIX}{}", self.random.below(KEYS)).into_bytes();
        key.resize(key.len() + self.padding(10), b'k');
        key.into()
    }

    fn value(&mut self) -> Bytes {
        let mut value = vec![b'0' + self.random.below(3) as u8; *self.random.pick(&[0, 1, 1, 200])];
        value.resize(value.len() + self.padding(50), b'v');
        value.into()
    }

    /// The further bytes of a key or value, if it is a large one.
    fn padding(&mut self, per_mille: u64) -> usize {
        let bytes =
            if self.random.happens(per_mille) { self.random.between(0, self.large) } else { 0 };
        usize::try_from(bytes).expect("a request fits in memory")
    }

    /// A revision shortly before the store's, which may be compacted, or one just behind it.
    fn past(&mut self) -> i64 {
        self.revision + 1 - self.random.below(20).cast_signed()
    }

    /// The name of a user or a role; sometimes of the greatest length, or longer, or that of the
    /// client model.
    fn name(&mut self, kind: &str) -> String {
        match self.random.below(40) {
            0 if self.large > 0 => "n".repeat(NAME_BYTES_MAX),
            1 if self.large > 0 => "n".repeat(NAME_BYTES_MAX + 1),
            2 | 3 => String::from("client"),
            _ => format!("{kind}{}", self.random.below(NAMES)),
        }
    }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}
