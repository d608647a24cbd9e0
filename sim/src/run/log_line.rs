//! The lines of members' logs, which keel and etcd write alike.

use super::{ProcessState, Timeline};
use jiff::Timestamp;
use keel_core::Instant;
use serde_json::Value;
use std::time::Duration;

/// The date at which every simulation with `keel-turmoil` begins.
const TURMOIL_EPOCH: Timestamp = Timestamp::constant(1_767_225_600, 0);

/// One line of JSON.
pub(crate) struct LogLine(Value);

impl LogLine {
    pub(crate) fn parse(line: &str) -> Option<LogLine> {
        serde_json::from_str(line).ok().map(LogLine)
    }

    /// Empty if the line has no such text.
    pub(crate) fn field(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap_or_default()
    }

    pub(crate) fn message(&self) -> &str {
        self.field("msg")
    }

    pub(crate) fn date(&self) -> Option<Timestamp> {
        self.field("ts").parse().ok()
    }

    /// The fault that `keel-turmoil` has noted in this line.
    pub(crate) fn injected_fault(&self) -> Option<&str> {
        (self.message() == "injected a fault").then(|| self.field("fault"))
    }
}

impl Timeline {
    /// Adds the logs of members on turmoil, and what they tell of the processes.
    pub(crate) fn add_logs_of(&mut self, cluster: &keel_turmoil::Cluster) {
        for (member, name) in cluster.names().into_iter().enumerate() {
            let (mut at, mut state) = (Instant(0), ProcessState::Down);
            for text in cluster.log(name).lines() {
                let Some(line) = LogLine::parse(text) else { continue };
                let since = line.date().map(|date| date.duration_since(TURMOIL_EPOCH));
                let since = since.and_then(|it| Duration::try_from(it).ok());
                // A fault has the date at which its member was last seen to run.
                at = at.max(Instant(0).after(since.unwrap_or_default()));
                state = match (line.injected_fault(), state) {
                    (Some("crash"), _) => ProcessState::Down,
                    (Some("pause"), ProcessState::Runs) => ProcessState::Suspended,
                    (Some("resume"), ProcessState::Suspended) => ProcessState::Runs,
                    (None, ProcessState::Down) => ProcessState::Runs,
                    (_, state) => state,
                };
                self.record_process(at, member, state);
                self.log_lines.push((at, member, text.to_owned()));
            }
        }
    }
}
