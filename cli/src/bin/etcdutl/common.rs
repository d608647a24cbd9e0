//! What several commands need.

use keel_core::command::AlarmKind;
use keel_host::Logger;
use keel_tools::exit::ExitError;
use std::time::Duration;

/// What every command needs.
pub(super) struct Common {
    /// The value of `--write-out`, not yet parsed.
    pub(super) write_out: String,
    /// Timeout for locking a file; zero means none.
    pub(super) patience: Duration,
    pub(super) logger: Logger,
}

impl Common {
    /// Whether a command that has only the formats `simple` and `json` prints the second.
    pub(super) fn wants_json(&self) -> Result<bool, ExitError> {
        match self.write_out.as_str() {
            "simple" => Ok(false),
            "json" => Ok(true),
            other => Err(ExitError::feature(format!("{other} not supported as output format"))),
        }
    }
}

/// etcd's name of an alarm.
pub(super) fn alarm_name(alarm: AlarmKind) -> &'static str {
    match alarm {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// etcd's error for a command that takes exactly one argument.
pub(super) fn exactly_one(words: &[String], command: &'static [&'static str]) -> ExitError {
    ExitError::new(format!("accepts 1 arg(s), received {}", words.len())).with_usage(command)
}
