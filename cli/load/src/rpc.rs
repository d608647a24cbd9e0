//! Typed calls: the type of a request determines its method and the type of its response.

use crate::http2::{Conn, Method, once};
use keel_wire::messages::pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use prost::Message;
use std::io;

/// The path of the streaming method that shares its request with `Range`.
pub const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
/// The path of the streaming method that shares its request with `Leader`.
pub const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// A request of etcd's API.
pub trait Rpc: Message {
    /// The path of its method.
    const PATH: &str;
    /// What the server answers, once or as a stream.
    type Response: Message + Default;

    /// Its method, for calls on a [`Conn`].
    #[must_use]
    fn method() -> Method {
        Method::new(Self::PATH)
    }
}

/// Makes a call on a new connection, without a timeout. Returns its first response.
pub async fn call<R: Rpc>(addr: &str, request: &R) -> io::Result<R::Response> {
    let response = once(addr, &R::method(), &request.encode_to_vec()).await?;
    R::Response::decode(response).map_err(io::Error::other)
}

/// Makes a call on a connection that has no other in flight. Returns its last response.
pub async fn call_on<R: Rpc>(conn: &mut Conn, request: &R) -> io::Result<R::Response> {
    let response = conn.ask(&R::method(), &request.encode_to_vec()).await?;
    R::Response::decode(response).map_err(io::Error::other)
}

macro_rules! rpcs {
    ($($path:literal: $request:ty => $response:ty,)*) => {$(
        impl Rpc for $request {
            const PATH: &str = $path;
            type Response = $response;
        }
    )*};
}

rpcs! {
    "/etcdserverpb.KV/Range": pb::RangeRequest => pb::RangeResponse,
    "/etcdserverpb.KV/Put": pb::PutRequest => pb::PutResponse,
    "/etcdserverpb.KV/DeleteRange": pb::DeleteRangeRequest => pb::DeleteRangeResponse,
    "/etcdserverpb.KV/Txn": pb::TxnRequest => pb::TxnResponse,
    "/etcdserverpb.KV/Compact": pb::CompactionRequest => pb::CompactionResponse,
    "/etcdserverpb.Watch/Watch": pb::WatchRequest => pb::WatchResponse,
    "/etcdserverpb.Lease/LeaseGrant": pb::LeaseGrantRequest => pb::LeaseGrantResponse,
    "/etcdserverpb.Lease/LeaseRevoke": pb::LeaseRevokeRequest => pb::LeaseRevokeResponse,
    "/etcdserverpb.Lease/LeaseKeepAlive": pb::LeaseKeepAliveRequest => pb::LeaseKeepAliveResponse,
    "/etcdserverpb.Lease/LeaseTimeToLive": pb::LeaseTimeToLiveRequest => pb::LeaseTimeToLiveResponse,
    "/etcdserverpb.Lease/LeaseLeases": pb::LeaseLeasesRequest => pb::LeaseLeasesResponse,
    "/etcdserverpb.Cluster/MemberAdd": pb::MemberAddRequest => pb::MemberAddResponse,
    "/etcdserverpb.Cluster/MemberRemove": pb::MemberRemoveRequest => pb::MemberRemoveResponse,
    "/etcdserverpb.Cluster/MemberUpdate": pb::MemberUpdateRequest => pb::MemberUpdateResponse,
    "/etcdserverpb.Cluster/MemberList": pb::MemberListRequest => pb::MemberListResponse,
    "/etcdserverpb.Cluster/MemberPromote": pb::MemberPromoteRequest => pb::MemberPromoteResponse,
    "/etcdserverpb.Maintenance/Alarm": pb::AlarmRequest => pb::AlarmResponse,
    "/etcdserverpb.Maintenance/Status": pb::StatusRequest => pb::StatusResponse,
    "/etcdserverpb.Maintenance/Defragment": pb::DefragmentRequest => pb::DefragmentResponse,
    "/etcdserverpb.Maintenance/Hash": pb::HashRequest => pb::HashResponse,
    "/etcdserverpb.Maintenance/HashKV": pb::HashKvRequest => pb::HashKvResponse,
    "/etcdserverpb.Maintenance/Snapshot": pb::SnapshotRequest => pb::SnapshotResponse,
    "/etcdserverpb.Maintenance/MoveLeader": pb::MoveLeaderRequest => pb::MoveLeaderResponse,
    "/etcdserverpb.Maintenance/Downgrade": pb::DowngradeRequest => pb::DowngradeResponse,
    "/etcdserverpb.Auth/AuthEnable": pb::AuthEnableRequest => pb::AuthEnableResponse,
    "/etcdserverpb.Auth/AuthDisable": pb::AuthDisableRequest => pb::AuthDisableResponse,
    "/etcdserverpb.Auth/AuthStatus": pb::AuthStatusRequest => pb::AuthStatusResponse,
    "/etcdserverpb.Auth/Authenticate": pb::AuthenticateRequest => pb::AuthenticateResponse,
    "/etcdserverpb.Auth/UserAdd": pb::AuthUserAddRequest => pb::AuthUserAddResponse,
    "/etcdserverpb.Auth/UserGet": pb::AuthUserGetRequest => pb::AuthUserGetResponse,
    "/etcdserverpb.Auth/UserList": pb::AuthUserListRequest => pb::AuthUserListResponse,
    "/etcdserverpb.Auth/UserDelete": pb::AuthUserDeleteRequest => pb::AuthUserDeleteResponse,
    "/etcdserverpb.Auth/UserChangePassword": pb::AuthUserChangePasswordRequest => pb::AuthUserChangePasswordResponse,
    "/etcdserverpb.Auth/UserGrantRole": pb::AuthUserGrantRoleRequest => pb::AuthUserGrantRoleResponse,
    "/etcdserverpb.Auth/UserRevokeRole": pb::AuthUserRevokeRoleRequest => pb::AuthUserRevokeRoleResponse,
    "/etcdserverpb.Auth/RoleAdd": pb::AuthRoleAddRequest => pb::AuthRoleAddResponse,
    "/etcdserverpb.Auth/RoleGet": pb::AuthRoleGetRequest => pb::AuthRoleGetResponse,
    "/etcdserverpb.Auth/RoleList": pb::AuthRoleListRequest => pb::AuthRoleListResponse,
    "/etcdserverpb.Auth/RoleDelete": pb::AuthRoleDeleteRequest => pb::AuthRoleDeleteResponse,
    "/etcdserverpb.Auth/RoleGrantPermission": pb::AuthRoleGrantPermissionRequest => pb::AuthRoleGrantPermissionResponse,
    "/etcdserverpb.Auth/RoleRevokePermission": pb::AuthRoleRevokePermissionRequest => pb::AuthRoleRevokePermissionResponse,
    "/v3lockpb.Lock/Lock": lock::LockRequest => lock::LockResponse,
    "/v3lockpb.Lock/Unlock": lock::UnlockRequest => lock::UnlockResponse,
    "/v3electionpb.Election/Campaign": election::CampaignRequest => election::CampaignResponse,
    "/v3electionpb.Election/Proclaim": election::ProclaimRequest => election::ProclaimResponse,
    "/v3electionpb.Election/Leader": election::LeaderRequest => election::LeaderResponse,
    "/v3electionpb.Election/Resign": election::ResignRequest => election::ResignResponse,
}
