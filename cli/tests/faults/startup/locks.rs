//! A directory or a port that another process still uses.

use crate::{on_each_runtime, waiting};
use keel_storage::{DataDir, LOCK_FILE};
use keel_testing::calls::{get, put};
use keel_testing::files;
use keel_testing::server::{Launch, Server, Signal};
use rustix::fs::{FlockOperation, fcntl_lock};
use std::any::Any;
use std::fs::File;
use std::path::Path;

/// The log line about a data directory that another process uses.
const DIRECTORY: &str = "another process uses the data directory";

/// A new process with the data directory and the addresses of an old one.
fn heir(old: &Launch) -> Launch {
    let data = format!("--data-dir={}", old.dir.join("data").display());
    let dir = old.dir.join("heir");
    files::create_dir_all(&dir);
    // Its standard error goes elsewhere.
    let mut heir = Launch { dir, ..old.clone() };
    heir.extra.push(data);
    heir
}

#[test]
fn a_server_takes_the_place_of_one_that_is_about_to_end() {
    on_each_runtime(async |launch| {
        let mut old = Server::launch(launch).await;
        put(old.endpoint(), "kept", "v").await;
        // Frozen, so that the request to stop takes its time.
        old.signal(Signal::STOP);
        old.signal(Signal::TERM);
        let mut new = waiting(heir(&old.launch), "another process uses an address").await;
        old.signal(Signal::CONT);
        old.ended().await;
        new.ready().await;
        assert_eq!(get(new.endpoint(), "kept").await.as_deref(), Some("v"));
    });
}

/// As released versions do, which check no other lock.
fn lock_the_directory(dir: &Path) -> Box<dyn Any> {
    Box::new(DataDir::lock(dir).expect("nobody has it"))
}

/// As a server on another host does, as far as NFS shows it.
fn lock_the_file(dir: &Path) -> Box<dyn Any> {
    files::create_dir_all(dir);
    let file = File::create(dir.join(LOCK_FILE)).expect("the file can be created");
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).expect("nobody has it");
    Box::new(file)
}

#[test]
fn a_directory_in_use_is_waited_for_and_the_log_says_so_once() {
    for lock in [lock_the_directory, lock_the_file] {
        on_each_runtime(async |launch| {
            let held = lock(&launch.data_dir());
            let mut stopped = waiting(launch.clone(), DIRECTORY).await;
            stopped.terminate().await;
            let mut server = waiting(launch, DIRECTORY).await;
            drop(held);
            server.ready().await;
            assert_eq!(server.log().matches(DIRECTORY).count(), 1);
        });
    }
}

/// A released server on another host opens the file, waits for its lock, and never looks at the name again.
#[test]
fn the_lock_file_goes_with_its_server_unless_another_one_has_opened_it() {
    on_each_runtime(async |launch| {
        let path = launch.data_dir().join(LOCK_FILE);
        let lock = |file: &File| fcntl_lock(file, FlockOperation::NonBlockingLockExclusive);
        let mut server = Server::launch(launch.clone()).await;
        let standby = File::options().write(true).open(&path).expect("a running server has it");
        lock(&standby).expect_err("the server holds it");
        server.stop_cleanly();
        lock(&standby).expect("the server has ended");

        let mut next = waiting(launch, DIRECTORY).await;
        drop(standby);
        next.ready().await;
        next.stop_cleanly();
        assert!(!path.exists());
    });
}
