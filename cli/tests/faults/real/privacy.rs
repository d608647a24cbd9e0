//! Members serve a user's snapshot without its passwords, so only the run and its program may reach them and their files.

use crate::sandbox::{Sandbox, entries};
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;
use keel_testing::{assert_contains, files, in_parallel, ours};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};

/// How a user starts `keel-sim`.
type User = fn(&Sandbox, &str) -> Command;

/// A scenario of two members that start from a snapshot with the key `secret`.
fn with_snapshot(lines: &str) -> Sandbox {
    let sandbox = Sandbox::new(&format!("snapshot backup.db\nmembers 2\n{lines}"));
    let server = Server::start(&ours());
    let snapshot = sandbox.path("backup.db");
    etcdctl(server.endpoint()).ok("put secret kept");
    etcdctl(server.endpoint()).ok(&["snapshot", "save", &snapshot.to_string_lossy()]);
    fs::set_permissions(&snapshot, Permissions::from_mode(0o444)).expect("it is ours");
    sandbox
}

fn network_of(process: &Path) -> u64 {
    fs::metadata(process.join("ns/net")).expect("it runs").ino()
}

#[test]
fn a_run_is_outside_the_machines_network_and_its_files_are_its_users() {
    let cases: [(User, &str, &[&str]); 3] = [
        (Sandbox::command, "real", &["--verbose"]),
        (Sandbox::unprivileged, "real", &["--verbose"]),
        (Sandbox::unprivileged, "exec", &["--", "sleep", "120"]),
    ];
    in_parallel(&cases, |(user, verb, arguments)| {
        let sandbox = with_snapshot("run 2m\nclients 1\nat 0s heal");
        let mut command = user(&sandbox, verb);
        command.arg("--logs=logs").args(*arguments).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut run = command.spawn().expect("the program can be started");
        let mut events = BufReader::new(run.stderr.take().expect("the output is piped")).lines();
        let serves = events.any(|line| line.is_ok_and(|line| line.ends_with("heal")));
        assert!(serves, "the members do not serve: {}", sandbox.run(&mut command, 2));

        let networks = Vec::from_iter(sandbox.processes().iter().map(|path| network_of(path)));
        let logs = sandbox.path(if *verb == "real" { "logs/scenario/keel" } else { "logs" });
        let paths = [entries(&sandbox.path("tmp")), entries(&logs)].concat();
        let modes =
            Vec::from_iter(paths.iter().map(|path| path.metadata().unwrap().mode() & 0o777));
        kill_process(Pid::from_child(&run), Signal::TERM).expect("it runs");
        run.wait().expect("it was started");

        assert!(networks.len() >= 3, "keel-sim and the members are seen");
        assert!(!networks.contains(&network_of(Path::new("/proc/self"))), "{verb}");
        assert_eq!(modes, [0o700, 0o600, 0o600, 0o600], "{paths:?}");
    });
}

#[test]
fn the_program_reads_the_snapshot_as_its_user_under_each_fault_that_needs_no_root() {
    let faults = "at 0s limit-disk n1 1GiB\nat 0s slow-disk n2 1ms\nat 0s delay n1 and n2 1ms";
    let sandbox = with_snapshot(faults).with_etcdctl();
    let script = "./etcdctl get secret --command-timeout=1m && id -u >logs/user";
    let output = sandbox.run(sandbox.unprivileged("exec").args(["--", "sh", "-c", script]), 0);
    assert_contains(&output, "secret\nkept\n");
    let written = sandbox.path("logs/user");
    let owner = written.metadata().expect("it was written").uid();
    assert_eq!(files::read_to_string(&written), format!("{owner}\n"));
}

#[test]
fn a_machine_without_network_namespaces_refuses_only_a_snapshot() {
    // The limit is that of the new user namespace, and not the machine's.
    let exec = "unshare --map-root-user sh -ec \
                'echo 0 >/proc/sys/user/max_net_namespaces; ./keel-sim exec scenario.txt -- true'";
    let sandbox = with_snapshot("");
    let output = sandbox.run(&mut sandbox.shell(exec), 2);
    assert_contains(&output, "every user of this machine could read the snapshot");

    let sandbox = Sandbox::new("members 1\nstore-size 1MiB");
    sandbox.run(&mut sandbox.shell(exec), 0);
}
