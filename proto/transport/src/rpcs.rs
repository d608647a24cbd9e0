//! Every method of the client port: how it is called, by which paths of the JSON gateway it is reached,
//! and whether a learner serves it.

/// How many messages each side sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One request, one response.
    Unary,
    /// One request, a stream of responses.
    ServerStream,
    /// Streams in both directions.
    BidiStream,
}

impl Kind {
    /// Its name in the label `grpc_type`.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Unary => "unary",
            Kind::ServerStream => "server_stream",
            Kind::BidiStream => "bidi_stream",
        }
    }
}

/// One method.
#[derive(Clone, Copy, Debug)]
pub struct Rpc {
    pub service: &'static str,
    pub name: &'static str,
    pub kind: Kind,
    /// Its paths below `/v3/`, of which some are older.
    pub routes: &'static [&'static str],
    /// Whether a learner serves it; of ranges only the serializable ones.
    pub by_learners: bool,
    /// Whether it can change keys, leases, users, members or alarms, or who leads.
    pub writes: bool,
}

/// The position of a method in the table.
pub fn find(service: &str, name: &str) -> Option<usize> {
    RPCS.binary_search_by(|rpc| (rpc.service, rpc.name).cmp(&(service, name))).ok()
}

/// The position of the method that a gRPC request's path names.
pub fn find_by_path(path: &str) -> Option<usize> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    find(service, name)
}

/// The method that a path below `/v3/` reaches.
pub fn find_by_route(path: &str) -> Option<&'static Rpc> {
    RPCS.iter().find(|rpc| rpc.routes.contains(&path))
}

/// A method that changes nothing.
const fn read(
    service: &'static str,
    name: &'static str,
    kind: Kind,
    routes: &'static [&'static str],
) -> Rpc {
    Rpc { service, name, kind, routes, by_learners: false, writes: false }
}

/// A method that [writes](Rpc::writes).
const fn write(
    service: &'static str,
    name: &'static str,
    kind: Kind,
    routes: &'static [&'static str],
) -> Rpc {
    Rpc { writes: true, ..read(service, name, kind, routes) }
}

impl Rpc {
    const fn by_learners(self) -> Rpc {
        Rpc { by_learners: true, ..self }
    }
}

pub const AUTH: &str = "etcdserverpb.Auth";
pub const CLUSTER: &str = "etcdserverpb.Cluster";
pub const KV: &str = "etcdserverpb.KV";
pub const LEASE: &str = "etcdserverpb.Lease";
pub const MAINTENANCE: &str = "etcdserverpb.Maintenance";
pub const WATCH: &str = "etcdserverpb.Watch";
pub const HEALTH: &str = "grpc.health.v1.Health";
pub const LOAD: &str = "keelpb.Load";
pub const ELECTION: &str = "v3electionpb.Election";
pub const LOCK: &str = "v3lockpb.Lock";

/// All of them, ordered by service and name.
pub static RPCS: [Rpc; 53] = [
    write(AUTH, "AuthDisable", Kind::Unary, &["auth/disable"]),
    write(AUTH, "AuthEnable", Kind::Unary, &["auth/enable"]),
    read(AUTH, "AuthStatus", Kind::Unary, &["auth/status"]),
    read(AUTH, "Authenticate", Kind::Unary, &["auth/authenticate"]),
    write(AUTH, "RoleAdd", Kind::Unary, &["auth/role/add"]),
    write(AUTH, "RoleDelete", Kind::Unary, &["auth/role/delete"]),
    read(AUTH, "RoleGet", Kind::Unary, &["auth/role/get"]),
    write(AUTH, "RoleGrantPermission", Kind::Unary, &["auth/role/grant"]),
    read(AUTH, "RoleList", Kind::Unary, &["auth/role/list"]),
    write(AUTH, "RoleRevokePermission", Kind::Unary, &["auth/role/revoke"]),
    write(AUTH, "UserAdd", Kind::Unary, &["auth/user/add"]),
    write(AUTH, "UserChangePassword", Kind::Unary, &["auth/user/changepw"]),
    write(AUTH, "UserDelete", Kind::Unary, &["auth/user/delete"]),
    read(AUTH, "UserGet", Kind::Unary, &["auth/user/get"]),
    write(AUTH, "UserGrantRole", Kind::Unary, &["auth/user/grant"]),
    read(AUTH, "UserList", Kind::Unary, &["auth/user/list"]),
    write(AUTH, "UserRevokeRole", Kind::Unary, &["auth/user/revoke"]),
    write(CLUSTER, "MemberAdd", Kind::Unary, &["cluster/member/add"]),
    read(CLUSTER, "MemberList", Kind::Unary, &["cluster/member/list"]),
    write(CLUSTER, "MemberPromote", Kind::Unary, &["cluster/member/promote"]),
    write(CLUSTER, "MemberRemove", Kind::Unary, &["cluster/member/remove"]),
    write(CLUSTER, "MemberUpdate", Kind::Unary, &["cluster/member/update"]),
    write(KV, "Compact", Kind::Unary, &["kv/compaction"]),
    write(KV, "DeleteRange", Kind::Unary, &["kv/deleterange"]),
    write(KV, "Put", Kind::Unary, &["kv/put"]),
    read(KV, "Range", Kind::Unary, &["kv/range"]).by_learners(),
    read(KV, "RangeStream", Kind::ServerStream, &[]),
    write(KV, "Txn", Kind::Unary, &["kv/txn"]),
    write(LEASE, "LeaseGrant", Kind::Unary, &["lease/grant"]),
    read(LEASE, "LeaseKeepAlive", Kind::BidiStream, &["lease/keepalive"]),
    read(LEASE, "LeaseLeases", Kind::Unary, &["lease/leases", "kv/lease/leases"]),
    write(LEASE, "LeaseRevoke", Kind::Unary, &["lease/revoke", "kv/lease/revoke"]),
    read(LEASE, "LeaseTimeToLive", Kind::Unary, &["lease/timetolive", "kv/lease/timetolive"]),
    write(MAINTENANCE, "Alarm", Kind::Unary, &["maintenance/alarm"]),
    write(MAINTENANCE, "Defragment", Kind::Unary, &["maintenance/defragment"]).by_learners(),
    write(MAINTENANCE, "Downgrade", Kind::Unary, &["maintenance/downgrade"]),
    read(MAINTENANCE, "Hash", Kind::Unary, &["maintenance/hash"]),
    read(MAINTENANCE, "HashKV", Kind::Unary, &["maintenance/hashkv"]),
    write(MAINTENANCE, "MoveLeader", Kind::Unary, &["maintenance/transfer-leadership"]),
    read(MAINTENANCE, "Snapshot", Kind::ServerStream, &["maintenance/snapshot"]).by_learners(),
    read(MAINTENANCE, "Status", Kind::Unary, &["maintenance/status"]).by_learners(),
    read(WATCH, "Watch", Kind::BidiStream, &["watch"]),
    read(HEALTH, "Check", Kind::Unary, &[]),
    read(HEALTH, "List", Kind::Unary, &[]),
    read(HEALTH, "Watch", Kind::ServerStream, &[]),
    read(LOAD, "Top", Kind::Unary, &[]).by_learners(),
    write(ELECTION, "Campaign", Kind::Unary, &["election/campaign"]),
    read(ELECTION, "Leader", Kind::Unary, &["election/leader"]),
    read(ELECTION, "Observe", Kind::ServerStream, &["election/observe"]),
    write(ELECTION, "Proclaim", Kind::Unary, &["election/proclaim"]),
    write(ELECTION, "Resign", Kind::Unary, &["election/resign"]),
    write(LOCK, "Lock", Kind::Unary, &["lock/lock"]),
    write(LOCK, "Unlock", Kind::Unary, &["lock/unlock"]),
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
