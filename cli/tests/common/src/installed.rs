//! Servers of others, which a package manager installs among cargo's files for tests.

use crate::kept_files;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The path of `file` in the directory `name`, into which the first call installs a package.
pub(crate) fn installed(
    name: &str,
    file: &str,
    installer: impl FnOnce(&Path) -> Command,
) -> Result<PathBuf, String> {
    let files = kept_files();
    let (dir, found) = (files.join(name), files.join(name).join(file));
    fs::create_dir_all(&files).map_err(|error| error.to_string())?;
    // Two test programs may need it at the same time: one installs, the other waits.
    let turn = File::create(files.join(format!("{name}.lock")));
    let turn = turn.map_err(|error| error.to_string())?;
    turn.lock().map_err(|error| error.to_string())?;
    let mut installer = installer(&dir);
    // The directory outlives a change of the package's version, and an installer that was interrupted.
    let (receipt, command) = (dir.join("installed-by"), format!("{installer:?}"));
    if fs::read_to_string(&receipt).is_ok_and(|earlier| earlier == command) {
        return Ok(found);
    }
    // It is missing at the first call.
    let _ = fs::remove_dir_all(&dir);
    let manager = installer.get_program().display().to_string();
    let output = installer.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{manager}, which installs {name}: {error}"))?;
    match output.status.success() && found.exists() {
        true => fs::write(receipt, command).map(|()| found).map_err(|error| error.to_string()),
        false => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let why = stderr.lines().last().unwrap_or("no file");
            Err(format!("{name} cannot be installed: {why}"))
        }
    }
}
