//! The budget follows the limits of the member's cgroup, whose files are made up in a mount namespace.

use crate::neighbours::metric;
use crate::put_sized;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, alone};
use keel_testing::wait::{such_that, until};
use keel_testing::{block_on, cannot_run, ours, runtimes};
use std::fs;
use std::process::Command;

#[test]
fn the_budget_follows_memory_high_and_a_limit_that_changes() {
    let groups = temp_dir();
    let (script, path) =
        (r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#, groups.path().to_string_lossy());
    let under = ["unshare", "--mount", "sh", "-c", script, &path];
    let may_mount = Command::new(under[0]).args(&under[1..]).arg("true").output();
    let has_v2 = fs::read_to_string("/proc/self/cgroup").is_ok_and(|text| text.contains("0::"));
    if !has_v2 || !may_mount.is_ok_and(|it| it.status.success()) {
        cannot_run("it needs cgroup v2 and a mount namespace");
    }
    let limit = |file: &str, mib: u64| {
        files::write(groups.path().join(file), (mib << 20).to_string());
    };
    for runtime in runtimes() {
        block_on(async {
            limit("memory.max", 512);
            limit("memory.high", 96);
            let dir = temp_dir();
            let server =
                Server::launch(alone(&ours(), dir.path(), &[runtime]).wrapped_in(&under)).await;
            let budget = || metric(&server, "keel_client_memory_limit_bytes", "") >> 20;
            assert_eq!(budget(), 24);
            limit("memory.max", 80);
            let has_shrunk = async || such_that(budget(), |mib| *mib == 20);
            until(&format!("the budget is 20 MiB with {runtime}"), has_shrunk).await;
            put_sized(&server, "k", 1_000_000).await;
        });
    }
}
