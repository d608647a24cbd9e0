//! The plan of an archive: which member writes, which line it continues, and when a task that failed
//! is repeated.

use super::names::ArchiveLine;
use super::search::{LineSearch, SearchOutcome};
use super::writer::{LineWriter, WriterOutcome};
use super::{ArchiveTask, TaskResult};
use crate::types::{Index, Instant, NodeId, Term};
use crate::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

/// Intervals between two looks of a member that does not write, and the longest pause after
/// failures.
const PAUSE: u32 = 6;

/// How an archive is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveOptions {
    /// The cluster's id.
    pub cluster: u64,
    /// This member's id.
    pub member: NodeId,
    /// How far the archive may be behind.
    pub interval: Duration,
    /// How far back a moment can be restored.
    pub retention: Duration,
    /// The size of a run in bytes, unless a single entry is larger.
    pub run_bytes: usize,
    /// The size of a piece of a snapshot in bytes.
    pub piece_bytes: usize,
    /// The smallest size of the runs between two checkpoints, in bytes.
    pub checkpoint_log_bytes: u64,
}

impl ArchiveOptions {
    /// The usual sizes.
    #[must_use]
    pub fn new(
        cluster: u64,
        member: NodeId,
        interval: Duration,
        retention: Duration,
    ) -> ArchiveOptions {
        const MIB: usize = 1024 * 1024;
        ArchiveOptions {
            cluster,
            member,
            interval,
            retention,
            run_bytes: 4 * MIB,
            piece_bytes: 8 * MIB,
            checkpoint_log_bytes: 64 * MIB as u64,
        }
    }

    pub(super) fn retention_millis(&self) -> u64 {
        u64::try_from(self.retention.as_millis()).unwrap_or(u64::MAX)
    }
}

/// An event to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveNote {
    /// This member continues a line after an entry.
    Continued {
        /// The line.
        line: ArchiveLine,
        /// The newest entry in the archive.
        after: Index,
    },
    /// This member begins a line.
    Begun {
        /// The line.
        line: ArchiveLine,
    },
    /// The log no longer holds the entries after `archived`: a new line begins.
    LogGone {
        /// The newest entry in the archive.
        archived: Index,
        /// The first entry in the log.
        first: Index,
    },
    /// A checkpoint is complete.
    CheckpointArchived {
        /// The last entry that it covers.
        index: Index,
        /// Its size.
        bytes: u64,
    },
    /// What was too old was deleted.
    Removed {
        /// The number of objects.
        objects: usize,
    },
}

#[derive(Debug)]
enum ArchiveDuty {
    /// Look for the line that the log continues.
    Search,
    /// Begin a line.
    Begin,
    /// Write a line.
    Write(Box<LineWriter>),
    /// Another member writes. Look again at this time.
    Wait(Instant),
}

/// Decides what is written to an archive, and when. Its driver polls it, carries out the task and
/// reports the result, then polls again; without a task it waits until the [deadline], or until it
/// is this member's turn to write.
///
/// [deadline]: ArchivePlanner::deadline
#[derive(Debug)]
pub struct ArchivePlanner {
    options: ArchiveOptions,
    duty: ArchiveDuty,
    search: LineSearch,
    writes: bool,
    /// Whether a task is in progress.
    busy: bool,
    failures: u32,
    retry_at: Instant,
    /// The current time in milliseconds since 1970.
    date: u64,
    /// Since when this member writes and has not found its line.
    since: Instant,
    /// The log's entries after this one are still needed.
    needed_after: Index,
    /// The entry after the newest gap that was found in the log. A line that began before it would end there.
    log_start: Index,
    notes: Vec<ArchiveNote>,
}

impl ArchivePlanner {
    /// Begins with a look at the archive.
    #[must_use]
    pub fn new(options: ArchiveOptions, now: Instant) -> ArchivePlanner {
        ArchivePlanner {
            search: LineSearch::new(options.cluster),
            options,
            duty: ArchiveDuty::Search,
            writes: false,
            busy: false,
            failures: 0,
            retry_at: now,
            date: 0,
            since: now,
            needed_after: Index(0),
            log_start: Index(0),
            notes: Vec::new(),
        }
    }

    /// The next task, if one is due and none is in progress. `date` is the time in milliseconds since
    /// 1970, and `writes` whether it is this member's turn to write.
    pub fn poll(&mut self, now: Instant, date: u64, writes: bool) -> Option<ArchiveTask> {
        if self.busy {
            return None;
        }
        self.date = date;
        if writes != self.writes {
            (self.writes, self.since, self.retry_at) = (writes, now, now);
            self.search_again();
        }
        if matches!(self.duty, ArchiveDuty::Wait(until) if until <= now) {
            self.search_again();
        }
        if self.retry_at > now {
            return None;
        }
        let task = match &mut self.duty {
            ArchiveDuty::Search => Some(self.search.task()),
            ArchiveDuty::Begin => Some(ArchiveTask::TakeSnapshot),
            ArchiveDuty::Write(writer) => writer.task(now, date),
            ArchiveDuty::Wait(_) => None,
        };
        self.busy = task.is_some();
        task
    }

    /// When the next task is due at the latest.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let due = match &self.duty {
            ArchiveDuty::Search | ArchiveDuty::Begin => Instant(0),
            ArchiveDuty::Write(writer) => writer.deadline(),
            ArchiveDuty::Wait(until) => *until,
        };
        due.max(self.retry_at)
    }

    /// Takes the result of a task.
    pub fn done(&mut self, now: Instant, result: TaskResult) {
        self.busy = false;
        if result == TaskResult::Failed {
            return self.pause(now);
        }
        self.failures = 0;
        match &mut self.duty {
            ArchiveDuty::Search => {
                let outcome = self.search.done(result, self.writes);
                self.searched(now, outcome);
            }
            ArchiveDuty::Begin => {
                if let TaskResult::Snapshot(snapshot) = result {
                    let options = self.options.clone();
                    let line = self.search.begin_line(self.date, options.member);
                    let writer =
                        LineWriter::begin(options, line, snapshot, self.log_start, now, self.date);
                    self.notes.push(ArchiveNote::Begun { line });
                    self.duty = ArchiveDuty::Write(Box::new(writer));
                }
            }
            ArchiveDuty::Write(writer) => {
                writer.done(result, now, self.date, &mut self.notes);
                self.release();
            }
            ArchiveDuty::Wait(_) => {}
        }
    }

    /// Carries out [`ArchiveTask::ReadLog`]. `applied` are the index and term of the last entry that
    /// this member has applied.
    pub fn read_log(&mut self, now: Instant, source: &mut dyn LogSource, applied: (Index, Term)) {
        self.busy = false;
        let read = match &mut self.duty {
            ArchiveDuty::Search => {
                let outcome = self.search.read_log(source, applied);
                outcome.map(|outcome| self.searched(now, outcome))
            }
            ArchiveDuty::Write(writer) => match writer.read_log(source, applied, now) {
                Ok(WriterOutcome::Gone(first)) => {
                    let archived = writer.archived;
                    self.notes.push(ArchiveNote::LogGone { archived, first });
                    self.duty = ArchiveDuty::Begin;
                    self.log_start = if mutant!(LineBeginsBeforeGap) { Index(0) } else { first };
                    Ok(())
                }
                Ok(WriterOutcome::Going) => Ok(()),
                Err(error) => Err(error),
            },
            ArchiveDuty::Begin | ArchiveDuty::Wait(_) => Ok(()),
        };
        if read == Err(Unreadable) {
            self.pause(now);
        }
    }

    /// Whether the snapshot that was taken is still needed.
    #[must_use]
    pub fn reads_snapshot(&self) -> bool {
        matches!(&self.duty, ArchiveDuty::Write(writer) if writer.reads_snapshot())
    }

    /// The log's entries after this one are still needed.
    #[must_use]
    pub fn needed_after(&self) -> Index {
        self.needed_after
    }

    /// The newest entry in the archive, if this member writes it.
    #[must_use]
    pub fn archived(&self) -> Option<Index> {
        match &self.duty {
            ArchiveDuty::Write(writer) => Some(writer.archived),
            _ => None,
        }
    }

    /// How far the archive is behind, if this member writes it; `applied` is the last applied entry.
    #[must_use]
    pub fn lag(&self, now: Instant, applied: Index) -> Duration {
        match &self.duty {
            _ if !self.writes => Duration::ZERO,
            ArchiveDuty::Write(writer) => {
                writer.incomplete_since(applied).map_or(Duration::ZERO, |since| now.since(since))
            }
            _ => now.since(self.since),
        }
    }

    /// Makes everything due at once, because the member stops.
    pub fn finish(&mut self, now: Instant) {
        self.retry_at = now;
        if let ArchiveDuty::Write(writer) = &mut self.duty {
            writer.read_now(now);
        }
    }

    /// The events since the last call.
    pub fn take_notes(&mut self) -> Vec<ArchiveNote> {
        core::mem::take(&mut self.notes)
    }

    fn search_again(&mut self) {
        self.search.restart();
        self.duty = ArchiveDuty::Search;
    }

    fn searched(&mut self, now: Instant, outcome: SearchOutcome) {
        match outcome {
            SearchOutcome::Going => {}
            SearchOutcome::Later => self.retry_at = now.after(self.options.interval / 10),
            SearchOutcome::NotFound if self.writes => self.duty = ArchiveDuty::Begin,
            SearchOutcome::Found(end) if self.writes => {
                self.notes.push(ArchiveNote::Continued { line: end.line, after: end.last });
                let writer = LineWriter::resume(self.options.clone(), &end, now);
                self.duty = ArchiveDuty::Write(Box::new(writer));
                self.release();
            }
            SearchOutcome::Found(end) => {
                self.needed_after = end.mark.map_or(self.needed_after, |it| it.index.prev());
                self.duty = ArchiveDuty::Wait(now.after(self.options.interval * PAUSE));
            }
            SearchOutcome::NotFound => {
                self.duty = ArchiveDuty::Wait(now.after(self.options.interval));
            }
        }
    }

    /// The log may lose what is archived, except the command by which the next writer recognizes it.
    fn release(&mut self) {
        if let ArchiveDuty::Write(writer) = &self.duty
            && let Some(mark) = writer.mark
        {
            self.needed_after = self.needed_after.max(mark.index.prev());
        }
    }

    /// Waits after a failure, longer each time.
    fn pause(&mut self, now: Instant) {
        self.failures += 1;
        let factor = 1 << self.failures.min(10);
        let pause = (self.options.interval / 20 * factor).min(self.options.interval * PAUSE);
        self.retry_at = now.after(pause);
    }
}
