//! Every method of the client port: how it is called, by which paths of the JSON gateway it is reached,
//! and whether a learner serves it.

/// How many messages each side sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// One request, one response.
    Unary,
    /// One request, a stream of responses.
    ServerStream,
    /// Streams in both directions.
    BidiStream,
}

impl Kind {
    /// Its name in the label `grpc_type`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Kind::Unary => "unary",
            Kind::ServerStream => "server_stream",
            Kind::BidiStream => "bidi_stream",
        }
    }
}

/// One method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rpc {
    pub(crate) service: &'static str,
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// Its paths below `/v3/`, of which some are older.
    pub(crate) routes: &'static [&'static str],
    /// Whether a learner serves it; of ranges only the serializable ones.
    pub(crate) by_learners: bool,
    /// Whether it can change keys, leases, users, members or alarms, or who leads.
    pub(crate) writes: bool,
}

/// The position of a method in the table.
pub(crate) fn find(service: &str, name: &str) -> Option<usize> {
    RPCS.binary_search_by(|rpc| (rpc.service, rpc.name).cmp(&(service, name))).ok()
}

/// The position of the method that a gRPC request's path names.
pub(crate) fn find_by_path(path: &str) -> Option<usize> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    find(service, name)
}

/// The method that a path below `/v3/` reaches.
pub(crate) fn find_by_route(path: &str) -> Option<&'static Rpc> {
    RPCS.iter().find(|rpc| rpc.routes.contains(&path))
}

const fn rpc(
    service: &'static str,
    name: &'static str,
    kind: Kind,
    routes: &'static [&'static str],
) -> Rpc {
    Rpc { service, name, kind, routes, by_learners: false, writes: false }
}

impl Rpc {
    const fn by_learners(self) -> Rpc {
        Rpc { by_learners: true, ..self }
    }

    const fn writes(self) -> Rpc {
        Rpc { writes: true, ..self }
    }
}

pub(crate) const AUTH: &str = "etcdserverpb.Auth";
pub(crate) const CLUSTER: &str = "etcdserverpb.Cluster";
pub(crate) const KV: &str = "etcdserverpb.KV";
pub(crate) const LEASE: &str = "etcdserverpb.Lease";
pub(crate) const MAINTENANCE: &str = "etcdserverpb.Maintenance";
pub(crate) const WATCH: &str = "etcdserverpb.Watch";
pub(crate) const HEALTH: &str = "grpc.health.v1.Health";
pub(crate) const LOAD: &str = "keelpb.Load";
pub(crate) const ELECTION: &str = "v3electionpb.Election";
pub(crate) const LOCK: &str = "v3lockpb.Lock";

/// All of them, ordered by service and name.
pub(crate) static RPCS: [Rpc; 53] = [
    rpc(AUTH, "AuthDisable", Kind::Unary, &["auth/disable"]).writes(),
    rpc(AUTH, "AuthEnable", Kind::Unary, &["auth/enable"]).writes(),
    rpc(AUTH, "AuthStatus", Kind::Unary, &["auth/status"]),
    rpc(AUTH, "Authenticate", Kind::Unary, &["auth/authenticate"]),
    rpc(AUTH, "RoleAdd", Kind::Unary, &["auth/role/add"]).writes(),
    rpc(AUTH, "RoleDelete", Kind::Unary, &["auth/role/delete"]).writes(),
    rpc(AUTH, "RoleGet", Kind::Unary, &["auth/role/get"]),
    rpc(AUTH, "RoleGrantPermission", Kind::Unary, &["auth/role/grant"]).writes(),
    rpc(AUTH, "RoleList", Kind::Unary, &["auth/role/list"]),
    rpc(AUTH, "RoleRevokePermission", Kind::Unary, &["auth/role/revoke"]).writes(),
    rpc(AUTH, "UserAdd", Kind::Unary, &["auth/user/add"]).writes(),
    rpc(AUTH, "UserChangePassword", Kind::Unary, &["auth/user/changepw"]).writes(),
    rpc(AUTH, "UserDelete", Kind::Unary, &["auth/user/delete"]).writes(),
    rpc(AUTH, "UserGet", Kind::Unary, &["auth/user/get"]),
    rpc(AUTH, "UserGrantRole", Kind::Unary, &["auth/user/grant"]).writes(),
    rpc(AUTH, "UserList", Kind::Unary, &["auth/user/list"]),
    rpc(AUTH, "UserRevokeRole", Kind::Unary, &["auth/user/revoke"]).writes(),
    rpc(CLUSTER, "MemberAdd", Kind::Unary, &["cluster/member/add"]).writes(),
    rpc(CLUSTER, "MemberList", Kind::Unary, &["cluster/member/list"]),
    rpc(CLUSTER, "MemberPromote", Kind::Unary, &["cluster/member/promote"]).writes(),
    rpc(CLUSTER, "MemberRemove", Kind::Unary, &["cluster/member/remove"]).writes(),
    rpc(CLUSTER, "MemberUpdate", Kind::Unary, &["cluster/member/update"]).writes(),
    rpc(KV, "Compact", Kind::Unary, &["kv/compaction"]).writes(),
    rpc(KV, "DeleteRange", Kind::Unary, &["kv/deleterange"]).writes(),
    rpc(KV, "Put", Kind::Unary, &["kv/put"]).writes(),
    rpc(KV, "Range", Kind::Unary, &["kv/range"]).by_learners(),
    rpc(KV, "RangeStream", Kind::ServerStream, &[]),
    rpc(KV, "Txn", Kind::Unary, &["kv/txn"]).writes(),
    rpc(LEASE, "LeaseGrant", Kind::Unary, &["lease/grant"]).writes(),
    rpc(LEASE, "LeaseKeepAlive", Kind::BidiStream, &["lease/keepalive"]),
    rpc(LEASE, "LeaseLeases", Kind::Unary, &["lease/leases", "kv/lease/leases"]),
    rpc(LEASE, "LeaseRevoke", Kind::Unary, &["lease/revoke", "kv/lease/revoke"]).writes(),
    rpc(LEASE, "LeaseTimeToLive", Kind::Unary, &["lease/timetolive", "kv/lease/timetolive"]),
    rpc(MAINTENANCE, "Alarm", Kind::Unary, &["maintenance/alarm"]).writes(),
    rpc(MAINTENANCE, "Defragment", Kind::Unary, &["maintenance/defragment"]).writes(),
    rpc(MAINTENANCE, "Downgrade", Kind::Unary, &["maintenance/downgrade"]).writes(),
    rpc(MAINTENANCE, "Hash", Kind::Unary, &["maintenance/hash"]),
    rpc(MAINTENANCE, "HashKV", Kind::Unary, &["maintenance/hashkv"]),
    rpc(MAINTENANCE, "MoveLeader", Kind::Unary, &["maintenance/transfer-leadership"]).writes(),
    rpc(MAINTENANCE, "Snapshot", Kind::ServerStream, &["maintenance/snapshot"]).by_learners(),
    rpc(MAINTENANCE, "Status", Kind::Unary, &["maintenance/status"]).by_learners(),
    rpc(WATCH, "Watch", Kind::BidiStream, &["watch"]),
    rpc(HEALTH, "Check", Kind::Unary, &[]),
    rpc(HEALTH, "List", Kind::Unary, &[]),
    rpc(HEALTH, "Watch", Kind::ServerStream, &[]),
    rpc(LOAD, "Top", Kind::Unary, &[]).by_learners(),
    rpc(ELECTION, "Campaign", Kind::Unary, &["election/campaign"]).writes(),
    rpc(ELECTION, "Leader", Kind::Unary, &["election/leader"]),
    rpc(ELECTION, "Observe", Kind::ServerStream, &["election/observe"]),
    rpc(ELECTION, "Proclaim", Kind::Unary, &["election/proclaim"]).writes(),
    rpc(ELECTION, "Resign", Kind::Unary, &["election/resign"]).writes(),
    rpc(LOCK, "Lock", Kind::Unary, &["lock/lock"]).writes(),
    rpc(LOCK, "Unlock", Kind::Unary, &["lock/unlock"]).writes(),
];

#[cfg(test)]
mod tests {
    use super::*;
    use keel_wire::messages::pb::DESCRIPTORS;
    use prost_reflect::DescriptorPool;

    #[test]
    fn the_table_has_every_method_of_the_schema() {
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("the schema was compiled with us");
        let mut all = Vec::new();
        for service in pool.services() {
            for method in service.methods() {
                let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                    (false, false) => Kind::Unary,
                    (false, true) => Kind::ServerStream,
                    _ => Kind::BidiStream,
                };
                all.push((service.full_name().to_owned(), method.name().to_owned(), kind));
            }
        }
        all.sort_by(|a, b| (&a.0, &a.1).cmp(&(&b.0, &b.1)));
        let table = RPCS.iter().map(|rpc| (rpc.service.to_owned(), rpc.name.to_owned(), rpc.kind));
        assert_eq!(table.collect::<Vec<_>>(), all);
    }
}
