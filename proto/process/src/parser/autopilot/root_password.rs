//! Reads `--autopilot-root-password-file`.

use keel_host::settings::SettingError;
use keel_server::config::RootPassword;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// More than a password takes in any encoding. The path may name a device by mistake.
const FILE_BYTES_MAX: u64 = 1024;

/// No error shows the path, since the password itself may stand there.
pub(in crate::parser) fn read(path: &Path) -> Result<RootPassword, SettingError> {
    let fail = |why: String| SettingError::new(format!("--autopilot-root-password-file: {why}"));
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content))
        .map_err(|error| fail(error.to_string()))?;
    RootPassword::from_file_content(&content).map_err(fail)
}
