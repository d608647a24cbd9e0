//! A machine that forbids io_uring: the server says what to change, and does not fall back to
//! anything else.

use keel_testing::files::temp_dir;
use keel_testing::tool::ToolOutput;
use keel_testing::{assert_contains, ours};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, apply_filter};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// `EX_CONFIG`, which is none of etcd's own exit codes.
const UNAVAILABLE: i32 = 78;

/// The system calls of io_uring; their numbers are the same on every architecture.
const CALLS: [(&str, i64); 3] =
    [("io_uring_setup", 425), ("io_uring_enter", 426), ("io_uring_register", 427)];

/// A server's command line with a new directory, after the words in `under`.
fn command(under: &[&str], runtime: &str, dir: &Path) -> Command {
    let binary = ours().display().to_string();
    let words: Vec<&str> = under.iter().copied().chain([binary.as_str()]).collect();
    let mut command = keel_testing::command(words[0]);
    command
        .args(&words[1..])
        // It is set if all test suites run on io_uring, and is an error next to the flag.
        .arg(format!("--runtime={runtime}"))
        .arg("--data-dir")
        .arg(dir.join("data"))
        // This address is rejected before io_uring is used, if it is available: the server has to
        // end in any case.
        .args(["--listen-client-urls=http://127.0.0.1:0"])
        .args(["--advertise-client-urls=http://127.0.0.1:1"])
        .args(["--listen-peer-urls=http://203.0.113.1:1"]);
    command
}

/// Runs a server that ends by itself if a system call fails with `errno`, as in a container, whose
/// profile may not know all of them.
fn without(call: i64, errno: rustix::io::Errno, runtime: &'static str) -> ToolOutput {
    let errno = errno.raw_os_error().unsigned_abs();
    let denied = BTreeMap::from([(call, Vec::new())]);
    let arch = std::env::consts::ARCH.try_into().expect("an architecture that has filters");
    let (allow, deny) = (SeccompAction::Allow, SeccompAction::Errno(errno));
    let filter = SeccompFilter::new(denied, allow, deny, arch).expect("a good filter");
    let filter: BpfProgram = filter.try_into().expect("a small filter");
    // A filter stays with the thread and its children.
    let body = move || {
        let dir = temp_dir();
        apply_filter(&filter).expect("whoever gives up new privileges may filter");
        ToolOutput::of(&mut command(&[], runtime, dir.path()))
    };
    std::thread::spawn(body).join().expect("the thread does not panic")
}

#[test]
fn a_denied_ring_is_reported_in_a_line_that_names_what_to_change() {
    for (name, call) in CALLS {
        for errno in [rustix::io::Errno::PERM, rustix::io::Errno::NOSYS] {
            let output = without(call, errno, "glommio");
            let stderr = output.stderr;
            assert_eq!(output.status.code(), Some(UNAVAILABLE), "{name}: {stderr}");
            assert_eq!(stderr.lines().count(), 1, "{name}: {stderr}");
            for word in ["--runtime=glommio", "seccomp", name, "--runtime=tokio"] {
                assert!(stderr.contains(word), "{word}: {stderr}");
            }
        }
    }
}

#[test]
fn auto_takes_the_other_runtime_and_says_why() {
    let output = without(CALLS[0].1, rustix::io::Errno::PERM, "auto");
    let stderr = output.stderr;
    assert_contains(&stderr, r#""runtime":"tokio","runtime-reason":"--runtime=glommio: "#);
    let dir = temp_dir();
    let output = ToolOutput::of(&mut command(&[], "auto", dir.path()));
    let stderr = output.stderr;
    assert_contains(&stderr, r#""runtime":"glommio","runtime-reason":"io_uring is available""#);
}

#[test]
fn a_low_limit_of_locked_memory_is_reported_in_a_line_that_names_what_to_change() {
    let dir = temp_dir();
    let limited = ["sh", "-c", r#"ulimit -l 64 && exec "$0" "$@""#];
    let output = ToolOutput::of(&mut command(&limited, "glommio", dir.path()));
    let stderr = output.stderr;
    assert_eq!(output.status.code(), Some(UNAVAILABLE), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.contains("65536 bytes") && stderr.contains("ulimit -l"), "{stderr}");
    assert!(!dir.path().join("data").exists(), "nothing was begun");
}

#[test]
fn a_runtime_that_is_none_is_refused() {
    let dir = temp_dir();
    let output = ToolOutput::of(&mut command(&[], "both", dir.path()));
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stderr.contains("unknown runtime \"both\""), "{}", output.stderr);
}
