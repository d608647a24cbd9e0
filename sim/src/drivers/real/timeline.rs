//! Records the timeline of a run on real processes.

use super::cluster::RealCluster;
use crate::run::{LogLine, ProcessState, Timeline};
use jiff::Timestamp;
use keel_core::Instant;
use std::time::Duration;

impl RealCluster {
    /// Changes the timeline, if one is recorded.
    pub(super) fn record(&self, change: impl FnOnce(&mut Timeline, Instant)) {
        if self.run.has_timeline {
            change(&mut self.timeline.borrow_mut(), self.now());
        }
    }

    pub(super) fn record_process(&self, member: usize) {
        self.record(|timeline, now| {
            let state = match self.runs(member) {
                false => ProcessState::Down,
                true if self.faults(member).paused_until > now => ProcessState::Suspended,
                true => ProcessState::Runs,
            };
            timeline.record_process(now, member, state);
        });
    }

    /// A line is read some time after it was written, and its date tells how long.
    pub(super) fn record_line(&self, member: usize, line: &str) {
        self.record(|timeline, now| {
            let date = LogLine::parse(line).and_then(|line| line.date());
            let age =
                date.and_then(|it| Duration::try_from(Timestamp::now().duration_since(it)).ok());
            let written = now.since(Instant(0)).saturating_sub(age.unwrap_or_default());
            timeline.log_lines.push((Instant(0).after(written), member, line.to_owned()));
        });
    }

    pub(super) fn finish_timeline(&self) -> Timeline {
        self.record(|timeline, now| {
            timeline.operations.clone_from(&self.history.borrow().0);
            self.monitor.borrow().add_to(timeline, now);
        });
        self.timeline.take()
    }
}
