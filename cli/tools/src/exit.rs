//! How a program ends: successfully, or with one line for its user and an exit code.

use keel_host::Failure;
use keel_host::settings::SettingError;
use keel_wire::files::FileError;
use keel_wire::files::bbolt::Damage;
use keel_wire::files::wal::WalDamage;
use std::io;
use std::process::ExitCode;
use thiserror::Error;

/// Why a program has failed, in one line, and its exit code. The codes are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{line}")]
pub struct ExitError {
    /// The message; empty if it was printed already.
    pub line: String,
    /// The exit code.
    pub code: u8,
    /// The command whose usage follows the message.
    pub usage: Option<&'static [&'static str]>,
}

impl ExitError {
    /// An error without an exit code of its own.
    pub fn new(line: impl Into<String>) -> ExitError {
        ExitError { line: line.into(), code: 1, usage: None }
    }

    /// An error that was printed already.
    pub fn silent() -> ExitError {
        ExitError::new("")
    }

    /// A command line that cannot be parsed.
    pub fn syntax(line: impl Into<String>) -> ExitError {
        ExitError::new(line).with_code(2)
    }

    /// A failed connection.
    pub fn connection(line: impl Into<String>) -> ExitError {
        ExitError::new(line).with_code(2)
    }

    /// Invalid input.
    pub fn input(line: impl Into<String>) -> ExitError {
        ExitError::new(line).with_code(3)
    }

    /// An unsupported value of a flag.
    pub fn feature(line: impl Into<String>) -> ExitError {
        ExitError::new(line).with_code(4)
    }

    /// Invalid arguments of a command.
    pub fn arguments(line: impl Into<String>) -> ExitError {
        ExitError::new(line).with_code(128)
    }

    /// The same with another exit code.
    pub fn with_code(self, code: u8) -> ExitError {
        ExitError { code, ..self }
    }

    /// Adds a command's usage after the message.
    pub fn with_usage(self, command: &'static [&'static str]) -> ExitError {
        ExitError { usage: Some(command), ..self }
    }

    /// Puts text before the message, which goes into parentheses.
    pub fn wrapped(self, text: &str) -> ExitError {
        ExitError { line: format!("{text} ({})", self.line), ..self }
    }

    /// Puts text and a colon before the message.
    pub fn behind(self, text: &str) -> ExitError {
        ExitError { line: format!("{text}: {}", self.line), ..self }
    }
}

impl From<String> for ExitError {
    fn from(line: String) -> ExitError {
        ExitError::new(line)
    }
}

macro_rules! from_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for ExitError {
            fn from(error: $error) -> ExitError {
                ExitError::new(error.to_string())
            }
        })*
    };
}

from_errors!(io::Error, Damage, WalDamage, FileError);

impl From<Failure> for ExitError {
    fn from(failure: Failure) -> ExitError {
        ExitError::new(failure.to_string()).with_code(failure.code())
    }
}

impl From<SettingError> for ExitError {
    fn from(error: SettingError) -> ExitError {
        ExitError::new(error.line).with_code(error.code)
    }
}

/// The exit code of a program that has ended; prints its error after `prefix`.
pub fn exit_code(prefix: &str, end: Result<(), ExitError>) -> ExitCode {
    let Err(error) = end else { return ExitCode::SUCCESS };
    if !error.line.is_empty() {
        // If standard error is full, the exit code must still be the right one.
        let _ = std::io::Write::write_all(
            &mut std::io::stderr(),
            format!("{prefix}{error}\n").as_bytes(),
        );
    }
    ExitCode::from(error.code)
}
