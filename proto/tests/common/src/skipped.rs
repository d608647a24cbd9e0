//! Reports tests that cannot run on this machine where they can be counted: for the test runner
//! they have passed.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

/// Reports why the calling test ends early: on standard error, and in a line at the end of the file
/// in `KEEL_SKIPPED`.
pub fn skipped(why: impl Display) {
    let thread = std::thread::current();
    let why = why.to_string().replace('\n', " ");
    let line = format!("{}: {why}\n", thread.name().unwrap_or("a test"));
    // The test runner would hide what `eprint!` writes in a test that passes.
    std::io::stderr().write_all(format!("SKIPPED: {line}").as_bytes()).expect("it can be written");
    if let Some(list) = std::env::var_os("KEEL_SKIPPED") {
        let list = File::options().create(true).append(true).open(list);
        let written = list.and_then(|mut list| list.write_all(line.as_bytes()));
        written.expect("KEEL_SKIPPED names a file that can be written");
    }
}
