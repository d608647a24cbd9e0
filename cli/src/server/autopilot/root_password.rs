//! Reads `--autopilot-root-password-file`.

use keel_server::config::RootPassword;
use keel_tools::exit::ExitError;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// More than a password takes in any encoding. The path may name a device by mistake.
const FILE_BYTES_MAX: u64 = 1024;

pub(in crate::server) fn read(path: &Path) -> Result<RootPassword, ExitError> {
    let fail =
        |why: String| ExitError::new(format!("--autopilot-root-password-file: {path:?}: {why}"));
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content))
        .map_err(|error| fail(error.to_string()))?;
    RootPassword::from_file_content(&content).map_err(fail)
}
