//! Rollback mode at a clean stop, and on a disk that fills up.

use crate::{etcdctl, etcdutl, has_the_key, launch, with_a_key};
use keel_load::process::{Launch, Server};
use keel_testing::calls::{call, put_request, retry, wait_until};
use keel_testing::disks::small_disk;
use keel_testing::server::http_get;
use keel_testing::{block_on, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::path::Path;
use std::{fs, io};

const PUT: &str = "/etcdserverpb.KV/Put";

async fn in_rollback(dir: &Path, runtime: &str, under: Vec<String>) -> Server {
    let mut launch = Launch { under, ..launch(dir, runtime) };
    launch.extra.push(String::from("--way-back=3.7"));
    with_a_key(launch).await
}

async fn wait_for_page(server: &Server, path: &str, text: &str) {
    wait_until(text, || http_get(&server.addr, path).is_some_and(|page| page.contains(text))).await;
}

/// Returns the revision.
async fn put(server: &Server) -> i64 {
    let response: pb::PutResponse = retry(&server.addr, PUT, &put_request("key", "value")).await;
    response.header.expect("it has a header").revision
}

/// Checks the status of a copy of etcd's database, as a backup script takes it.
fn assert_copy_has(server: &Server, data: &Path, field: &str) {
    let dir = &server.launched().dir;
    fs::copy(data.join("member/snap/db"), dir.join("copy")).expect("it can be copied");
    let status =
        etcdutl(dir, &["snapshot", "status", "copy", "-w", "json"]).expect("it is a database");
    assert!(status.contains(field), "{field} in {status}");
}

fn fill(path: &Path) {
    let filled = io::copy(&mut io::repeat(0), &mut fs::File::create(path).expect("room"));
    assert_eq!(filled.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
}

#[test]
fn the_database_has_a_reported_downgrade_and_after_a_stop_every_write() {
    for runtime in runtimes() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        block_on(async {
            let mut server = in_rollback(dir.path(), runtime, Vec::new()).await;
            let data = dir.path().join("data");
            wait_for_page(&server, "/version", "\"storage\":\"3.7").await;
            wait_for_page(&server, "/metrics", "\nkeel_rollback_database_lag_seconds 0\n").await;
            etcdctl(&server, &["downgrade", "enable", "3.6"]).expect("it is one version back");
            wait_for_page(&server, "/version", "\"storage\":\"3.6").await;
            assert_copy_has(&server, &data, "\"version\":\"3.6");
            let revision = put(&server).await;
            server.stop().expect("it stops");
            assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));
        });
    }
}

#[test]
fn a_growing_store_suspends_rollback_then_refuses_puts_and_a_compaction_ends_both() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = small_disk(&dir.path().join("data"), 96 << 20) else { return };
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let large = put_request("large", &"v".repeat(500_000));
        let mut count = 0;
        while call::<pb::PutResponse>(&server.addr, PUT, &large).await.is_ok() {
            count += 1;
            assert!(count < 200, "the disk is smaller");
        }
        wait_for_page(&server, "/metrics", "\nkeel_rollback_suspended 1").await;
        etcdctl(&server, &["del", "large"]).expect("a deletion needs no room");
        etcdctl(&server, &["compact", &(count + 3).to_string()]).expect("nor does a compaction");
        wait_for_page(&server, "/metrics", "\nkeel_rollback_suspended 0").await;
        let revision = put(&server).await;
        server.stop().expect("it stops");
        assert_copy_has(&server, &disk.path_from_outside(), &format!("\"revision\":{revision},"));
    });
}

#[test]
fn a_stop_without_room_for_a_second_database_replaces_the_first() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = small_disk(&dir.path().join("data"), 512 << 20) else { return };
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let (data, large) =
            (disk.path_from_outside(), put_request("large", &"v".repeat(1_000_000)));
        for _ in 0..64 {
            retry::<pb::PutResponse>(&server.addr, PUT, &large).await;
        }
        server.stop().expect("it stops");
        server.revive().await.expect("it starts");
        let revision = put(&server).await;
        let other = fs::File::create(data.join("other")).expect("there is room");
        let about = statvfs(&data).expect("it is mounted");
        // The disk budget reserves about 50 MiB of this.
        let excess = about.f_bavail * about.f_frsize - (80 << 20);
        fallocate(other, FallocateFlags::empty(), 0, excess).expect("it fits");
        server.stop().expect("it stops");
        assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));
    });
}

#[test]
fn rollback_is_suspended_or_disabled_without_a_free_block() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = small_disk(&dir.path().join("data"), 64 << 20) else { return };
    block_on(async {
        let mut server = in_rollback(dir.path(), runtimes()[0], disk.enter()).await;
        let data = disk.path_from_outside();
        fill(&data.join("other"));
        wait_for_page(&server, "/metrics", "\nkeel_rollback_suspended 1").await;
        assert!(has_the_key(&server));
        fs::remove_file(data.join("other")).expect("it is there");
        server.ready().await.expect("it notices the room by itself");
        let revision = put(&server).await;
        server.stop().expect("it stops");
        assert_copy_has(&server, &data, &format!("\"revision\":{revision},"));

        fill(&data.join("other"));
        let extra = vec![String::from("--way-back=off")];
        let server =
            Server::launch(Launch { extra, ..server.launched().clone() }).expect("it runs");
        wait_until("it serves", || etcdctl(&server, &["get", "kept"]).is_ok()).await;
        assert!(has_the_key(&server) && !data.join("member/keel.way-back").exists());
    });
}
