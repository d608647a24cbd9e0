//! A directory or a port that another process still uses.

use crate::{ended, on_each_runtime, waiting};
use keel_load::process::{Launch, Server};
use keel_storage::{DataDir, LOCK_FILE};
use keel_testing::calls::{put_request, retry};
use keel_wire::messages::pb::etcdserverpb as pb;
use rustix::fs::{FlockOperation, fcntl_lock};
use std::any::Any;
use std::fs::{self, File};
use std::path::Path;

/// The log line about a data directory that another process uses.
const DIRECTORY: &str = "another process uses the data directory";

/// A new process with the data directory and the addresses of an old one.
fn heir(old: &Launch) -> Launch {
    let data = format!("--data-dir={}", old.dir.join("data").display());
    let dir = old.dir.join("heir");
    fs::create_dir_all(&dir).expect("there is room");
    // Its standard error goes elsewhere.
    let mut heir = Launch { dir, ..old.clone() };
    heir.extra.push(data);
    heir
}

#[test]
fn a_server_takes_the_place_of_one_that_is_about_to_end() {
    on_each_runtime(async |launch| {
        let mut old = Server::launch(launch).expect("it can be started");
        old.ready().await.expect("it is healthy");
        let put = put_request("kept", "v");
        let _: pb::PutResponse = retry(&old.addr, "/etcdserverpb.KV/Put", &put).await;
        // Frozen, so that the request to stop takes its time.
        old.signal("STOP").expect("it lives");
        old.signal("TERM").expect("it lives");
        let mut new = waiting(heir(old.launched()), "another process uses an address").await;
        old.signal("CONT").expect("it lives");
        ended(&mut old).await;
        new.ready().await.expect("it takes its place");
        let range = pb::RangeRequest { key: "kept".into(), ..Default::default() };
        let range: pb::RangeResponse = retry(&new.addr, "/etcdserverpb.KV/Range", &range).await;
        assert_eq!(range.count, 1);
    });
}

/// As released versions do, which check no other lock.
fn lock_the_directory(dir: &Path) -> Box<dyn Any> {
    Box::new(DataDir::lock(dir).expect("nobody has it"))
}

/// As a server on another host does, as far as NFS shows it.
fn lock_the_file(dir: &Path) -> Box<dyn Any> {
    fs::create_dir_all(dir).expect("there is room");
    let file = File::create(dir.join(LOCK_FILE)).expect("there is room");
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).expect("nobody has it");
    Box::new(file)
}

#[test]
fn a_directory_in_use_is_waited_for_and_the_log_says_so_once() {
    for lock in [lock_the_directory, lock_the_file] {
        on_each_runtime(async |launch| {
            let held = lock(&launch.dir.join("data"));
            let mut stopped = waiting(launch.clone(), DIRECTORY).await;
            stopped.signal("TERM").expect("it lives");
            ended(&mut stopped).await;
            let mut server = waiting(launch, DIRECTORY).await;
            drop(held);
            server.ready().await.expect("nobody has it any more");
            assert_eq!(server.last_words().matches(DIRECTORY).count(), 1);
        });
    }
}
