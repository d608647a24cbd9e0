//! Faults whose effect the tables of `effects.rs` cannot show.

use crate::sandbox::Sandbox;
use keel_testing::assert_contains;
use keel_testing::disks::small_disk;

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
fn a_graceful_stop_is_no_crash() {
    let scenario = "think 100ms\nrun 6s\nat 0s stop leader\nat 5s start all";
    Sandbox::new(scenario).passes_on("keel");
    Sandbox::new(scenario).with_etcd().passes_on("./upstream");
}
