//! Members under turmoil's own faults, as a user's test sees them.

use keel_turmoil::pb::etcdserverpb as pb;
use keel_turmoil::pb::v3lockpb::LockRequest;
use keel_turmoil::pb::v3lockpb::lock_client::LockClient;
use keel_turmoil::{Cluster, ClusterBuilder};
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use std::cell::RefCell;
use std::process::Command;
use std::rc::Rc;
use std::thread;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};
use turmoil::{IpVersion, Result, Sim};

const THREE: [&str; 3] = ["a", "b", "c"];
const SECOND: Duration = Duration::from_secs(1);
#[allow(unexpected_cfgs, reason = "the flag is tokio's")]
const HAS_TOKIO_UNSTABLE: bool = cfg!(tokio_unstable);

struct Simulation {
    sim: Sim<'static>,
    cluster: Cluster,
    clients: usize,
}

impl Simulation {
    fn new(seed: u64, cluster: ClusterBuilder) -> Simulation {
        Simulation::on(turmoil::Builder::new().rng_seed(seed), cluster.seed(seed))
    }

    fn on(network: &mut turmoil::Builder, cluster: ClusterBuilder) -> Simulation {
        let mut sim = network.simulation_duration(SECOND * 600).build();
        Simulation { cluster: cluster.add_to(&mut sim), sim, clients: 0 }
    }

    /// With long steps, for tests that wait long.
    fn coarse(cluster: ClusterBuilder) -> Simulation {
        Simulation::on(turmoil::Builder::new().rng_seed(1).tick_duration(SECOND / 100), cluster)
    }

    /// Runs a client on a new host, once the cluster is ready.
    #[track_caller]
    fn run(&mut self, client: impl AsyncFnOnce(Cluster) -> Result + 'static) {
        let cluster = self.cluster.clone();
        self.clients += 1;
        self.sim.client(format!("client-{}", self.clients), async move {
            cluster.ready().await;
            client(cluster).await
        });
        self.sim.run().unwrap();
    }

    fn wait(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.sim.step().unwrap();
        }
    }

    fn leader(&self) -> &'static str {
        THREE.into_iter().find(|name| self.cluster.leader() == Some(name)).expect("a leader")
    }
}

fn endpoint(host: &str) -> Endpoint {
    Endpoint::from_shared(format!("http://{host}:2379")).expect("it is a URL")
}

async fn put(channel: Channel, value: &'static str) -> Result {
    let put = pb::PutRequest { key: "key".into(), value: value.into(), ..Default::default() };
    KvClient::new(channel).put(put).await?;
    Ok(())
}

async fn expect(channel: Channel, value: &str) -> Result {
    let get = pb::RangeRequest { key: "key".into(), ..Default::default() };
    assert_eq!(KvClient::new(channel).range(get).await?.into_inner().kvs[0].value, value);
    Ok(())
}

async fn grant(channel: Channel, ttl: i64) -> Result<i64> {
    let grant = pb::LeaseGrantRequest { id: 0, ttl };
    Ok(LeaseClient::new(channel).lease_grant(grant).await?.into_inner().id)
}

#[test]
fn acknowledged_writes_outlive_a_crash_of_all_members() {
    for (names, version) in [(&THREE[..1], IpVersion::V4), (&THREE, IpVersion::V6)] {
        let cluster = Cluster::builder(names.iter().copied());
        let mut it =
            Simulation::on(turmoil::Builder::new().rng_seed(1).ip_version(version), cluster);
        it.run(async |cluster| put(cluster.channel(), "kept").await);
        names.iter().for_each(|name| it.sim.crash(*name));
        assert_eq!(it.cluster.leader(), None);
        it.wait(SECOND);
        names.iter().for_each(|name| it.sim.bounce(*name));
        it.run(async |cluster| expect(cluster.channel(), "kept").await);
    }
}

#[test]
fn a_crash_loses_a_write_that_was_not_synced() {
    for (until_crash, kept) in [(Duration::ZERO, "old"), (SECOND, "new")] {
        let mut it = Simulation::new(1, Cluster::builder(["a"]).sync_time(SECOND / 2));
        it.run(async |cluster| {
            let channel = cluster.channel();
            put(channel.clone(), "old").await?;
            timeout(SECOND / 4, put(channel, "new")).await.expect_err("the sync takes longer");
            Ok(())
        });
        it.wait(until_crash);
        it.sim.bounce("a");
        it.run(async move |cluster| expect(cluster.channel(), kept).await);
    }
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_catches_up() {
    type LinkChange = fn(&Sim<'_>, &str, &str);
    let faults: [(LinkChange, LinkChange); 2] = [
        (|sim, a, b| sim.partition(a, b), |sim, a, b| sim.repair(a, b)),
        (|sim, a, b| sim.hold(a, b), |sim, a, b| sim.release(a, b)),
    ];
    for (begin, end) in faults {
        // The members try to connect more often than this backlog holds.
        let mut network = turmoil::Builder::new();
        let mut it = Simulation::on(network.rng_seed(1).tcp_capacity(8), Cluster::builder(THREE));
        it.run(async |cluster| put(cluster.channel(), "old").await);
        let deposed = it.leader();
        THREE.iter().for_each(|other| begin(&it.sim, deposed, other));
        it.wait(SECOND * 20);
        let leader = it.leader();
        assert_ne!(leader, deposed);
        it.run(async move |cluster| put(cluster.channel_to(leader), "new").await);
        THREE.iter().for_each(|other| end(&it.sim, deposed, other));
        it.wait(SECOND * 5);
        it.run(async move |cluster| expect(cluster.channel_to(deposed), "new").await);
    }
}

#[test]
fn a_channel_passes_over_a_crashed_member() {
    let mut it = Simulation::new(1, Cluster::builder(THREE));
    it.sim.crash("a");
    it.run(async |cluster| put(cluster.channel(), "served").await);
}

#[test]
fn a_removed_member_ends_without_failing_the_simulation() {
    let mut it = Simulation::new(1, Cluster::builder(THREE));
    // A member may go only when the others have been connected for five seconds.
    it.wait(SECOND * 8);
    let leader = it.leader();
    it.run(async move |cluster| {
        let mut client = ClusterClient::new(cluster.channel_to(leader));
        let listed = client.member_list(pb::MemberListRequest::default()).await?.into_inner();
        let id = listed.members.iter().find(|it| it.name != leader).ok_or("no follower")?.id;
        client.member_remove(pb::MemberRemoveRequest { id }).await?;
        Ok(())
    });
    it.wait(SECOND * 10);
    assert_eq!(THREE.into_iter().filter(|name| it.sim.is_host_running(*name)).count(), 2);
}

#[test]
fn a_lock_passes_on_when_its_lease_expires_and_a_watch_sees_it() {
    Simulation::new(1, Cluster::builder(THREE)).run(async |cluster| {
        let lock = async |ttl| -> Result<_> {
            let channel = cluster.channel();
            let lock =
                LockRequest { name: "lock".into(), lease: grant(channel.clone(), ttl).await? };
            Ok(LockClient::new(channel).lock(lock).await?.into_inner().key)
        };
        let began = Instant::now();
        let create =
            pb::WatchCreateRequest { key: lock(5).await?, start_revision: 3, ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tokio_stream::once(create).chain(tokio_stream::pending());
        let mut watch = WatchClient::new(cluster.channel()).watch(requests).await?.into_inner();
        assert!(watch.message().await?.is_some_and(|response| response.created));

        lock(60).await?;
        assert!((5..7).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        let events = watch.message().await?.ok_or("the watch has ended")?.events;
        assert_eq!(events[0].r#type().as_str_name(), "DELETE");
        Ok(())
    });
}

/// All that clients and members have seen in a run with cancelled calls, crashes and a partition.
fn transcript(seed: u64) -> Vec<String> {
    let mut it = Simulation::new(seed, Cluster::builder(THREE));
    let lines = Rc::new(RefCell::new(Vec::new()));
    let (cluster, seen) = (it.cluster.clone(), Rc::clone(&lines));
    it.sim.host("application", move || {
        let (channels, seen) =
            (THREE.map(|name| cluster.connect(endpoint(name))), Rc::clone(&seen));
        async move {
            for channel in channels.into_iter().cycle() {
                let lease = timeout(SECOND / 8, grant(channel, 2)).await;
                seen.borrow_mut().push(format!("{:?} {lease:?}", turmoil::sim_elapsed()));
                sleep(SECOND / 100).await;
            }
            Ok(())
        }
    });
    it.wait(SECOND * 4);
    it.sim.bounce("application");
    it.sim.bounce(it.leader());
    it.wait(SECOND * 3);
    it.sim.partition("a", "b");
    it.cluster.pause("c");
    it.wait(SECOND);
    it.cluster.resume("c");
    it.cluster.set_sync_time("a", SECOND / 50);
    it.wait(SECOND);
    let mut lines = lines.take();
    assert!(lines.iter().any(|line| line.contains("Ok(Ok(")), "{lines:#?}");
    lines.extend(THREE.map(|name| it.cluster.log(name)).concat().lines().map(String::from));
    lines
}

#[test]
fn equal_seeds_give_equal_runs_in_one_process() {
    let beside = thread::spawn(|| transcript(1));
    let [first, other, again] = [1, 2, 1].map(transcript);
    for run in [again, beside.join().unwrap()] {
        assert_eq!(first.iter().zip(&run).find(|(one, other)| one != other), None);
        assert_eq!(first.len(), run.len());
    }
    assert!(first != other);
}

#[test]
#[should_panic = "make a channel inside `Sim::client` or `Sim::host`"]
fn a_channel_needs_a_host() {
    let _ = Simulation::new(1, Cluster::builder(["a"])).cluster.channel();
}

#[test]
fn a_leader_without_a_majority_is_not_ready() {
    let mut it = Simulation::new(1, Cluster::builder(THREE));
    it.run(async |_| Ok(()));
    let (leader, cluster) = (it.leader(), it.cluster.clone());
    THREE.into_iter().filter(|name| *name != leader).for_each(|name| it.sim.crash(name));
    it.sim.client("waiter", async move { Ok(timeout(SECOND, cluster.ready()).await?) });
    assert_eq!(it.sim.run().unwrap_err().to_string(), "deadline has elapsed");
}

#[test]
fn a_panic_in_a_member_fails_the_simulation() {
    let mut network = turmoil::Builder::new();
    let mut it = Simulation::on(network.ephemeral_ports(50_000..=50_000), Cluster::builder(THREE));
    let error = (0..1000).find_map(|_| it.sim.step().err()).expect("one port is too few");
    assert!(error.to_string().contains("panicked"), "{error}");
}

#[test]
fn only_the_endpoint_decides_when_a_silent_member_is_given_up() {
    type Settings = fn(Endpoint) -> Endpoint;
    let cases: [(Settings, Option<u64>); 3] = [
        (|plain| plain, None),
        (|plain| plain.timeout(SECOND * 7), Some(7)),
        (
            |plain| plain.http2_keep_alive_interval(SECOND * 10).keep_alive_timeout(SECOND * 3),
            Some(13),
        ),
    ];
    for (settings, expected) in cases {
        Simulation::coarse(Cluster::builder(["a"])).run(async move |cluster| {
            let channel = cluster.connect(settings(endpoint("a")));
            put(channel.clone(), "served").await?;
            turmoil::partition("a", "client-1");
            let began = Instant::now();
            let ended = timeout(SECOND * 60, put(channel, "lost")).await.ok();
            let failed_after = ended.map(|put| put.map_or(began.elapsed().as_secs(), |()| 0));
            assert_eq!(failed_after, expected);
            Ok(())
        });
    }
}

#[test]
fn a_connector_serves_any_task_and_names_the_members() {
    let mut it = Simulation::coarse(Cluster::builder(THREE));
    it.sim.crash("a");
    it.run(async |cluster| {
        let (settings, connector) =
            (endpoint("any-member").connect_timeout(SECOND), cluster.connector());
        let connected = tokio::spawn(async move {
            let first = settings.connect_with_connector(connector.clone()).await;
            first.expect_err("a host that has crashed is silent");
            settings.connect_with_connector(connector).await
        });
        put(connected.await??, "served").await?;
        let error =
            put(cluster.connect(endpoint("typo")), "lost").await.expect_err("it is no member");
        assert!(error.to_string().contains("use a, b, c or any-member"), "{error}");
        Ok(())
    });
}

#[test]
fn an_attempt_that_stays_held_blocks_no_later_one() {
    let mut it = Simulation::coarse(Cluster::builder(["a"]));
    it.run(async |cluster| {
        let channel = cluster.connect(endpoint("a").connect_timeout(SECOND * 3));
        turmoil::hold("a", "client-1");
        put(channel.clone(), "held").await.expect_err("no packet arrives");
        turmoil::repair("a", "client-1");
        put(channel, "served").await
    });
}

#[test]
fn a_paused_leader_is_silent_and_is_replaced() {
    let mut network = turmoil::Builder::new();
    let network = network.rng_seed(1).tick_duration(SECOND / 100).tcp_capacity(8);
    let mut it = Simulation::on(network, Cluster::builder(THREE));
    it.run(async |cluster| put(cluster.channel(), "old").await);
    let paused = it.leader();
    it.cluster.pause(paused);
    let log = it.cluster.log(paused);
    assert!(log.ends_with("\"msg\":\"injected a fault\",\"fault\":\"pause\"}\n"), "{log}");
    it.wait(SECOND * 20);
    assert_ne!(it.leader(), paused);
    it.run(async move |cluster| {
        put(cluster.channel_to(cluster.leader().ok_or("nobody leads")?), "new").await?;
        let channel = endpoint(paused).connect_with_connector(cluster.connector()).await?;
        let mut read = Box::pin(expect(channel, "new"));
        timeout(SECOND * 5, &mut read).await.expect_err("only its kernel answers");
        assert_eq!(cluster.log(paused), log);
        cluster.resume(paused);
        read.await
    });
}

#[test]
fn a_wiped_member_returns_only_with_self_repair() {
    for repairs in [true, false] {
        let mut it = Simulation::coarse(Cluster::builder(THREE));
        it.run(async |cluster| put(cluster.channel(), "kept").await);
        it.sim.crash("a");
        it.cluster.wipe_disk("a");
        it.cluster.set_flags("a", [format!("--self-repair={repairs}")]);
        it.sim.bounce("a");
        if repairs {
            it.run(async |cluster| expect(cluster.channel_to("a"), "kept").await);
            let log = it.cluster.log("a");
            for line in ["\"crash\"", "\"wipe-disk\"", "joining the cluster with an empty log"] {
                assert!(log.contains(line), "{line} is not in {log}");
            }
        } else {
            let error = (0..1000).find_map(|_| it.sim.step().err()).expect("the start fails");
            assert!(error.to_string().contains("already been bootstrapped"), "{error}");
        }
    }
}

#[test]
fn a_disk_stalls_until_it_is_quick_again() {
    Simulation::coarse(Cluster::builder(["a"])).run(async |cluster| {
        let channel = cluster.connect(endpoint("a"));
        cluster.set_sync_time("a", SECOND);
        let began = Instant::now();
        put(channel.clone(), "slow").await?;
        assert_eq!(began.elapsed().as_secs(), 1);
        cluster.set_sync_time("a", Duration::MAX);
        let mut stalled = Box::pin(put(channel, "stalled"));
        timeout(SECOND * 3, &mut stalled).await.expect_err("the sync does not end");
        cluster.set_sync_time("a", Duration::ZERO);
        timeout(SECOND / 2, stalled).await?
    });
}

#[test]
fn members_start_from_a_snapshot_and_a_restart_changes_their_flags() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_owned();
    Simulation::coarse(Cluster::builder(["source"])).run(async move |cluster| {
        put(cluster.channel(), "saved").await?;
        let mut source = MaintenanceClient::new(cluster.channel());
        let pieces = source.snapshot(pb::SnapshotRequest {}).await?.into_inner();
        let pieces: Vec<_> = pieces.map(|piece| piece.unwrap().blob).collect().await;
        Ok(std::fs::write(path, pieces.concat())?)
    });
    let flags = ["--quota-backend-bytes=1000", "--data-dir=/var/lib/etcd", "--etcd-rollback=3.7"];
    let mut it = Simulation::coarse(Cluster::builder(THREE).snapshot(file.path()).flags(flags));
    it.run(async |cluster| {
        for name in THREE {
            expect(cluster.channel_to(name), "saved").await?;
        }
        let error = put(cluster.channel(), "refused").await.expect_err("the quota is full");
        assert!(error.to_string().contains("database space exceeded"), "{error}");
        Ok(())
    });
    for name in THREE {
        it.cluster.set_flags(name, ["--quota-backend-bytes=1000000"]);
        it.sim.bounce(name);
    }
    it.run(async |cluster| {
        let status = MaintenanceClient::new(cluster.channel()).status(pb::StatusRequest {}).await?;
        assert_eq!(status.into_inner().db_size_quota, 1_000_000);
        expect(cluster.channel(), "saved").await
    });
}

#[test]
fn members_start_from_a_snapshot_of_etcd() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cli/tests/utl/etcd.db");
    Simulation::coarse(Cluster::builder(THREE).snapshot(file)).run(async |cluster| {
        let get = pb::RangeRequest { key: "key27".into(), ..Default::default() };
        let found = KvClient::new(cluster.channel()).range(get).await?.into_inner();
        assert_eq!(found.kvs[0].value, "value27");
        assert_eq!(found.header.map(|header| header.revision), Some(46));
        put(cluster.channel(), "served").await
    });
}

#[test]
fn a_mistake_in_a_test_is_named() {
    let mistakes: [(fn(), &str); 5] = [
        (|| drop(Cluster::builder(["a"]).flags(["--typo"])), "flag provided but not defined"),
        (|| drop(Cluster::builder(["a"]).flags(["--heartbeat-interval=900"])), "5 times"),
        (
            || drop(Simulation::coarse(Cluster::builder(["a"]).snapshot("Cargo.toml"))),
            "cannot read the snapshot Cargo.toml",
        ),
        (|| Simulation::coarse(Cluster::builder(["a"])).cluster.wipe_disk("a"), "`crash` it first"),
        (
            || {
                let mut it = Simulation::coarse(Cluster::builder(["a"]));
                it.sim.crash("a");
                it.cluster.pause("a");
            },
            "`bounce` it first",
        ),
    ];
    for (mistake, words) in mistakes {
        let panic = std::panic::catch_unwind(mistake).expect_err(words);
        let message = panic.downcast_ref::<String>().expect("it has a message");
        assert!(message.contains(words), "{message}");
    }
}

/// Runs a library that knows nothing of simulations. Returns what its `select!` has chosen.
fn careless_library(seed: u64, panics: bool) -> Vec<&'static str> {
    let choices = Rc::new(RefCell::new(Vec::new()));
    let chosen = Rc::clone(&choices);
    Simulation::new(seed, Cluster::builder(["a"])).run(async move |cluster| {
        let channel = cluster.connect(endpoint("a"));
        tokio::spawn(async move { assert!(!panics, "a bug in a background task") });
        for _ in 0..32 {
            let value =
                tokio::select! { one = async { "one" } => one, other = async { "other" } => other };
            put(channel.clone(), value).await?;
            chosen.borrow_mut().push(value);
        }
        Ok(())
    });
    choices.take()
}

#[test]
fn foreign_code_repeats_and_its_panic_fails_the_run_or_a_warning_says_why_not() {
    let repeats = careless_library(1, false) == careless_library(1, false);
    let fails = std::panic::catch_unwind(|| careless_library(1, true)).is_err();
    // The warning must get past the capture of a test that passes.
    let program = std::env::current_exe().unwrap();
    let passed = Command::new(program).arg("a_disk_stalls").output().unwrap();
    let warns = String::from_utf8_lossy(&passed.stderr).contains("lacks `--cfg tokio_unstable`");
    assert!(passed.status.success());
    assert_eq!([repeats, fails, !warns], [HAS_TOKIO_UNSTABLE; 3]);
}
