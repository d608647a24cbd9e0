//! One series of rolling restarts under load, for all clients.

use crate::Client;
use crate::install::Source;
use crate::program::Program;
use keel_testing::calls::{ask, call, put, put_request};
use keel_testing::cluster::{Cluster, mix_runtimes};
use keel_testing::files::temp_dir;
use keel_testing::ours;
use keel_testing::wait::{POLL_INTERVAL, such_that, within};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

/// TTL of the holders' leases, in seconds.
const TTL: u64 = 30;
/// How often each member is restarted, unless `KEEL_ROUNDS` is set.
const ROUNDS: usize = 3;
/// Delay between two restarts.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for clients to get ready, at first and after the last restart.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Number of concurrent writers.
const WRITERS: usize = 3;

/// A client that takes part, and the number of its turns before the last restart.
struct Taking {
    client: &'static Client,
    program: Program,
    turns: usize,
}

/// Returns what each client has lost.
pub(crate) async fn restarts(
    ready: Vec<(&'static Client, Command)>,
) -> BTreeMap<&'static str, Vec<String>> {
    let dir = temp_dir();
    let mut cluster = start(dir.path()).await;
    let addrs = cluster.addrs();
    let revision = put(&addrs[0], "first", "").await + 1;
    let begin = |(client, command): (&'static Client, Command)| {
        let command = with_arguments(client, command, &addrs, revision);
        Taking { client, program: Program::start(command, client.name, dir.path()), turns: 0 }
    };
    let mut all: Vec<Taking> = ready.into_iter().map(begin).collect();
    let load = Load::begin(&addrs);
    settle(&all, |taking| taking.program.seen().events.is_empty()).await;

    let rounds =
        std::env::var("KEEL_ROUNDS").map(|rounds| rounds.parse().expect("KEEL_ROUNDS is a number"));
    for _ in 0..rounds.unwrap_or(ROUNDS) {
        for member in &mut cluster.members {
            tokio::time::sleep(PAUSE).await;
            member.terminate().await;
            member.revive().await;
        }
    }
    all.iter_mut().for_each(|taking| taking.turns = taking.program.seen().turns());
    renewals(&all, &addrs[0]).await;
    let written = load.end(&addrs[0]).await;
    settle(&all, |taking| taking.program.seen().events.len() < written.len()).await;

    let mut losses = BTreeMap::new();
    for taking in &mut all {
        losses.insert(taking.client.name, judge(taking, &written, &addrs[0]).await);
    }
    losses
}

/// Starts three keel members, each on another runtime than the one before, or three of
/// `KEEL_SERVER`.
async fn start(dir: &Path) -> Cluster {
    let other = std::env::var_os("KEEL_SERVER").map(PathBuf::from);
    let binary = other.clone().unwrap_or_else(ours);
    let mut launches = Cluster::plan(dir, &vec![binary; 3], &[]);
    if other.is_none() {
        mix_runtimes(launches.iter_mut());
    }
    Cluster::launch(dir, launches).await
}

/// Adds the arguments to a client's command.
fn with_arguments(
    client: &Client,
    mut command: Command,
    addrs: &[String],
    revision: i64,
) -> Command {
    let endpoints = if client.one_address { addrs[1].clone() } else { addrs.join(",") };
    let revision = revision.to_string();
    if matches!(client.source, Source::Ours | Source::Theirs) {
        command.args(["--endpoints", &endpoints, "watch", "w/", "--prefix", "--rev", &revision]);
    } else {
        command.args([client.name, &endpoints, &revision, &TTL.to_string()]);
    }
    command
}

/// Waits until no client is late, or until the timeout.
async fn settle(all: &[Taking], is_late: impl Fn(&Taking) -> bool) {
    let waits = |taking: &Taking| {
        let turns = taking.program.seen().lacks(taking.turns, taking.client.turns);
        turns.is_some() || is_late(taking)
    };
    // A client that is still late fails its own test, not the whole series.
    let _ = within(TIMEOUT, async || !all.iter().any(waits)).await;
}

/// Waits until each lease was renewed, which increases its remaining time, or has ended.
async fn renewals(all: &[Taking], addr: &str) {
    let leases = all.iter().flat_map(|taking| taking.program.seen().leases.clone().into_values());
    let mut left: BTreeMap<i64, i64> = leases.map(|id| (id, i64::MAX)).collect();
    let renewed = within(TIMEOUT, async || {
        // The remaining time has whole seconds, so asking more often would only add load.
        tokio::time::sleep(PAUSE / 2).await;
        for (id, before) in left.clone() {
            let now = time_to_live(addr, id).await.ttl;
            if (0..=before).contains(&now) {
                left.insert(id, now);
            } else {
                left.remove(&id);
            }
        }
        such_that(left.clone(), BTreeMap::is_empty)
    });
    renewed.await.expect("each lease is renewed or ends");
}

async fn time_to_live(addr: &str, id: i64) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    ask(addr, &request).await
}

/// What a client lost.
async fn judge(taking: &mut Taking, written: &[String], addr: &str) -> Vec<String> {
    let Taking { client, program, turns } = taking;
    let (mut lost, leases, again) = {
        let seen = program.seen();
        let mut lost = seen.lost(written);
        lost.extend(seen.lacks(*turns, client.turns));
        let broken = seen.again.keys().find(|line| line.starts_with("again: watch"));
        lost.extend(broken.filter(|_| client.resumes).cloned());
        eprintln!(
            "{}: {} events, {} turns, had to begin again {} times",
            client.name,
            seen.events.len(),
            seen.turns(),
            seen.again.values().sum::<usize>()
        );
        (lost, seen.leases.clone(), seen.again.clone())
    };
    for (who, id) in leases {
        let left = time_to_live(addr, id).await;
        let key = format!("held/{}/{who}", client.name);
        if left.ttl <= 0 || !left.keys.iter().any(|held| held == key.as_bytes()) {
            lost.push(format!("the lease of {who} has ended"));
        }
    }
    lost.extend(program.ended());
    if !lost.is_empty() {
        lost.extend(again.iter().map(|(what, times)| format!("{times} times {what}")));
    }
    lost
}

/// Writers that run until they are stopped.
struct Load {
    tasks: Vec<tokio::task::JoinHandle<()>>,
    ends: Rc<Cell<bool>>,
    acknowledged: Rc<RefCell<Vec<String>>>,
}

impl Load {
    fn begin(addrs: &[String]) -> Load {
        let (ends, acknowledged) = (Rc::new(Cell::new(false)), Rc::default());
        let number = Rc::new(Cell::new(0));
        let write = |nth: usize| {
            let mut addrs = addrs.to_vec();
            addrs.rotate_left(nth);
            let work = write(addrs, Rc::clone(&number), Rc::clone(&ends), Rc::clone(&acknowledged));
            tokio::task::spawn_local(work)
        };
        Load { tasks: (0..WRITERS).map(write).collect(), ends, acknowledged }
    }

    /// Stops the writers; returns all keys that were written, in the order of their revisions.
    async fn end(self, addr: &str) -> Vec<String> {
        self.ends.set(true);
        for task in self.tasks {
            task.await.expect("a writer ends");
        }
        let request = pb::RangeRequest {
            key: b"w/".as_slice().into(),
            range_end: b"w0".as_slice().into(),
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Mod.into(),
            keys_only: true,
            ..Default::default()
        };
        let range = ask(addr, &request).await;
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let written: Vec<String> = range.kvs.iter().map(|kv| text(&kv.key)).collect();
        for key in self.acknowledged.borrow().iter() {
            assert!(written.contains(key), "{key} was acknowledged and is not there");
        }
        written
    }
}

/// Puts a new key each time, so that each write is one event; continues at the next member if one
/// does not respond.
async fn write(
    mut addrs: Vec<String>,
    number: Rc<Cell<u32>>,
    ends: Rc<Cell<bool>>,
    acknowledged: Rc<RefCell<Vec<String>>>,
) {
    while !ends.get() {
        let key = format!("w/{:06}", number.replace(number.get() + 1));
        let put = call(&addrs[0], &put_request(&key, "written")).await;
        match put {
            Ok(_) => acknowledged.borrow_mut().push(key),
            Err(_) => addrs.rotate_left(1),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
