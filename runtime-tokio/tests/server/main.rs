//! A whole server on a real disk, called without gRPC: it starts, stops, restarts, and stops rather
//! than acknowledge lost data.

mod disk;
mod embed;

use disk::TimedDisk;
use keel_core::command::Range;
use keel_core::members::{Cluster, Member};
use keel_core::node::AutoCompaction;
use keel_core::storage::disk::File;
use keel_core::{EntryKind, Index, Keys, NodeId, Payload, RawEntry, Refusal, Reply, Term};
use keel_host::disk::CommitMethod;
use keel_host::logger::{Level, LogFormat};
use keel_host::{Failure, Logger};
use keel_machine::clock::Clock;
use keel_machine::init_daemon::InitDaemon;
use keel_machine::net::TcpNet;
use keel_runtime_tokio::embed::Server;
use keel_runtime_tokio::internal::{World, start};
use keel_server::config::Listen;
use keel_server::identity::Authentication;
use keel_server::{Config, Handle};
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use keel_wire::messages::convert::decode_entry;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use prost::Message;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const ME: NodeId = NodeId(0xa);

fn config(dir: &Path) -> Config {
    let member = Member { name: String::from("one"), ..Member::default() };
    let cluster = Cluster { id: 0xc, members: [(ME, member)].into(), ..Cluster::default() };
    let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    let listen = Listen { url: String::from("http://127.0.0.1:0"), addr: any.into() };
    let node = keel_core::Config {
        id: ME,
        cluster_id: cluster.id,
        name: String::from("one"),
        client_urls: Vec::new(),
        version: String::from("3.7.0"),
        heartbeat: Duration::from_millis(10),
        election: Duration::from_millis(100),
        pre_vote: true,
        snapshot_count: 200,
        catch_up_entries: 50,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: false,
        quota_bytes: 0,
        strict_reconfig: true,
        learners_max: 1,
        auto_compaction: AutoCompaction::Off,
    };
    let authentication = Authentication::new(keel_process::aside());
    let config = Config::new(dir.to_path_buf(), node, cluster, authentication);
    Config { listen_client: vec![listen], ..config }
}

/// Runs an embedded server in `dir` with `client` beside it, and then stops the server.
fn with_server<T>(dir: &Path, client: impl AsyncFnOnce(Handle) -> T) -> T {
    let config = keel_runtime_tokio::embed::Config {
        data_dir: Some(dir.to_path_buf()),
        snapshot_count: 200,
        ..Default::default()
    };
    let server = Server::start(config).expect("the directory is good");
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a test may have a runtime");
    let result = tokio::task::LocalSet::new().block_on(&runtime, client(server.handle().clone()));
    server.stop().expect("it stops in order");
    result
}

/// Runs a server on `disk` with `client` beside it, and then stops the server.
fn life<T>(
    dir: &Path,
    disk: impl FnOnce(MapDisk) -> TimedDisk,
    client: impl AsyncFnOnce(Handle) -> T,
) -> (Result<(), Failure>, T) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a test may have a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let clock = Clock::machine();
        let (logger, _) = Logger::memory(Level::Debug, LogFormat::Json, clock.clone());
        let lock = DataDir::lock(dir).expect("the server before is gone");
        let disk =
            disk(MapDisk::open(lock, CommitMethod::default()).expect("the directory is good"));
        let init = InitDaemon::none(&logger);
        let world = World {
            net: TcpNet,
            disk: Box::new(disk),
            clock,
            seed: 7,
            logger,
            recorder: &|_, _| Ok(None),
            init,
        };
        let running = start(config(dir), world).await.expect("the directory is good");
        let handle = running.handle().clone();
        while handle.read().await == Err(Refusal::NoLeader) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let result = client(handle).await;
        running.stop();
        (running.ended().await, result)
    })
}

async fn put(handle: &Handle, key: &str) -> Result<Reply, Refusal> {
    let ticket = handle.next_id();
    let request = pb::InternalRaftRequest {
        header: Some(pb::RequestHeader { id: ticket, ..pb::RequestHeader::default() }),
        put: Some(pb::PutRequest {
            key: key.to_owned().into(),
            value: "value".into(),
            ..Default::default()
        }),
        ..pb::InternalRaftRequest::default()
    };
    let bytes = request.encode_to_vec().into();
    let raw = RawEntry { term: Term(0), index: Index(0), kind: EntryKind::Normal, bytes };
    let entry = decode_entry(raw).expect("it was just encoded");
    let Payload::Command(proposal) = entry.payload else { panic!("it is a command") };
    handle.propose(proposal).await
}

fn revision(reply: Result<Reply, Refusal>) -> i64 {
    match reply {
        Ok(Reply::Put(put)) => put.revision,
        other => panic!("a put answers with a revision, not {other:?}"),
    }
}

#[test]
fn a_server_goes_on_where_it_stopped() {
    let home = tempfile::tempdir().expect("there is room");
    let last = with_server(home.path(), async |handle| {
        let mut last = 1;
        for _ in 0..500 {
            let now = revision(put(&handle, "key").await);
            assert_eq!(now, last + 1);
            last = now;
        }
        last
    });
    let next = with_server(home.path(), async |handle| revision(put(&handle, "key").await));
    assert_eq!(next, last + 1);
}

#[test]
fn a_state_on_disk_is_read_back_with_the_log_behind_it() {
    let home = tempfile::tempdir().expect("there is room");
    let keys = |round: u64| (0..300).map(move |key| format!("key-{:03}-{key:03}", round % 3));
    for round in 0..6 {
        with_server(home.path(), async |handle| {
            let before = handle.latest().kv;
            assert_eq!(before.revision(), 1 + i64::try_from(round).expect("it is small") * 300);
            let mut puts = tokio::task::JoinSet::new();
            for key in keys(round) {
                let handle = handle.clone();
                puts.spawn_local(async move { revision(put(&handle, &key).await) });
            }
            puts.join_all().await;
            let range = handle.latest().kv.range(&Range::of(Keys::All)).expect("it is now");
            assert_eq!(range.count, 300 * i64::try_from(round + 1).expect("it is small").min(3));
            for record in &range.records {
                let kv = KeyValue::decode(record.clone()).expect("a record is a KeyValue");
                assert_eq!(kv.value, "value");
            }
        });
    }
}

#[test]
fn concurrent_puts_share_syncs() {
    let commits = commits(Cores::Plenty, async |handle| {
        let mut puts = tokio::task::JoinSet::new();
        for _ in 0..1000 {
            let handle = handle.clone();
            puts.spawn_local(async move { revision(put(&handle, "key").await) });
        }
        let mut revisions = puts.join_all().await;
        revisions.sort_unstable();
        assert_eq!(revisions, (2..1002).collect::<Vec<i64>>());
    });
    assert!(commits < 50, "{commits} plans for a thousand puts that came at once");
}

#[test]
fn where_cores_are_short_who_comes_back_shares_a_sync() {
    // Half of the clients pause briefly before they write again, and would otherwise get separate
    // commits.
    let crowd = async |handle: Handle| {
        let mut clients = tokio::task::JoinSet::new();
        for nth in 0..20 {
            let handle = handle.clone();
            clients.spawn_local(async move {
                for _ in 0..50 {
                    put(&handle, "key").await.expect("it is written");
                    for _ in 0..nth % 2 * 10 {
                        tokio::task::yield_now().await;
                    }
                }
            });
        }
        clients.join_all().await;
    };
    let (short, plenty) = (commits(Cores::Short, crowd), commits(Cores::Plenty, crowd));
    assert!(short < 75, "{short} plans for fifty writes of each");
    assert!(plenty >= 75, "{plenty} plans even without a wait");
}

/// The number of log plans that it takes to serve `client`. The clock is paused, so the load of the
/// test's own machine does not change it.
fn commits(cores: Cores, client: impl AsyncFnOnce(Handle)) -> u32 {
    let home = tempfile::tempdir().expect("there is room");
    let commits = std::rc::Rc::default();
    let counting = |disk| {
        tokio::time::pause();
        let short = matches!(cores, Cores::Short).then(Instant::now);
        TimedDisk { commits: std::rc::Rc::clone(&commits), short, ..TimedDisk::new(disk) }
    };
    let (end, ()) = life(home.path(), counting, client);
    assert_eq!(end, Ok(()));
    commits.get()
}

#[test]
fn after_a_failed_sync_nothing_is_acknowledged() {
    let home = tempfile::tempdir().expect("there is room");
    let (end, acknowledged) = life(
        home.path(),
        |disk| TimedDisk { commits_max: 20, ..TimedDisk::new(disk) },
        async |handle| {
            let mut acknowledged = 0;
            while put(&handle, "key").await.is_ok() {
                acknowledged += 1;
            }
            assert_eq!(put(&handle, "key").await, Err(Refusal::Stopped));
            acknowledged
        },
    );
    let line = end.expect_err("the disk failed").to_string();
    assert!(line.contains("fdatasync") && line.contains(&File::Segment(1).name()), "{line}");
    assert!((1..=20).contains(&acknowledged), "{acknowledged} puts for 20 plans of the log");
}

#[derive(Clone, Copy)]
enum Cores {
    Plenty,
    Short,
}
