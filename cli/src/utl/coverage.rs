//! Checks that the sessions in `cli/tests/utl` contain every command in every format.

use super::tree;
use keel_testing::sessions::coverage::{Exception, leaves, missing};
use keel_testing::sessions::formats;
use keel_tools::command_line::tools::ETCDUTL;
use std::fs;
use std::path::Path;

/// Commands without an output in each format, and the reason.
const EXCEPTIONS: [Exception; 6] = [
    Exception {
        command: "completion",
        enough: 0,
        reason: "a script in the words of the library that parses; bash runs it in `tests/utl/sessions.rs`",
    },
    archive("archive changes"),
    archive("archive prune"),
    archive("archive restore"),
    archive("archive status"),
    archive("archive verify"),
];

const fn archive(command: &'static str) -> Exception {
    let reason = "what a server has archived differs each time; tests with a server run it";
    Exception { command, enough: 0, reason }
}

#[test]
fn every_command_is_run_in_every_format() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/utl");
    let files = fs::read_dir(folder.join("sessions")).expect("the sessions' folder is there");
    let recorded = files.map(|file| file.expect("a directory can be read").path());
    let sessions: Vec<String> = recorded
        .chain([folder.join("inspect.txt")])
        .map(|path| fs::read_to_string(path).expect("a session is text"))
        .collect();
    let missing = missing(&tree(), &sessions, &formats::WITHOUT_HEX, &EXCEPTIONS);
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn other_programs_know_the_commands() {
    let mut commands = leaves(&tree(), "");
    commands.sort_unstable();
    assert_eq!(commands, ETCDUTL);
}
