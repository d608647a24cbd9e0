//! Compactions in progress: when their next step runs, and who waits for their end.

use super::Node;
use crate::limits::COMPACT_MAX;
use crate::mvcc::Compaction;
use crate::note::Note;
use crate::types::Instant;
use core::time::Duration;

/// The pace at which compactions remove versions. By default there are no pauses.
#[derive(Debug)]
pub(super) struct CompactionPace {
    /// The most versions to process between two pauses.
    versions: u64,
    pause: Duration,
    /// The versions that are left until the next pause.
    left: u64,
    /// The end of the last pause.
    resume: Instant,
}

crate::code::code!(struct CompactionPace { versions, pause, left, resume });

impl Default for CompactionPace {
    fn default() -> CompactionPace {
        CompactionPace::new(u64::MAX, Duration::ZERO)
    }
}

impl CompactionPace {
    pub(super) fn new(versions: u64, pause: Duration) -> CompactionPace {
        let versions = versions.max(1);
        CompactionPace { versions, pause, left: versions, resume: Instant::default() }
    }

    /// The number of versions that the next step may process.
    fn step_max(&self) -> usize {
        usize::try_from(self.left).map_or(COMPACT_MAX, |left| left.min(COMPACT_MAX))
    }

    /// Counts a step, and starts a pause if it was the last one before that.
    fn count(&mut self, now: Instant, versions: usize) {
        self.left = self.left.saturating_sub(versions as u64);
        if self.left == 0 {
            self.left = self.versions;
            self.resume = now.after(self.pause);
        }
    }
}

impl Node {
    /// When the next step of a compaction is due, if any is pending. It does not pause while space
    /// is short.
    pub(super) fn compaction_deadline(&self) -> Option<Instant> {
        let resume = if self.shortage.is_some() { self.now } else { self.compaction_pace.resume };
        self.store.compacting().then(|| resume.max(self.now))
    }

    /// Whether a compaction is in progress and does not pause.
    pub(super) fn is_compacting(&self) -> bool {
        self.compaction_deadline().is_some_and(|due| due <= self.now)
    }

    /// Runs one bounded step of the compaction in progress.
    pub(super) fn run_compact_step(&mut self) {
        if !self.is_compacting() {
            return;
        }
        let before = self.store.usage().records;
        let step = match self.store.is_trimming() {
            false => self.store.compact_step(COMPACT_MAX),
            true => {
                let max = self.compaction_pace.step_max();
                self.compaction_pace.count(self.now, max);
                self.store.compact_step(max)
            }
        };
        self.note(Note::CompactionStep { removed: before - self.store.usage().records });
        if let Compaction::Finished { revision, hash, .. } = step {
            self.changed = true;
            self.note(Note::CompactionFinished { revision, hash });
            if !self.store.compacting() {
                for (ticket, reply) in core::mem::take(&mut self.compacting) {
                    self.send_reply(ticket, reply);
                }
            }
        }
    }
}
