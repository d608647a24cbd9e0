//! A migration and its rollback fit into 1.5 times the disk and memory that etcd needs for the same load.
//!
//! One of three members goes through all stages twice: as etcd, which is measured, and then as keel within those
//! limits. `KEEL_MEGABYTES` sets the size of the store. Memory is limited only in the cgroup that `KEEL_CGROUP`
//! names.

use crate::with_peers;
use futures_util::future::join_all;
use keel_load::http2::Conn;
use keel_load::process::Usage;
use keel_load::rpc::call_on;
use keel_testing::calls::{DURING_ELECTION, call, put_request, retry};
use keel_testing::cluster::Cluster;
use keel_testing::disks::freezable_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Launch, Server};
use keel_testing::wait::within;
use keel_testing::{ours, strs};
use keel_wire::messages::pb::etcdserverpb as pb;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

const DISK_FULL: &str = "the disk is full";
const VALUE_BYTES: usize = 10_000;
const CLIENTS: usize = 20;
/// How often the store is compacted while each key is written once.
const ROUNDS: usize = 10;
const START_TIMEOUT: Duration = Duration::from_secs(300);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

#[test]
fn a_migration_and_its_rollback_fit_beside_what_etcd_needs() {
    let megabytes: usize =
        env::var("KEEL_MEGABYTES").map_or(4, |it| it.parse().expect("KEEL_MEGABYTES is a number"));
    let keys = megabytes * 1_000_000 / VALUE_BYTES;
    with_peers(async |release| {
        let etcd = &release.etcd;
        let disk = freezable_disk();
        let needed = Trial::start(etcd, disk.path(), keys).await.run(etcd, Vec::new()).await;
        eprintln!("etcd: {needed:?}");
        drop(disk);

        let disk = freezable_disk();
        let ballast = fs::File::create(disk.path().join("ballast")).expect("the disk is empty");
        let excess = free_bytes(&disk.path()) - needed.disk * 3 / 2;
        fallocate(ballast, FallocateFlags::empty(), 0, excess)
            .expect("the ballast fits on the disk");
        let under = limit_memory(needed.memory * 3 / 2);
        let used = Trial::start(etcd, disk.path(), keys).await.run(&ours(), under).await;
        eprintln!("keel: {used:?}");
    });
}

/// The words before a command that is to run within a memory limit, which includes its page cache.
fn limit_memory(bytes: u64) -> Vec<String> {
    let Some(cgroup) = env::var_os("KEEL_CGROUP").map(PathBuf::from) else { return Vec::new() };
    let files = ["memory.max", "memory.limit_in_bytes"].map(|name| cgroup.join(name));
    let file =
        files.iter().find(|file| file.exists()).expect("the cgroup has the memory controller");
    files::write(file, bytes.to_string());
    let procs = cgroup.join("cgroup.procs").display().to_string();
    ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &procs].map(String::from).to_vec()
}

fn free_bytes(disk: &Path) -> u64 {
    let about = statvfs(disk).expect("the disk is mounted");
    about.f_bavail * about.f_frsize
}

/// What the first member has cost under load.
#[derive(Debug, Default)]
struct Footprint {
    disk: u64,
    /// Without mapped files, which the kernel can drop.
    memory: u64,
    retried_puts: usize,
}

/// Three members, of which the first has a disk of its own.
struct Trial {
    cluster: Cluster,
    disk: PathBuf,
    capacity: u64,
    keys: usize,
    puts: usize,
    peak: Footprint,
    _dir: tempfile::TempDir,
}

impl Trial {
    async fn start(etcd: &Path, disk: PathBuf, keys: usize) -> Trial {
        let dir = temp_dir();
        // etcd's defaults, or less if a member that misses some rounds would need no snapshot then.
        let flags = [
            format!("--snapshot-count={}", (keys / 5).min(10_000)),
            format!("--snapshot-catchup-entries={}", (keys / 10).min(5_000)),
            String::from("--quota-backend-bytes=8000000000"),
            String::from("--election-timeout=3000"),
            String::from("--log-level=warn"),
        ];
        let mut launches = Cluster::plan(dir.path(), &vec![etcd.into(); 3], &strs(&flags));
        launches[0].dir.clone_from(&disk);
        let capacity = free_bytes(&disk);
        let cluster = Cluster::launch(dir.path(), launches).await;
        Trial { cluster, disk, capacity, keys, puts: 0, peak: Footprint::default(), _dir: dir }
    }

    async fn run(mut self, program: &Path, under: Vec<String>) -> Footprint {
        let etcd = self.member().launch.clone();
        let mut launch = etcd.clone().wrapped_in(&under);
        launch.binary = program.into();
        self.write(0, ROUNDS).await;
        self.member().stop_patiently();
        self.peak = Footprint::default();

        self.launch("first start", &launch).await;
        self.write(0, ROUNDS).await;
        self.stop();
        self.write(1, 4).await;
        self.launch("start that needs a snapshot", &launch).await;
        self.write(0, 2).await;
        let metrics = self.member().page("/metrics");
        let received = metrics.split_once("\netcd_snap_db_save_total_duration_seconds_count ");
        assert!(received.is_some_and(|(_, count)| !count.starts_with('0')), "it got no snapshot");

        self.member().kill();
        self.launch("start after a kill", &launch).await;
        self.write(0, 1).await;
        self.stop();
        let peak = std::mem::take(&mut self.peak);

        self.launch("start of etcd", &etcd).await;
        self.write(0, 1).await;
        let revision = self.cluster.wait_until_equal().await;
        assert!(usize::try_from(revision).is_ok_and(|it| it > self.puts), "puts are missing");
        peak
    }

    fn member(&mut self) -> &mut Server {
        &mut self.cluster.members[0]
    }

    async fn launch(&mut self, stage: &str, launch: &Launch) {
        let begun = Instant::now();
        let member = self.member();
        member.launch = launch.clone();
        member.respawn();
        let started = within(START_TIMEOUT, async || {
            member.assert_runs();
            member.try_ready().await
        });
        assert_eq!(started.await, Ok(()), "expected that the {stage} succeeds");
        eprintln!("{stage}: {:.1?}", begun.elapsed());
    }

    fn stop(&mut self) {
        self.member().assert_runs();
        let begun = Instant::now();
        self.member().stop_patiently();
        let log = self.member().log();
        for warning in ["database is stale", "rollback is suspended", DISK_FULL] {
            assert!(!log.contains(warning), "{log}");
        }
        let suspensions = log.matches("suspended rollback").count();
        eprintln!("stop: {:.1?}, after {suspensions} suspensions of rollback", begun.elapsed());
    }

    /// Writes the next keys at a member, and compacts after each round.
    async fn write(&mut self, member: usize, rounds: usize) {
        let (addr, keys) = (self.cluster.members[member].endpoint().to_owned(), self.keys);
        for _ in 0..rounds {
            let round = self.puts..self.puts + keys / ROUNDS;
            let share = |client| round.clone().skip(client).step_by(CLIENTS).map(|nth| nth % keys);
            let clients = join_all((0..CLIENTS).map(|client| put_all(&addr, share(client))));
            let retried = futures_lite::future::or(clients, async { self.sample().await }).await;
            self.peak.retried_puts += retried.iter().sum::<usize>();
            assert_refused_nothing(&self.cluster.members[member]);
            self.puts = round.end;
            let revision = self.puts.try_into().expect("the count fits a revision");
            let request = pb::CompactionRequest { revision, physical: false };
            // The next compaction makes up for one that fails.
            let _ = call(&addr, &request).await;
        }
    }

    async fn sample(&mut self) -> ! {
        loop {
            // The member is down during some rounds.
            let memory = Usage::of(self.member().pid()).unwrap_or_default().anonymous;
            self.peak.memory = self.peak.memory.max(memory);
            self.peak.disk = self.peak.disk.max(self.capacity - free_bytes(&self.disk));
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// A full member sends its clients on, and one that holds writes back for too long answers `ResourceExhausted`.
fn assert_refused_nothing(member: &Server) {
    let (metrics, log) = (member.page("/metrics"), member.log());
    // etcd's page comes in chunks, which may cut a line.
    let count = |line: &str| line.rsplit_once("} ")?.1.parse::<u64>().ok();
    let is_refusal = |line: &&str| line.contains("ResourceExhausted") && count(line) > Some(0);
    assert_eq!(metrics.lines().find(is_refusal), None);
    assert!(!log.contains(DISK_FULL), "{log}");
}

/// Returns how many puts needed another attempt, as after an election. A refusal fails the round.
async fn put_all(addr: &str, keys: impl Iterator<Item = usize>) -> usize {
    let (value, mut retried) = ("v".repeat(VALUE_BYTES), 0);
    let mut conn = Conn::connect(addr).await.expect("the server accepts connections");
    for key in keys {
        let request = put_request(&key.to_string(), &value);
        if call_on(&mut conn, &request).await.is_err() {
            retried += 1;
            retry(addr, &request, DURING_ELECTION).await;
            conn = Conn::connect(addr).await.expect("the server accepts connections");
        }
    }
    retried
}
