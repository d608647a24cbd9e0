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
mod system_calls;

use keel_load::process::{Launch, Server, free_addr};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use keel_testing::{block_on, runtimes};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// Runs a test on each runtime, with a directory of its own and the description of a cluster of one
/// there.
fn on_each_runtime(test: impl AsyncFn(Launch)) {
    for runtime in runtimes() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        block_on(test(launch(dir.path(), runtime)));
    }
}

fn launch(dir: &Path, runtime: &str) -> Launch {
    let [client, peer] = [free_addr(), free_addr()].map(|addr| addr.expect("there are ports"));
    Launch {
        name: String::from("r"),
        binary: env!("CARGO_BIN_EXE_etcd").into(),
        dir: dir.to_path_buf(),
        cpus: None,
        client,
        cluster: format!("r=http://{peer}"),
        peer,
        state: "new",
        extra: [runtime, "--log-level=info"].map(String::from).to_vec(),
        under: Vec::new(),
    }
}

/// Starts a server that has to wait for something, and waits until its log contains `words`.
async fn waiting(launch: Launch, words: &str) -> Server {
    let mut server = Server::launch(launch).expect("it can be started");
    let begun = Instant::now();
    while !server.last_words().contains(words) {
        let ended = server.has_ended().expect("it can be asked");
        assert!(!ended && begun.elapsed() < TIMEOUT, "no {words:?} in: {}", server.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    server
}

/// Runs a program to its end. Returns its standard output, or its standard error if it fails.
fn run(program: impl AsRef<Path>, dir: &Path, words: &[&str]) -> Result<String, String> {
    let output = Command::new(program.as_ref()).current_dir(dir).args(words).output();
    let output = output.expect("it can be started");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn etcdutl(dir: &Path, words: &[&str]) -> Result<String, String> {
    run(env!("CARGO_BIN_EXE_etcdutl"), dir, words)
}

fn etcdctl(server: &Server, words: &[&str]) -> Result<String, String> {
    let words = [&["--endpoints", &server.addr], words].concat();
    run(env!("CARGO_BIN_EXE_etcdctl"), &server.launched().dir, &words)
}

/// Starts a server, and puts the key `kept`.
async fn with_a_key(launch: Launch) -> Server {
    let mut server = Server::launch(launch).expect("it can be started");
    server.ready().await.expect("it is healthy");
    etcdctl(&server, &["put", "kept", "acknowledged"]).expect("it takes a put");
    server
}

fn has_the_key(server: &Server) -> bool {
    etcdctl(server, &["get", "kept"]).expect("it serves reads") == "kept\nacknowledged\n"
}

/// All files below a directory, with their contents.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("an entry").path();
        match path.is_dir() {
            true => found.append(&mut files_in(&path)),
            false => {
                drop(found.insert(path.clone(), std::fs::read(path).expect("a readable file")))
            }
        }
    }
    found
}

async fn ended(server: &mut Server) {
    let begun = Instant::now();
    while !server.has_ended().expect("it can be asked") {
        assert!(begun.elapsed() < TIMEOUT, "it goes on: {}", server.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
