//! What etcd serves in some place, keel serves there; and what keel has accepted, it restarts with.
//!
//! A seed chooses the place, the route and the kind of stop here, and the workload in the program in
//! `cli/tests/clients/generator`. etcd runs first, and keel gets half as much disk space again as that has used.
//! `KEEL_SEEDS=0..100` sets the seeds; most need optimised programs.
//!
//! etcd takes most of the time. `KEEL_SCREEN=1` assumes instead that it serves everything on the disk space of an empty
//! member. That asks more of keel, so only the seeds that fail then need a full run.

mod place;
mod volume;

use crate::install;
use keel_testing::calls::call_within;
use keel_testing::cgroup::MemoryCgroup;
use keel_testing::files::temp_dir;
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, alone};
use keel_testing::tool::Tool;
use keel_testing::wait::TIMEOUT;
use keel_testing::{block_on, cannot_run, ours, releases};
use keel_wire::messages::pb::etcdserverpb as pb;
use place::MemberPlace;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{env, fmt, io, thread};
use volume::{FileSystemKind, SizedVolume};

/// Light enough for unoptimised programs on a busy machine.
const DEFAULT_SEEDS: Range<u64> = 123..125;

/// The generator's exit code if a client saw an error. Any other is a fault of its own.
const NOT_SERVED: i32 = 1;

/// The room of a volume that no workload fills, and that of the smallest one.
const ROOM_MAX: u64 = 4 << 30;
const ROOM_MIN: u64 = 64 << 20;

/// The two WAL files that etcd allocates at its start.
const EMPTY_ETCD_BYTES: u64 = 128_000_000;

#[test]
fn keel_serves_what_etcd_serves_and_restarts() {
    if let Err(error) = MemoryCgroup::create(128 << 20) {
        cannot_run(format!("no memory cgroup can be created: {error}; set KEEL_CGROUP"));
    }
    if let Err(error) = SizedVolume::mount(FileSystemKind::Xfs, ROOM_MIN) {
        cannot_run(format!("no volume can be mounted: {error}"));
    }
    let etcd = releases::newest();
    let generator = match install::go(releases::RELEASES[0], "generator") {
        Ok(generator) => generator,
        Err(why) => cannot_run(why),
    };
    let (mut served, mut excused, mut failed) = (0, Vec::new(), Vec::new());
    for seed in keel_testing::seeds(DEFAULT_SEEDS) {
        let workload = Workload::new(&generator, seed);
        println!("{workload}");
        let outcomes = workload.compare(&etcd.etcd).expect("volumes can be mounted");
        match outcomes {
            (_, Ok(())) => served += 1,
            (Err(_), Err(Fault::Client(_))) if !workload.is_only_a_leak() => excused.push(seed),
            _ => failed.push(seed),
        }
    }
    println!("{served} served; served by neither: {excused:?}");
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    assert!(served > excused.len(), "too few workloads were served to show anything");
}

type Served = Result<(), Fault>;

enum Fault {
    /// A client saw an error, which is excused if etcd fails, too.
    Client(String),
    /// A process ended, or the member did not come back with its data.
    Server(String),
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Fault::Client(what) | Fault::Server(what)) = self;
        f.write_str(what.trim())
    }
}

struct Workload<'a> {
    generator: &'a Path,
    seed: u64,
    place: MemberPlace,
    /// The limit of the member, and that of the proxy.
    megabytes: u64,
    is_proxied: bool,
    ends_with_kill: bool,
}

impl Workload<'_> {
    fn new(generator: &Path, seed: u64) -> Workload<'_> {
        // Any twelve seeds in a row have all combinations.
        Workload {
            generator,
            seed,
            place: MemberPlace::draw(seed),
            megabytes: if seed % 3 == 2 { 512 } else { 128 },
            is_proxied: seed & 1 != 0,
            ends_with_kill: seed & 2 != 0,
        }
    }

    /// The outcomes of etcd and of keel. An error is one of the volumes.
    fn compare(&self, etcd: &Path) -> io::Result<(Served, Served)> {
        let mut rooms = vec![ROOM_MAX; 1 + usize::from(self.place.has_wal_volume)];
        let (theirs, needs) = match env::var_os("KEEL_SCREEN") {
            Some(_) if self.place.has_wal_volume => (Ok(()), vec![0, EMPTY_ETCD_BYTES]),
            Some(_) => (Ok(()), vec![EMPTY_ETCD_BYTES]),
            None => self.measure("etcd", etcd, &rooms)?,
        };
        if theirs.is_ok() {
            rooms = needs.iter().map(|need| (need * 3 / 2).max(ROOM_MIN)).collect();
        }
        Ok((theirs, self.measure("keel", &ours(), &rooms)?.0))
    }

    /// Runs on new volumes. Also returns the most bytes that were in use on each.
    fn measure(&self, name: &str, binary: &Path, rooms: &[u64]) -> io::Result<(Served, Vec<u64>)> {
        let mount = |room: &u64| SizedVolume::mount(self.place.file_system, *room);
        let volumes = rooms.iter().map(mount).collect::<io::Result<Vec<_>>>()?;
        let mut peaks = vec![0; volumes.len()];
        let served = thread::scope(|scope| {
            let run = scope.spawn(|| block_on(self.run(binary, &volumes)));
            while !run.is_finished() {
                thread::sleep(Duration::from_millis(20));
                peaks.iter_mut().zip(&volumes).for_each(|(peak, it)| *peak = it.used().max(*peak));
            }
            run.join().expect("the harness works")
        });
        println!(
            "  {name}: {served:?} on {:?} MiB",
            Vec::from_iter(peaks.iter().map(|it| it >> 20))
        );
        Ok((served, peaks))
    }

    async fn run(&self, binary: &Path, volumes: &[SizedVolume]) -> Served {
        // The files of a tmpfs count as memory.
        let files = if self.place.file_system == FileSystemKind::Tmpfs { ROOM_MAX } else { 0 };
        let (logs, cgroup) = (temp_dir(), self.cgroup(files));
        let mut launch = alone(binary, logs.path(), &["--log-level=warn"])
            .with_flags(&self.place.flags)
            .wrapped_in(&self.enter(&cgroup))
            .wrapped_in(&self.place.enter());
        for (kind, volume) in ["data", "wal"].iter().zip(volumes) {
            launch.add_flags(&[format!("--{kind}-dir={}/{kind}", volume.path().display())]);
        }
        let mut member = self.place.spawn(launch);
        member.try_ready().await.map_err(Fault::Server)?;
        let served = match self.is_proxied {
            true => self.generate_through_proxy(binary, member.endpoint()),
            false => self.generate(member.endpoint(), member.endpoint()),
        };
        check_oom("the member, under load,", &cgroup)?;
        let restarted = self.restart(&mut member).await;
        check_oom("the member, at its restart,", &cgroup)?;
        let log = member.log();
        let last = log.lines().last().unwrap_or_default();
        let failed = |error| format!("restart after {served:?}: {error} {last}");
        restarted.map_err(failed).map_err(Fault::Server)?;
        served
    }

    fn generate_through_proxy(&self, binary: &Path, member: &str) -> Served {
        let cgroup = self.cgroup(0);
        let limit = vec![String::from("prlimit"), format!("--nofile={}", self.place.descriptors)];
        let words = [self.enter(&cgroup), limit].concat();
        let start = Tool::new(&words[0]).args(&words[1..]).command(&[binary]);
        let proxy = Proxy::start_with(start, "grpc-proxy", member, &[]);
        let served = self.generate(&proxy.endpoint, member);
        check_oom("the proxy", &cgroup).and(served)
    }

    fn generate(&self, grpc: &str, http: &str) -> Served {
        let output = self.generator().run(&["-grpc", grpc, "-http", http]);
        match output.status.code() {
            Some(0) => Ok(()),
            Some(NOT_SERVED) => Err(Fault::Client(output.stderr)),
            _ => panic!("expected a verdict of the generator, but {output:?}"),
        }
    }

    async fn restart(&self, member: &mut Server) -> io::Result<()> {
        let before = hash(member, 0).await?;
        if self.ends_with_kill {
            member.kill();
        } else {
            member.stop_patiently();
        }
        *member = self.place.spawn(member.launch.clone());
        member.try_ready().await.map_err(io::Error::other)?;
        let after = hash(member, before.hash_revision).await?;
        if after.hash == before.hash { Ok(()) } else { Err(io::Error::other("the data differs")) }
    }

    fn cgroup(&self, extra_bytes: u64) -> MemoryCgroup {
        MemoryCgroup::create((self.megabytes << 20) + extra_bytes)
            .expect("another cgroup can be created")
    }

    /// Go does not read a cgroup's limit. When it is told, etcd serves more and excuses less.
    fn enter(&self, cgroup: &MemoryCgroup) -> Vec<String> {
        let limit = format!("GOMEMLIMIT={}MiB", self.megabytes * 2 / 3);
        [cgroup.enter(), vec![String::from("env"), limit]].concat()
    }

    /// keel has to serve the others beside a leak, even if etcd does not.
    fn is_only_a_leak(&self) -> bool {
        self.generator()
            .ok("")
            .split_terminator("} ")
            .all(|activity| activity.starts_with("leaked"))
    }

    /// Without addresses the generator prints its plan.
    fn generator(&self) -> Tool {
        Tool::new(self.generator)
            .args(&format!("-seed={} -megabytes={}", self.seed, self.megabytes))
            .args(&format!("-descriptors={}", self.place.descriptors))
    }
}

impl fmt::Display for Workload<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = self.generator().ok("");
        let route = if self.is_proxied { "proxy" } else { "direct" };
        let stop = if self.ends_with_kill { "SIGKILL" } else { "SIGTERM" };
        write!(f, "seed {}, {} MB, {route}, {stop}: {}", self.seed, self.megabytes, plan.trim())?;
        write!(f, "\n  {:?}", self.place)
    }
}

fn check_oom(who: &str, cgroup: &MemoryCgroup) -> Served {
    if cgroup.has_oom_kill() {
        Err(Fault::Server(format!("{who} ran out of memory")))
    } else {
        Ok(())
    }
}

/// The hash of all keys and their history up to a revision; zero is the newest.
async fn hash(member: &Server, revision: i64) -> io::Result<pb::HashKvResponse> {
    call_within(TIMEOUT, member.endpoint(), &pb::HashKvRequest { revision })
        .await
        .map_err(io::Error::other)
}
