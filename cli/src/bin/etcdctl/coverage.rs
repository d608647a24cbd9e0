//! Checks that the sessions in `cli/tests/parity/ctl` contain every command in every format.

use super::tree;
use keel_testing::sessions::coverage::{Exception, leaves, missing};
use keel_testing::sessions::formats;
use keel_tools::command_line::tools::ETCDCTL;
use std::fs;
use std::path::Path;

/// Commands without an output in each format, and the reason.
const EXCEPTIONS: [Exception; 7] = [
    Exception {
        command: "autopilot",
        enough: 0,
        reason: "it needs members that come and go, which `tests/faults/cluster/autopilot.rs` has",
    },
    Exception {
        command: "check datascale",
        enough: 1,
        reason: "ten thousand keys each time; its output is the same in each format",
    },
    Exception {
        command: "check perf",
        enough: 0,
        reason: "it takes a minute, and says how fast this machine was in it; `check.rs` \
                 holds its words",
    },
    Exception {
        command: "console",
        enough: 0,
        reason: "it serves a page, which `tests/console` drives",
    },
    Exception {
        command: "completion",
        enough: 0,
        reason: "a script in the words of the library that parses; bash runs it above",
    },
    Exception {
        command: "shadow",
        enough: 0,
        reason: "it needs a cluster of etcd, which `tests/parity/peers/shadow.rs` has",
    },
    Exception {
        command: "top",
        enough: 0,
        reason: "its figures differ each time; what does not is checked above",
    },
];

#[test]
fn every_command_is_run_in_every_format() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity/ctl");
    let files = fs::read_dir(folder).expect("the sessions' folder is there");
    let read = |file: fs::DirEntry| fs::read_to_string(file.path()).expect("a session is text");
    let sessions: Vec<String> =
        files.map(|file| read(file.expect("a directory can be read"))).collect();
    let missing = missing(&tree(), &sessions, &formats::WITH_HEX, &EXCEPTIONS);
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn other_programs_know_the_commands() {
    let mut commands = leaves(&tree(), "");
    commands.sort_unstable();
    assert_eq!(commands, ETCDCTL);
}
