//! Why a setting is refused.

use crate::{Failure, FailureKind};
use std::io;
use thiserror::Error;

/// A setting that is refused, or a file of it that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{line}")]
pub struct SettingError {
    /// The message, which names the flag, variable or key.
    pub line: String,
    /// The exit code that etcd has for it.
    pub code: u8,
}

impl SettingError {
    /// An error without an exit code of its own.
    pub fn new(line: impl Into<String>) -> SettingError {
        SettingError { line: line.into(), code: 1 }
    }

    /// A server's command line that cannot be parsed.
    pub fn syntax(line: impl Into<String>) -> SettingError {
        SettingError { line: line.into(), code: 2 }
    }
}

impl From<String> for SettingError {
    fn from(line: String) -> SettingError {
        SettingError::new(line)
    }
}

impl From<io::Error> for SettingError {
    fn from(error: io::Error) -> SettingError {
        SettingError::new(error.to_string())
    }
}

impl From<Failure> for SettingError {
    fn from(failure: Failure) -> SettingError {
        SettingError { line: failure.to_string(), code: failure.code() }
    }
}

impl From<SettingError> for Failure {
    fn from(error: SettingError) -> Failure {
        // The line may quote a value that has several.
        Failure::new(error.line.replace('\n', "\\n")).with_kind(FailureKind::InvalidConfig)
    }
}
