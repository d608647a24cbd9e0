//! How a server starts and stops on an existing data directory: after another server, next to
//! another one, with other flags, and on files of released versions.

mod damage;
mod flags;
mod foreign_programs;
mod full_disk;
mod import_space;
mod limits;
mod locks;
mod pages;
mod released;
mod rollback;
mod signals;
mod snapshot_space;
mod strangers;
mod system_calls;

use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Launch, Server, free_addr};
use keel_testing::{block_on, in_parallel, ours, runtimes};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Runs a test on each runtime, with a directory of its own and the description of a cluster of one
/// there.
fn on_each_runtime(test: impl AsyncFn(Launch) + Sync) {
    in_parallel(&runtimes(), |runtime| {
        let dir = temp_dir();
        block_on(test(launch(dir.path(), runtime)));
    });
}

fn launch(dir: &Path, runtime: &str) -> Launch {
    let launch = Launch::at("r", &ours(), dir, &free_addr(), &free_addr());
    launch.alone().with_flags(&[runtime, "--log-level=info"])
}

/// Starts a server that has to wait for something, and waits until its log contains `words`.
async fn waiting(launch: Launch, words: &str) -> Server {
    let server = Server::spawn(launch);
    server.wait_for_log(words).await;
    server
}

/// Starts a server, and puts the key `kept`.
async fn with_a_key(launch: Launch) -> Server {
    let server = Server::launch(launch).await;
    server.ctl().ok("put kept acknowledged");
    server
}

#[track_caller]
fn assert_has_key(server: &Server) {
    assert_eq!(server.ctl().ok("get kept"), "kept\nacknowledged\n");
}

/// All files below a directory, with their contents.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in files::list(dir) {
        match path.is_dir() {
            true => found.append(&mut files_in(&path)),
            false => drop(found.insert(path.clone(), files::read(path))),
        }
    }
    found
}
