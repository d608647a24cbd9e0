//! What dashboards and alerts read: after the same load, both servers export the same metrics.

use crate::mixed::cluster;
use crate::users::channel;
use crate::{Pair, with_pair, with_peers};
use keel_testing::calls::{ask, get_request, put_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::http::http_exchange;
use keel_testing::ours;
use keel_testing::wait::{TIMEOUT, until, within};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request as Operation;
use pb::watch_request::RequestUnion;
use std::collections::{BTreeMap, BTreeSet};
use tokio_stream::StreamExt;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

/// What exists in both. The others are of Go's runtime and of the library that serves the page.
const COMPARED: [&str; 4] = ["etcd_", "grpc_server_", "process_", "os_fd_"];

/// What the load changes by the same amount in both, in families without durations.
const COUNTED: [&str; 28] = [
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_renewed_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_ttl_total_bucket",
    "etcd_debugging_lease_ttl_total_sum",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds_count",
    "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_count",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_server_apply_duration_seconds_count",
    "etcd_server_client_requests_total",
    "etcd_server_learner_promote_failures",
    "etcd_server_range_duration_seconds_count",
    "etcd_server_request_duration_seconds_count",
    "grpc_server_handled_total",
    "grpc_server_msg_received_total",
    "grpc_server_msg_sent_total",
    "grpc_server_started_total",
];

/// etcd's own keep-alives name no sender. Here their bytes count for the peer.
const KEEP_ALIVES: &str = "etcd_network_peer_received_bytes_total{From=0}";

/// The same for the maintenance of the whole state.
const MAINTAINED: [&str; 9] = [
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count",
    "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count",
    "etcd_disk_backend_defrag_duration_seconds_count",
    "etcd_disk_backend_snapshot_duration_seconds_count",
    "etcd_disk_defrag_inflight",
    "etcd_mvcc_hash_duration_seconds_count",
    "etcd_mvcc_hash_rev_duration_seconds_count",
];

/// A page of metrics.
#[derive(Debug, Default)]
struct Scrape {
    /// The type of each family.
    types: BTreeMap<String, String>,
    /// The values by series. In their labels, ids are replaced.
    values: BTreeMap<String, f64>,
}

impl Scrape {
    fn of(addr: &str) -> Scrape {
        let page =
            http_exchange(addr, "GET /metrics HTTP/1.0\r\n\r\n").expect("the server has metrics");
        let mut scrape = Scrape::default();
        for line in page.lines() {
            if let Some((name, kind)) =
                line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' '))
            {
                scrape.types.insert(name.to_owned(), kind.to_owned());
            } else if COMPARED.iter().any(|prefix| line.starts_with(prefix)) {
                let (series, value) = line.rsplit_once(' ').expect("a series has a value");
                let value: f64 = value.parse().expect("the value is a number");
                *scrape.values.entry(normalized(series)).or_default() += value;
            }
        }
        scrape
    }

    /// The value of a series, 0 if there is none.
    fn get(&self, series: &str) -> f64 {
        self.values.get(series).copied().unwrap_or_default()
    }

    /// How much the series of these names have changed since an earlier scrape.
    fn changes(&self, since: &Scrape, names: &[&str]) -> BTreeMap<String, f64> {
        let named = |series: &&String| names.contains(&name(series));
        let changes = self.values.keys().filter(named);
        let changes = changes.map(|one| (one.clone(), self.get(one) - since.get(one)));
        changes.filter(|(_, change)| *change != 0.0).collect()
    }
}

fn name(series: &str) -> &str {
    series.split('{').next().unwrap_or(series)
}

/// A series with its labels in order, numbers of buckets in one form, and ids replaced.
fn normalized(series: &str) -> String {
    let Some((name, labels)) = series.split_once('{') else { return series.to_owned() };
    let labels = labels.trim_end_matches('}').trim_end_matches('"').split("\",");
    let labels: BTreeSet<String> = labels
        .map(|label| {
            let (label, value) = label.split_once("=\"").expect("a label has a value");
            let is_id = value.len() > 12 && u64::from_str_radix(value, 16).is_ok();
            match (label, value.parse::<f64>()) {
                ("le", Ok(bound)) => format!("le={bound:e}"),
                ("server_go_version", _) => format!("{label}=#"),
                _ if is_id => format!("{label}=#"),
                _ => format!("{label}={value}"),
            }
        })
        .collect();
    format!("{name}{{{}}}", labels.into_iter().collect::<Vec<_>>().join(","))
}

/// Every family and series of etcd's is in ours, with the same type, labels and buckets.
fn assert_all_there(ours: &Scrape, theirs: &Scrape) {
    let types = theirs
        .types
        .iter()
        .filter(|(name, _)| COMPARED.iter().any(|prefix| name.starts_with(prefix)));
    let types = types.filter(|(name, kind)| ours.types.get(*name) != Some(*kind));
    let series = theirs.values.keys().filter(|series| *series != KEEP_ALIVES);
    let series = series.filter(|series| !ours.values.contains_key(*series));
    let missing = (types.collect::<Vec<_>>(), series.collect::<Vec<_>>());
    assert!(missing.0.is_empty() && missing.1.is_empty(), "families and series: {missing:#?}");
}

/// Waits until the load has changed both by the same: some numbers are updated after the response.
async fn wait_for_equal_changes(pair: &Pair, before: &[Scrape; 2], names: &[&str]) {
    let equal = within(TIMEOUT / 4, async || {
        let now = scrapes(pair);
        let [ours, theirs] = [0, 1].map(|at| now[at].changes(&before[at], names));
        let all = ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>();
        let differ = all.into_iter().filter(|one| ours.get(*one) != theirs.get(*one));
        let lines = differ.map(|one| format!("{one}: {:?}, {:?}", ours.get(one), theirs.get(one)));
        if ours == theirs { Ok(now) } else { Err(lines.collect::<Vec<_>>().join("\n")) }
    });
    match equal.await {
        Ok([ours, theirs]) => assert_all_there(&ours, &theirs),
        Err(lines) => panic!("expected equal changes in keel and etcd:\n{lines}"),
    }
}

fn scrapes(pair: &Pair) -> [Scrape; 2] {
    [pair.ours.endpoint(), pair.theirs.endpoint()].map(Scrape::of)
}

#[test]
fn metrics_move_as_etcds() {
    with_pair(async |_, pair| {
        let before = scrapes(pair);
        assert_all_there(&before[0], &before[1]);
        let mut streams = Vec::new();
        for server in [&pair.ours, &pair.theirs] {
            let channel = channel(server.endpoint());
            write_and_read(channel.clone()).await;
            streams.push((watch(channel.clone()).await, keep_alive(channel.clone()).await));
            refuse_a_learner(channel).await;
        }
        wait_for_equal_changes(pair, &before, &COUNTED).await;
        for server in [&pair.ours, &pair.theirs] {
            maintain(server.endpoint()).await;
        }
        wait_for_equal_changes(pair, &before, &MAINTAINED).await;
        drop(streams);
        let gone = ["etcd_debugging_mvcc_watch_stream_total", "etcd_debugging_mvcc_watcher_total"];
        wait_for_equal_changes(pair, &before, &gone).await;
        let cpu = Scrape::of(pair.ours.endpoint()).get("process_cpu_seconds_total");
        assert!(cpu > 0.0 && cpu < 60.0, "{cpu}");
    });
}

fn put(key: &'static str) -> pb::PutRequest {
    put_request(key, "value")
}

fn op(request: Operation) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

async fn write_and_read(channel: Channel) {
    let mut kv = pb::kv_client::KvClient::new(channel);
    for key in ["a", "b", "c"] {
        let mut request = Request::new(put(key));
        let version = "3.7".parse().expect("a version is text");
        request.metadata_mut().insert("client-api-version", version);
        kv.put(request).await.expect("the put succeeds");
    }
    kv.put(pb::PutRequest { prev_kv: true, ..put("a") }).await.expect("the put succeeds");
    kv.put(pb::PutRequest { lease: 12345, ..put("a") }).await.expect_err("there is no such lease");
    kv.range(get_request("a")).await.expect("the read succeeds");
    kv.range(pb::RangeRequest { serializable: true, ..get_request("b") })
        .await
        .expect("the read succeeds");
    kv.range(pb::RangeRequest { revision: 999, ..get_request("a") })
        .await
        .expect_err("a future revision is refused");
    let mut stream =
        kv.range_stream(get_request("a")).await.expect("the stream of keys opens").into_inner();
    while stream.next().await.is_some() {}
    make_transactions(kv).await;
}

async fn make_transactions(mut kv: pb::kv_client::KvClient<Channel>) {
    let exists = pb::Compare {
        key: "a".into(),
        result: pb::compare::CompareResult::Greater.into(),
        target: pb::compare::CompareTarget::Create.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest { key: "c".into(), prev_kv: true, ..Default::default() };
    let inner = pb::TxnRequest {
        compare: vec![exists.clone(), exists.clone()],
        success: vec![op(Operation::RequestPut(put("d")))],
        ..Default::default()
    };
    for success in [
        // As Kubernetes writes.
        vec![op(Operation::RequestPut(put("a")))],
        vec![op(Operation::RequestRange(get_request("a")))],
        vec![op(Operation::RequestPut(put("b"))), op(Operation::RequestRange(get_request("b")))],
        vec![op(Operation::RequestDeleteRange(delete.clone())), op(Operation::RequestTxn(inner))],
        vec![op(Operation::RequestRange(pb::RangeRequest { revision: 999, ..get_request("a") }))],
    ] {
        let txn = pb::TxnRequest { compare: vec![exists.clone()], success, ..Default::default() };
        // The last one fails, which is counted, too.
        let _ = kv.txn(txn).await;
    }
    kv.delete_range(delete).await.expect("nothing is deleted");
}

/// Two watches, one of which gets an event. The stream stays open.
async fn watch(channel: Channel) -> Streaming<pb::WatchResponse> {
    let create = |key: &'static str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            ..Default::default()
        })),
    };
    let requests = tokio_stream::iter([create("w"), create("x")]).chain(tokio_stream::pending());
    let mut watch = pb::watch_client::WatchClient::new(channel.clone());
    let mut stream = watch.watch(requests).await.expect("the watch stream opens").into_inner();
    for _ in 0..2 {
        assert!(next(&mut stream).await.created);
    }
    pb::kv_client::KvClient::new(channel).put(put("w")).await.expect("the put succeeds");
    assert_eq!(next(&mut stream).await.events.len(), 1);
    stream
}

/// Leases, one of which is renewed twice. The stream stays open.
async fn keep_alive(channel: Channel) -> Streaming<pb::LeaseKeepAliveResponse> {
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    for (id, ttl) in [(7, 1000), (8, 60)] {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("the lease is granted");
    }
    let attached = pb::PutRequest { lease: 8, ..put("l") };
    pb::kv_client::KvClient::new(channel).put(attached).await.expect("the put succeeds");
    leases.lease_revoke(pb::LeaseRevokeRequest { id: 8 }).await.expect("the lease is revoked");
    let renew = pb::LeaseKeepAliveRequest { id: 7 };
    let requests = tokio_stream::iter([renew, renew]).chain(tokio_stream::pending());
    let mut stream =
        leases.lease_keep_alive(requests).await.expect("the stream of renewals opens").into_inner();
    for _ in 0..2 {
        assert_eq!(next(&mut stream).await.ttl, 1000);
    }
    stream
}

async fn next<M>(stream: &mut Streaming<M>) -> M {
    stream.next().await.expect("the stream goes on").expect("the stream has no error")
}

/// Adds a learner that never starts, so it cannot be promoted.
async fn refuse_a_learner(channel: Channel) {
    let mut cluster = pb::cluster_client::ClusterClient::new(channel);
    let peer_ur_ls = vec![String::from("http://127.0.0.1:1")];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    let added = cluster.member_add(request).await.expect("the learner is added");
    let id = added.into_inner().member.expect("the response names the new member").id;
    cluster
        .member_promote(pb::MemberPromoteRequest { id })
        .await
        .expect_err("a learner that lags is not promoted");
    cluster.member_remove(pb::MemberRemoveRequest { id }).await.expect("the learner is removed");
}

async fn maintain(addr: &str) {
    let channel = channel(addr);
    let compact = pb::CompactionRequest { revision: 6, physical: true };
    pb::kv_client::KvClient::new(channel.clone())
        .compact(compact)
        .await
        .expect("the compaction succeeds");
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("the defragmentation succeeds");
    maintenance.hash(pb::HashRequest {}).await.expect("the hash is computed");
    maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.expect("the hash is computed");
    let snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await.expect("the snapshot begins");
    let mut snapshot = snapshot.into_inner();
    while let Some(piece) = snapshot.next().await {
        piece.expect("the whole snapshot arrives");
    }
}

/// etcd's own alert `etcdMembersDown` counts the failures per second.
#[test]
fn a_member_that_is_down_and_returns_is_seen_by_its_peers() {
    with_peers(async |peers| {
        let mut seen = Vec::new();
        for binary in [ours(), peers.etcd.clone()] {
            let dir = temp_dir();
            let binaries = [binary.clone(), binary.clone(), binary];
            let mut cluster = cluster(dir.path(), &binaries).await;
            seen.push(lose_one(&mut cluster).await);
        }
        let theirs = seen.pop().expect("both clusters were scraped");
        for (ours, theirs) in seen[0].iter().zip(&theirs) {
            assert_all_there(ours, theirs);
        }
    });
}

/// Stops a follower, and starts it again when it needs a snapshot. Returns the metrics of the leader
/// and of this follower.
async fn lose_one(cluster: &mut Cluster) -> [Scrape; 2] {
    let led = cluster.leader().await;
    let addr = cluster.members[led].endpoint().to_owned();
    let series = |name: &str, labels: &str| format!("etcd_network_{name}{{{labels}}}");
    let active = series("active_peers", "Local=#,Remote=#");
    let failures = series("peer_sent_failures_total", "To=#");
    let lost = series("disconnected_peers_total", "Local=#,Remote=#");
    let before = wait_for("both peers are active", &addr, |now| now.get(&active) == 2.0).await;
    let follower = &mut cluster.members[(led + 1) % 3];
    follower.kill();
    wait_for("the leader misses a peer", &addr, |now| {
        now.get(&active) == 1.0
            && now.get(&lost) > before.get(&lost)
            && now.get(&failures) >= before.get(&failures) + 5.0
    })
    .await;
    for _ in 0..400 {
        ask(&addr, &put("a")).await;
    }
    follower.revive().await;
    let (sent, received) =
        (series("snapshot_send_success", "To=#"), series("snapshot_receive_success", "From=#"));
    let leader = wait_for("the leader has sent a snapshot", &addr, |now| {
        now.get(&sent) >= 1.0 && now.get(&active) == 2.0
    })
    .await;
    let follower = wait_for("the follower has applied a snapshot", follower.endpoint(), |now| {
        now.get(&received) >= 1.0
            && now.get("etcd_snap_db_save_total_duration_seconds_count") >= 1.0
            && now.get("etcd_snap_db_fsync_duration_seconds_count") >= 1.0
            && now.get("etcd_server_snapshot_apply_in_progress_total") == 0.0
    })
    .await;
    [leader, follower]
}

async fn wait_for(what: &str, addr: &str, reached: impl Fn(&Scrape) -> bool) -> Scrape {
    let about = ["etcd_network_", "etcd_snap_", "etcd_server_snapshot_"];
    let is_about = |series: &String| about.iter().any(|name| series.starts_with(name));
    until(what, async || {
        let now = Scrape::of(addr);
        if reached(&now) {
            return Ok(now);
        }
        let shown = now.values.iter().filter(|(one, _)| is_about(one) && !one.contains("le="));
        Err(format!("{:#?}", shown.collect::<Vec<_>>()))
    })
    .await
}
