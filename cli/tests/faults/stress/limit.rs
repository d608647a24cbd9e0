//! The budget follows the limits of the member's cgroup, whose files are made up in a mount namespace.

use crate::neighbours::{PUT, call, metric, put};
use keel_load::process::{Launch, Server};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use keel_testing::{block_on, ours, runtimes, skipped};
use std::fs;
use std::process::Command;
use std::time::Instant;

#[test]
fn the_budget_follows_memory_high_and_a_limit_that_changes() {
    let groups = tempfile::tempdir().expect("a temporary directory");
    let (script, path) =
        (r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#, groups.path().to_string_lossy());
    let under = ["unshare", "--mount", "sh", "-c", script, &path].map(String::from);
    let may_mount = Command::new(&under[0]).args(&under[1..]).arg("true").output();
    let has_v2 = fs::read_to_string("/proc/self/cgroup").is_ok_and(|text| text.contains("0::"));
    if !has_v2 || !may_mount.is_ok_and(|it| it.status.success()) {
        return skipped("it needs cgroup v2 and a mount namespace");
    }
    let limit = |file: &str, mib: u64| {
        fs::write(groups.path().join(file), (mib << 20).to_string()).expect("it is written");
    };
    for runtime in runtimes() {
        block_on(async {
            limit("memory.max", 512);
            limit("memory.high", 96);
            let dir = tempfile::tempdir().expect("a temporary directory");
            let launch = Launch::alone(&ours(), dir.path(), &[runtime.to_string()]);
            let launch = Launch { under: under.to_vec(), ..launch.expect("ports are free") };
            let mut server = Server::launch(launch).expect("it starts");
            server.ready().await.expect("it serves");
            let budget = || metric(&server, "keel_client_memory_limit_bytes", "") >> 20;
            assert_eq!(budget(), 24);
            limit("memory.max", 80);
            let end = Instant::now() + TIMEOUT;
            while budget() != 20 {
                assert!(Instant::now() < end, "the budget stays on {runtime}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            call(&server, PUT, &put("k".into(), 1_000_000)).await;
        });
    }
}
