//! Each fault has its effect, and a run that loses data fails.

use crate::sandbox::Sandbox;
use crate::servers::glommio_if_available;
use keel_testing::disks::small_disk;
use keel_testing::{assert_contains, in_parallel};

/// Two members need each other, so no write may succeed under the action. A slow machine only widens the gap.
fn outage(action: &str) -> Sandbox {
    Sandbox::new(&format!(
        "members 2\nreads 0%\nleases 0%\nvalue-size 2KiB\nthink 100ms\ntimeout 1s\nrun 4s
         at 0s {action}\nexpect gap <= 1s\nexpect broken gap"
    ))
}

#[test]
fn faults_of_the_network_stop_writes_until_they_end() {
    let actions = [
        "cut-one-way n1 to n2",
        "hold n1 from n2",
        "lose-packets n1 and n2 100%",
        "lose-large-packets n1 and n2",
        "limit-bandwidth n1 and n2 10",
        "delay n1 and n2 1m",
        "block-clients all",
    ];
    in_parallel(&actions, |action| {
        outage(action).passes_on("keel");
    });
}

#[test]
fn faults_of_a_member_stop_writes_until_they_end() {
    let actions = [
        "kill n1",
        "stop n1",
        "pause n1 1m",
        "throttle-cpu n1 1ms of 1m",
        "slow-disk n1 1m",
        "fail-disk n1",
    ];
    in_parallel(&actions, |action| {
        outage(action).passes_on("keel");
    });
}

#[test]
fn a_stalled_disk_stops_writes_until_it_is_thawed() {
    let cases = [("hang-disk", glommio_if_available()), ("freeze-disk", "keel")];
    in_parallel(&cases, |(action, server)| {
        let sandbox = outage(&format!("{action} n1"));
        sandbox.run(sandbox.command("real").args(["--server", server]), 0);
    });
}

#[test]
fn faults_reach_etcd() {
    in_parallel(&["cut n1 from n2", "hang-disk all"], |action| {
        outage(action).with_etcd().passes_on("./upstream");
    });
}

#[test]
fn a_full_disk_refuses_writes() {
    let sandbox = Sandbox::new("members 1\nrun 10m\nat 0s fill-disk n1");
    let fill = r#"for _ in $(seq 100); do
        printf %1000000s | "$0" put key --command-timeout=2s
        if grep -q 'the disk is full' logs/n1.log; then exit 7; fi
    done"#;
    let mut exec = sandbox.command("exec");
    exec.args(["--logs=logs", "--", "sh", "-c", fill]).arg(keel_testing::program("etcdctl"));
    sandbox.run(&mut exec, 7);
}

#[test]
fn a_full_temporary_directory_is_not_blamed_on_the_server() {
    let sandbox = Sandbox::new("members 1\nvalue-size 100KiB\nrun 1m");
    // Too small to begin with, and too small later.
    for bytes in [4096, 70 << 20] {
        let volume = small_disk(&sandbox.path("tmp"), bytes);
        let mut real = sandbox.command("real");
        let output = sandbox.run(real.env("TMPDIR", volume.path_from_outside()), 2);
        assert_contains(&output, "or set TMPDIR");
    }
}

#[test]
fn lost_writes_fail_the_run() {
    let sandbox =
        Sandbox::new("members 1\nwatchers 0\nreads 0%\nleases 0%\nrun 5s\nat 5s wipe-disk n1");
    let output = sandbox.run(&mut sandbox.unprivileged("real"), 1);
    assert!(output.contains("FAILED") && output.contains("keel: linearizable: "), "{output}");
}

#[test]
fn a_graceful_stop_is_no_crash() {
    let scenario = "think 100ms\nrun 6s\nat 0s stop leader\nat 5s start all";
    Sandbox::new(scenario).passes_on("keel");
    Sandbox::new(scenario).with_etcd().passes_on("./upstream");
}
