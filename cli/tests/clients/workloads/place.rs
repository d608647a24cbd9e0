//! Where a member runs: its host, its limits and its flags, drawn from a seed.

use super::volume::FileSystemKind::{self, Btrfs, Ext4, Tmpfs, Xfs};
use keel_core::basics::Rng;
use keel_testing::seccomp::{FORBIDDEN_BY_SYSTEMD, filtered};
use keel_testing::server::{Launch, Server};
use seccompiler::SeccompAction;

/// etcd's numeric flags that bear on a single member, with values that deployments set.
const FLAGS: [(&str, &[&str]); 19] = [
    ("snapshot-count", &["100", "5000", "100000"]),
    ("snapshot-catchup-entries", &["100", "50000"]),
    ("heartbeat-interval", &["50", "200"]),
    ("election-timeout", &["2500", "5000"]),
    ("max-snapshots", &["0", "1", "10"]),
    ("max-wals", &["0", "1", "10"]),
    ("quota-backend-bytes", &["1073741824", "8589934592", "-1"]),
    ("backend-batch-interval", &["10ms", "1s"]),
    ("backend-batch-limit", &["100", "100000"]),
    ("max-txn-ops", &["1024", "32768"]),
    ("max-request-bytes", &["10485760", "33554432"]),
    ("max-concurrent-streams", &["1000", "100000"]),
    ("grpc-keepalive-interval", &["10s", "0"]),
    ("grpc-keepalive-timeout", &["10s", "60s"]),
    ("auto-compaction-retention", &["1", "5m"]),
    ("compaction-batch-limit", &["100", "10000"]),
    ("compaction-sleep-interval", &["1ms", "100ms"]),
    ("watch-progress-notify-interval", &["5s", "1m"]),
    ("bootstrap-defrag-threshold-megabytes", &["1", "100"]),
];

/// The capability only lets it find programs in root's directories.
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups \
                         --inh-caps=+dac_read_search --ambient-caps=+dac_read_search";

#[derive(Debug)]
pub(super) struct MemberPlace {
    cores: u32,
    pub(super) descriptors: u32,
    pub(super) file_system: FileSystemKind,
    pub(super) has_wal_volume: bool,
    is_root: bool,
    has_systemd_filter: bool,
    is_in_rollback_mode: bool,
    pub(super) flags: Vec<String>,
}

impl MemberPlace {
    pub(super) fn draw(seed: u64) -> MemberPlace {
        let rng = &mut Rng::new(seed);
        MemberPlace {
            cores: pick(rng, &[1, 2, 4, 8, 32, 128]),
            descriptors: pick(rng, &[1024, 4096, 16_384]),
            file_system: pick(rng, &[Ext4, Xfs, Btrfs, Tmpfs]),
            has_wal_volume: rng.below(3) == 0,
            is_root: rng.below(2) == 0,
            has_systemd_filter: rng.below(3) == 0,
            is_in_rollback_mode: rng.below(4) == 0,
            flags: FLAGS.iter().filter_map(|flag| draw_flag(rng, *flag)).collect(),
        }
    }

    /// The words before a program that is to run here.
    pub(super) fn enter(&self) -> Vec<String> {
        let MemberPlace { cores, descriptors, .. } = self;
        let user = if self.is_root { "" } else { AS_NOBODY };
        // etcd ignores an unknown variable, but refuses an unknown flag.
        let mode = if self.is_in_rollback_mode { "ETCD_ETCD_ROLLBACK=3.7" } else { "" };
        let line = format!("prlimit --nofile={descriptors} {user} env GOMAXPROCS={cores} {mode}");
        line.split_whitespace().map(String::from).collect()
    }

    pub(super) fn spawn(&self, launch: Launch) -> Server {
        match self.has_systemd_filter {
            true => filtered(&FORBIDDEN_BY_SYSTEMD, SeccompAction::KillProcess, || {
                Server::spawn(launch)
            }),
            false => Server::spawn(launch),
        }
    }
}

fn draw_flag(rng: &mut Rng, (name, values): (&str, &[&str])) -> Option<String> {
    (rng.below(5) == 0).then(|| format!("--{name}={}", pick(rng, values)))
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[usize::try_from(rng.below(values.len() as u64)).expect("it is an index")]
}
