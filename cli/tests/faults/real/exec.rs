//! A user's program against a faulty cluster, and what is left after an interruption.

use crate::sandbox::Sandbox;
use keel_testing::wait::{such_that, until_blocking};
use keel_testing::{assert_contains, in_parallel};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

#[test]
fn the_example_fails_without_its_fencing_check() {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/examples/lock.py");
    let cases = [(None, 1, "two workers wrote at once"), (Some("--fenced"), 0, "are in order")];
    in_parallel(&cases, |(flag, code, message)| {
        let sandbox = Sandbox::new(include_str!("../../../../sim/examples/lock.txt"));
        let mut exec = sandbox.command("exec");
        let output = sandbox.run(exec.args(["--", "python3", example]).args(flag), *code);
        assert_contains(&output, message);
    });
}

#[test]
fn the_exit_code_is_the_programs() {
    let sandbox = Sandbox::new("members 1");
    for (script, code) in [("exit 42", 42), ("kill -9 $$", 137)] {
        let mut exec = sandbox.unprivileged("exec");
        // It would conflict with the member's flag.
        exec.env("ETCD_NAME", "another").args(["--", "sh", "-c", script]);
        sandbox.run(&mut exec, code);
    }
}

#[test]
fn nothing_is_left_after_a_signal() {
    let faults = "at 0s limit-disk all 1GiB\nat 0s hang-disk n1\nat 0s pause n2 2m";
    interrupt(faults, Sandbox::unprivileged);
}

#[test]
fn a_frozen_disk_is_thawed_after_a_signal() {
    // A start writes, so the second kill and the signal each meet a process that waits for the disk.
    let restart = |at| format!("at {at} kill n1\nat {at} start n1\n");
    interrupt(
        &format!("at 0s freeze-disk n1\n{}{}", restart("0s"), restart("500ms")),
        Sandbox::command,
    );
}

fn interrupt(faults: &str, command: fn(&Sandbox, &str) -> Command) {
    let cases = [(Signal::INT, Some(130)), (Signal::TERM, Some(143)), (Signal::KILL, None)];
    in_parallel(&cases, |(signal, code)| {
        let sandbox = Sandbox::new(&format!("members 2\nrun 2m\n{faults}\nat 1s heal"));
        let mut exec = command(&sandbox, "exec");
        exec.args(["--", "sleep", "120"]).process_group(0).stderr(Stdio::piped());
        let mut child = exec.spawn().expect("the program can be started");
        let events = BufReader::new(child.stderr.take().expect("the output is piped"));
        let is_faulty = events.lines().map_while(Result::ok).any(|line| line.ends_with("heal"));
        assert!(is_faulty, "the faults do not begin: {}", sandbox.run(&mut exec, 2));
        assert!(sandbox.leftovers().len() > 4, "the members and their files are seen");
        // A terminal sends Ctrl+C to the whole group.
        kill_process_group(Pid::from_child(&child), *signal).expect("it runs");
        let status = child.wait().expect("it was started");
        assert_eq!(status.code(), *code);
        if code.is_none() {
            until_blocking("no process or file is left", || {
                such_that(sandbox.leftovers(), Vec::is_empty)
            });
        }
        assert_eq!(sandbox.leftovers(), [""; 0]);
    });
}
