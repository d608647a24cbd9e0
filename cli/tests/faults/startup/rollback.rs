//! Rollback mode at a clean stop, and on a disk that fills up.

use crate::{assert_has_key, launch, with_a_key};
use keel_testing::calls::{ask, call_within, put, put_request};
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{block_on, runtimes};
use rustix::fs::statvfs;
use std::fs;
use std::path::Path;

async fn in_rollback(dir: &Path, runtime: &str, under: Vec<String>) -> Server {
    with_a_key(launch(dir, runtime).wrapped_in(&under).with_flags(&["--way-back=3.7"])).await
}

/// Checks the status of a copy of etcd's database, as a backup script takes it.
fn assert_copy_has(server: &Server, data: &Path, field: &str) {
    let dir = &server.launch.dir;
    fs::copy(data.join("member/snap/db"), dir.join("copy")).expect("it can be copied");
    let status = etcdutl(dir).ok("snapshot status copy -w json");
    assert!(status.contains(field), "{field} in {status}");
}

#[test]
fn the_database_has_a_reported_downgrade_and_after_a_stop_every_write() {
    for runtime in runtimes() {
        let dir = temp_dir();
        block_on(async {
            let mut server = in_rollback(dir.path(), runtime, Vec::new()).await;
            let data = dir.path().join("data");
            server.wait_for_page("/version", "\"storage\":\"3.7").await;
            server.wait_for_page("/metrics", "\nkeel_rollback_database_lag_seconds 0\n").await;
            server.ctl().ok("downgrade enable 3.6");
            server.wait_for_page("/version", "\"storage\":\"3.6").await;
            assert_copy_has(&server, &data, "\"version\":\"3.6");
            let revision = put(server.endpoint(), "key", "value").await;
            server.stop();
            assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));
        });
    }
}

#[test]
fn a_growing_store_suspends_rollback_then_refuses_puts_and_a_compaction_ends_both() {
    let dir = temp_dir();
    let disk = small_disk(&dir.path().join("data"), 96 << 20);
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let large = put_request("large", &"v".repeat(500_000));
        let mut count = 0;
        while call_within(TIMEOUT, server.endpoint(), &large).await.is_ok() {
            count += 1;
            assert!(count < 200, "the disk is smaller");
        }
        server.wait_for_page("/metrics", "\nkeel_rollback_suspended 1").await;
        server.ctl().ok("del large");
        server.ctl().ok(&["compact", &(count + 3).to_string()]);
        server.wait_for_page("/metrics", "\nkeel_rollback_suspended 0").await;
        let revision = put(server.endpoint(), "key", "value").await;
        server.stop();
        assert_copy_has(&server, &disk.path_from_outside(), &format!("\"revision\":{revision},"));
    });
}

#[test]
fn a_stop_without_room_for_a_second_database_replaces_the_first() {
    let dir = temp_dir();
    let disk = small_disk(&dir.path().join("data"), 512 << 20);
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let (data, large) =
            (disk.path_from_outside(), put_request("large", &"v".repeat(1_000_000)));
        for _ in 0..64 {
            ask(server.endpoint(), &large).await;
        }
        server.stop();
        server.revive().await;
        let revision = put(server.endpoint(), "key", "value").await;
        let about = statvfs(&data).expect("the disk is mounted");
        let used = (about.f_blocks - about.f_bavail) * about.f_frsize;
        // The disk budget reserves up to 50 MiB of this. It shrinks at once: during a slow fill, the member would
        // begin a log file that is sized for more room, and less would be left.
        disk.resize(Some(used + (80 << 20))).expect("a mounted volume can be resized");
        server.stop();
        assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));
    });
}

#[test]
fn rollback_is_suspended_or_disabled_without_a_free_block() {
    let dir = temp_dir();
    let disk = small_disk(&dir.path().join("data"), 64 << 20);
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let data = disk.path_from_outside();
        files::fill_disk(&data.join("other"));
        server.wait_for_page("/metrics", "\nkeel_rollback_suspended 1").await;
        assert_has_key(&server);
        files::remove_file(data.join("other"));
        server.ready().await;
        let revision = put(server.endpoint(), "key", "value").await;
        server.stop();
        assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));

        files::fill_disk(&data.join("other"));
        server.launch.extra = vec![String::from("--way-back=off")];
        server.respawn();
        until("the member serves", async || server.ctl().run("get kept").status.success()).await;
        assert_has_key(&server);
        assert!(!data.join("member/keel.way-back").exists());
    });
}
