//! Keeps a user's snapshot from the machine's other users. The members serve it without its passwords, and on loopback
//! anybody could call them, or take the port of one that is down.

use super::host::network;
use crate::language::Scenario;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// If the scenario has a snapshot, moves this thread into a network of its own for good, with all that it starts later.
///
/// A run does that by itself. Call it earlier to get the refusal before any run has taken time.
///
/// # Errors
///
/// If this user cannot have such a network. For all but root, that includes a process with several threads.
pub fn keep_private(scenario: &Scenario) -> io::Result<()> {
    if scenario.snapshot.is_none() {
        return Ok(());
    }
    network::enter_private().map_err(|error| {
        let why = format!(
            "every user of this machine could read the snapshot, since the run cannot have a network namespace of \
             its own ({error}): run it as root on Linux, allow user namespaces, or replace `snapshot` by `store-size`"
        );
        io::Error::new(error.kind(), why)
    })
}

/// Creates or replaces a log, which only its owner may read: members name keys there, and checks quote values.
pub(super) fn create_log(path: &Path) -> io::Result<File> {
    // The file of an earlier run would keep its mode. If it stays, the next line says so.
    let _ = fs::remove_file(path);
    File::options().write(true).create_new(true).mode(0o600).open(path)
}
