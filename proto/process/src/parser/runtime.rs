//! The flags of the runtime: `--runtime=tokio|glommio|auto`, and `--wal-commit`.

use super::flags::{FlagText, Options};
use keel_host::disk::CommitMethod;
use keel_host::settings::SettingError;

/// The value of `--runtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeChoice {
    /// tokio.
    Tokio,
    /// glommio, which not every build has.
    Glommio,
    /// glommio, if this machine supports it.
    Auto,
}

impl RuntimeChoice {
    pub(super) fn of(flag: FlagText<'_>) -> Result<RuntimeChoice, SettingError> {
        match flag.text() {
            "tokio" => Ok(RuntimeChoice::Tokio),
            "glommio" => Ok(RuntimeChoice::Glommio),
            "auto" => Ok(RuntimeChoice::Auto),
            other => Err(SettingError::new(format!(
                "unknown runtime {other:?}, supported values tokio, glommio, auto"
            ))),
        }
    }
}

pub(super) fn commit_method(flag: FlagText<'_>) -> Result<CommitMethod, SettingError> {
    match flag.text().to_ascii_lowercase().as_str() {
        "auto" => Ok(CommitMethod::Auto),
        "map" => Ok(CommitMethod::Map),
        "write" => Ok(CommitMethod::Pwrite),
        other => Err(SettingError::new(format!(
            "unknown --wal-commit {other:?}, supported values map, write, auto"
        ))),
    }
}

/// Refuses flags that contradict each other.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    if options.wal_commit != CommitMethod::Auto && options.runtime == RuntimeChoice::Glommio {
        return Err(SettingError::new(
            "--wal-commit is for --runtime=tokio: glommio commits through io_uring",
        ));
    }
    Ok(())
}
