//! Sample requests of every kind. In order they form a small scenario: keys are written, read,
//! leased, locked and deleted.

use keel_wire::messages::pb::etcdserverpb::{compare, request_op, watch_request};
use keel_wire::messages::pb::{etcdserverpb as pb, membershippb, v3electionpb, v3lockpb};
use prost::Message;

const LEASE: i64 = 7;

fn range() -> pb::RangeRequest {
    let (sort_order, sort_target) = (2, 4);
    pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 5,
        sort_order,
        sort_target,
        min_mod_revision: 1,
        ..Default::default()
    }
}

fn put() -> pb::PutRequest {
    pb::PutRequest {
        key: "k".into(),
        value: "v".into(),
        lease: LEASE,
        prev_kv: true,
        ..Default::default()
    }
}

fn delete() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true }
}

fn txn() -> pb::TxnRequest {
    let op = |request| pb::RequestOp { request: Some(request) };
    let compare = |target, union| pb::Compare {
        result: 1,
        target,
        key: "k".into(),
        range_end: "l".into(),
        target_union: Some(union),
    };
    let inner = pb::TxnRequest {
        compare: vec![compare(3, compare::TargetUnion::Value("v".into()))],
        success: vec![op(request_op::Request::RequestDeleteRange(delete()))],
        failure: vec![op(request_op::Request::RequestRange(range()))],
    };
    let other = pb::PutRequest { key: "m".into(), ignore_value: true, ..Default::default() };
    pb::TxnRequest {
        compare: vec![compare(2, compare::TargetUnion::ModRevision(1))],
        success: vec![
            op(request_op::Request::RequestPut(pb::PutRequest { key: "m".into(), ..put() })),
            op(request_op::Request::RequestTxn(inner)),
        ],
        failure: vec![op(request_op::Request::RequestPut(other))],
    }
}

fn grant() -> pb::LeaseGrantRequest {
    pb::LeaseGrantRequest { ttl: 60, id: LEASE }
}

fn revoke() -> pb::LeaseRevokeRequest {
    pb::LeaseRevokeRequest { id: LEASE }
}

fn compaction() -> pb::CompactionRequest {
    pb::CompactionRequest { revision: 3, physical: true }
}

fn alarm() -> pb::AlarmRequest {
    pb::AlarmRequest { action: 1, member_id: 3, alarm: 1 }
}

/// Log entries of each kind: encoded `InternalRaftRequest`s.
pub(super) fn operations() -> Vec<Vec<u8>> {
    let request = || pb::InternalRaftRequest { id: 9, ..Default::default() };
    let checkpoint = pb::LeaseCheckpoint { id: LEASE, remaining_ttl: 5 };
    let attributes = membershippb::Attributes { name: "n1".into(), client_urls: Vec::new() };
    let all = [
        pb::InternalRaftRequest { lease_grant: Some(grant()), ..request() },
        pb::InternalRaftRequest { put: Some(put()), ..request() },
        pb::InternalRaftRequest { range: Some(range()), ..request() },
        pb::InternalRaftRequest { txn: Some(txn()), ..request() },
        pb::InternalRaftRequest {
            lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints: vec![checkpoint] }),
            ..request()
        },
        pb::InternalRaftRequest { delete_range: Some(delete()), ..request() },
        pb::InternalRaftRequest { compaction: Some(compaction()), ..request() },
        pb::InternalRaftRequest { lease_revoke: Some(revoke()), ..request() },
        pb::InternalRaftRequest {
            cluster_version_set: Some(membershippb::ClusterVersionSetRequest {
                ver: "3.7.0".into(),
            }),
            ..request()
        },
        pb::InternalRaftRequest {
            cluster_member_attr_set: Some(membershippb::ClusterMemberAttrSetRequest {
                member_id: 1,
                member_attributes: Some(attributes),
            }),
            ..request()
        },
        pb::InternalRaftRequest {
            downgrade_info_set: Some(membershippb::DowngradeInfoSetRequest {
                enabled: true,
                ver: "3.6.0".into(),
            }),
            ..request()
        },
        pb::InternalRaftRequest { alarm: Some(alarm()), ..request() },
        pb::InternalRaftRequest { auth_enable: Some(Default::default()), ..request() },
    ];
    all.iter().map(Message::encode_to_vec).collect()
}

/// Client requests by method. They form a small scenario, whose last request forbids further
/// writes.
#[must_use]
pub fn requests() -> Vec<(&'static str, Vec<u8>)> {
    let create = pb::WatchCreateRequest {
        key: "a".into(),
        range_end: "z".into(),
        start_revision: 2,
        prev_kv: true,
        fragment: true,
        filters: vec![1],
        ..Default::default()
    };
    let watch = watch_request::RequestUnion::CreateRequest(create);
    let watch = pb::WatchRequest { request_union: Some(watch) };
    let urls = || vec![String::from("http://n9:2380")];
    let leader =
        v3electionpb::LeaderKey { name: "e".into(), key: "e/7".into(), rev: 3, lease: LEASE };
    vec![
        ("/etcdserverpb.Lease/LeaseGrant", grant().encode_to_vec()),
        ("/etcdserverpb.KV/Put", put().encode_to_vec()),
        ("/etcdserverpb.KV/Range", range().encode_to_vec()),
        ("/etcdserverpb.KV/RangeStream", range().encode_to_vec()),
        ("/etcdserverpb.KV/Txn", txn().encode_to_vec()),
        ("/etcdserverpb.Watch/Watch", watch.encode_to_vec()),
        (
            "/etcdserverpb.Lease/LeaseKeepAlive",
            pb::LeaseKeepAliveRequest { id: LEASE }.encode_to_vec(),
        ),
        (
            "/etcdserverpb.Lease/LeaseTimeToLive",
            pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }.encode_to_vec(),
        ),
        ("/etcdserverpb.Lease/LeaseLeases", Vec::new()),
        (
            "/v3lockpb.Lock/Lock",
            v3lockpb::LockRequest { name: "lock".into(), lease: LEASE }.encode_to_vec(),
        ),
        ("/v3lockpb.Lock/Unlock", v3lockpb::UnlockRequest { key: "lock/7".into() }.encode_to_vec()),
        (
            "/v3electionpb.Election/Campaign",
            v3electionpb::CampaignRequest { name: "e".into(), lease: LEASE, value: "v".into() }
                .encode_to_vec(),
        ),
        (
            "/v3electionpb.Election/Proclaim",
            v3electionpb::ProclaimRequest { leader: Some(leader.clone()), value: "w".into() }
                .encode_to_vec(),
        ),
        (
            "/v3electionpb.Election/Leader",
            v3electionpb::LeaderRequest { name: "e".into() }.encode_to_vec(),
        ),
        (
            "/v3electionpb.Election/Observe",
            v3electionpb::LeaderRequest { name: "e".into() }.encode_to_vec(),
        ),
        (
            "/v3electionpb.Election/Resign",
            v3electionpb::ResignRequest { leader: Some(leader) }.encode_to_vec(),
        ),
        ("/etcdserverpb.KV/DeleteRange", delete().encode_to_vec()),
        ("/etcdserverpb.KV/Compact", compaction().encode_to_vec()),
        ("/etcdserverpb.Maintenance/HashKV", pb::HashKvRequest { revision: 3 }.encode_to_vec()),
        ("/etcdserverpb.Maintenance/Hash", Vec::new()),
        ("/etcdserverpb.Maintenance/Status", Vec::new()),
        ("/etcdserverpb.Maintenance/Snapshot", Vec::new()),
        ("/etcdserverpb.Maintenance/Defragment", Vec::new()),
        (
            "/etcdserverpb.Maintenance/MoveLeader",
            pb::MoveLeaderRequest { target_id: 2 }.encode_to_vec(),
        ),
        (
            "/etcdserverpb.Maintenance/Downgrade",
            pb::DowngradeRequest { action: 1, version: "3.6.0".into() }.encode_to_vec(),
        ),
        (
            "/etcdserverpb.Cluster/MemberList",
            pb::MemberListRequest { linearizable: true }.encode_to_vec(),
        ),
        (
            "/etcdserverpb.Cluster/MemberAdd",
            pb::MemberAddRequest { peer_ur_ls: urls(), is_learner: true }.encode_to_vec(),
        ),
        (
            "/etcdserverpb.Cluster/MemberUpdate",
            pb::MemberUpdateRequest { id: 1, peer_ur_ls: urls() }.encode_to_vec(),
        ),
        ("/etcdserverpb.Cluster/MemberPromote", pb::MemberPromoteRequest { id: 1 }.encode_to_vec()),
        ("/etcdserverpb.Cluster/MemberRemove", pb::MemberRemoveRequest { id: 9 }.encode_to_vec()),
        ("/grpc.health.v1.Health/Check", Vec::new()),
        ("/grpc.health.v1.Health/Watch", Vec::new()),
        ("/etcdserverpb.Lease/LeaseRevoke", revoke().encode_to_vec()),
        // The last one, since the alarm forbids further writes.
        ("/etcdserverpb.Maintenance/Alarm", alarm().encode_to_vec()),
    ]
}
