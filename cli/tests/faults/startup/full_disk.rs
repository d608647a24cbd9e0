//! A disk that other files have filled, and one that has little more room than the store takes.

use crate::{assert_has_key, launch, with_a_key};
use keel_core::basics::Rng;
use keel_testing::calls::{ask, sized_put_request};
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::open_calls::channel;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::Tool;
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on, commit_methods, in_parallel, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::maintenance_client::MaintenanceClient;

async fn start_unhealthy(server: &mut Server) {
    server.respawn().wait_for_page("/health", "the disk is full").await;
    server.wait_for_log("the disk is full").await;
}

#[test]
fn a_member_serves_reads_and_snapshots_on_a_full_disk_and_writes_once_there_is_space() {
    in_parallel(&commit_methods(), |runtime| {
        let dir = temp_dir();
        let disk = small_disk(&dir.path().join("data"), 48 << 20);
        block_on(async {
            let mut server =
                with_a_key(launch(dir.path(), runtime).wrapped_in(&disk.enter())).await;
            server.stop();
            let other = disk.path_from_outside().join("other");
            files::fill_disk(&other);
            for signal in [Signal::KILL, Signal::TERM] {
                start_unhealthy(&mut server).await;
                assert_has_key(&server);
                server.ctl().ok("snapshot save s.db");
                let error = server.ctl().fails("put new data");
                assert_contains(&error, "database space exceeded");
                server.signal(signal);
                server.ended().await;
            }
            start_unhealthy(&mut server).await;
            files::remove_file(other);
            server.ready().await;
            server.ctl().ok("put new data");
            server.restart().await;
            assert_eq!(server.ctl().ok("get new"), "new\ndata\n");
        });
    });
}

/// With values of 100 kB, so many keys make a store of 40 MB.
const KEYS: u64 = 400;

/// Puts these keys, and compacts after every twentieth. No write may be refused.
async fn put_all(server: &Server, keys: impl Iterator<Item = u64>) {
    for (nth, key) in keys.enumerate() {
        let put = ask(server.endpoint(), &sized_put_request(&key.to_string(), 100_000)).await;
        if nth % 20 == 0 {
            let revision = put.header.expect("a response has a header").revision;
            ask(server.endpoint(), &pb::CompactionRequest { revision, physical: true }).await;
        }
    }
}

fn random_keys(seed: u64, count: u64) -> impl Iterator<Item = u64> {
    let mut rng = Rng::new(seed);
    (0..count).map(move |_| rng.next_u64() % KEYS)
}

/// Runs a test with a member that has such a store on a disk of 80 MB, and its log on another.
fn with_half_full_disk(test: impl AsyncFnOnce(&mut Server)) {
    let dir = temp_dir();
    let disk = small_disk(&dir.path().join("data"), 80 << 20);
    let logs = format!("--wal-dir={}", dir.path().join("logs").display());
    let launch = launch(dir.path(), runtimes()[0]).with_flags(&[logs.as_str()]);
    block_on(async {
        let mut server = with_a_key(launch.wrapped_in(&disk.enter())).await;
        put_all(&server, 0..KEYS).await;
        test(&mut server).await;
        assert_has_key(&server);
    });
}

#[test]
fn a_store_of_40_mb_is_overwritten_on_a_disk_of_80_without_a_refusal() {
    with_half_full_disk(async |server| {
        put_all(server, random_keys(1, KEYS)).await;
        server.revive().await;
        put_all(server, random_keys(2, KEYS)).await;
    });
}

#[test]
fn a_checkpoint_for_a_full_share_gives_way_to_writes_and_is_taken_again() {
    with_half_full_disk(async |server| {
        let share = server.launch.dir.join("share");
        files::create_dir_all(&share);
        // In the namespaces of the member's disk.
        let (enter, url) =
            (&server.launch.under, format!("--archive-url=file://{}", share.display()));
        let mount =
            Tool::new(&enter[0]).args(&enter[1..]).args("mount -n -t tmpfs share").args(&[share]);
        mount.ok("-o size=4m");
        server.launch.add_flags(&[
            url.as_str(),
            "--archive-compression=false",
            "--archive-interval=1s",
        ]);
        server.restart().await;
        server.wait_for_log("the archive cannot be written").await;
        put_all(server, random_keys(1, 2 * KEYS)).await;
        server.wait_for_log("the archive gives up a checkpoint").await;
        mount.ok("-o remount,size=1g");
        server.wait_for_log("archived a checkpoint").await;
    });
}

#[test]
fn a_stalled_download_gives_way_to_writes_and_says_so() {
    with_half_full_disk(async |server| {
        server.restart().await;
        let mut client = MaintenanceClient::new(channel(server.endpoint()).await);
        let mut download =
            client.snapshot(pb::SnapshotRequest {}).await.expect("it begins").into_inner();
        put_all(server, random_keys(1, 2 * KEYS)).await;
        server.wait_for_log("ended unfinished snapshots").await;
        let end = loop {
            match download.message().await {
                Ok(piece) => assert!(piece.is_some(), "a part must not pass for the whole"),
                Err(end) => break end,
            }
        };
        assert_contains(end.message(), "writes needed the disk space");
        server.unhurried_ctl().ok("snapshot save s.db");
    });
}

#[test]
fn a_watcher_that_does_not_read_stops_no_write_and_keeps_no_file() {
    with_half_full_disk(async |server| {
        server.restart().await;
        let watcher = server.unhurried_ctl().spawn("watch 0 : --prev-kv");
        server.wait_for_page("/metrics", "\netcd_debugging_mvcc_watcher_total 1").await;
        watcher.signal(Signal::STOP);
        put_all(server, random_keys(1, 3 * KEYS)).await;
        server.unhurried_ctl().ok("defrag");
        until("no removed file is mapped", async || !maps_removed_file(server)).await;
    });
}

#[test]
fn replayed_entries_keep_no_removed_segment() {
    let dir = temp_dir();
    block_on(async {
        let launch = launch(dir.path(), runtimes()[0]);
        let mut server = with_a_key(launch.with_flags(&["--max-wals=1"])).await;
        server.ctl().ok("role add readers");
        server.ctl().ok("role grant-permission readers read a b");
        server.kill();
        server.revive().await;
        server.unhurried_ctl().ok("defrag");
        let first = server.data_dir().join("member/log/0000000000000001.segment");
        until("the first segment is removed", async || !first.exists()).await;
        until("no removed file is mapped", async || !maps_removed_file(&server)).await;
    });
}

fn maps_removed_file(server: &Server) -> bool {
    let maps = files::read_to_string(format!("/proc/{}/maps", server.pid()));
    maps.contains(".state (deleted)") || maps.contains(".segment (deleted)")
}
