//! What all requests to the store have in common: a long listing comes in pages, between which other
//! work goes on, and a request that failed is repeated after a pause.

use super::names::HEARTBEATS;
use super::planner::ArchiveOptions;
use super::{ArchiveTask, TaskResult};
use crate::basics::Instant;
use alloc::string::String;
use alloc::vec::Vec;

/// The listing of all objects in a folder.
pub(super) fn list(folder: String) -> ArchiveTask {
    list_after(folder, String::new())
}

/// The listing of the objects in a folder whose names come after a text.
pub(super) fn list_after(folder: String, after: String) -> ArchiveTask {
    ArchiveTask::Objects { folder, after, before: String::new() }
}

/// What a driver reports about a task.
#[derive(Debug)]
pub(super) enum Answer {
    /// Its result.
    Result(TaskResult),
    /// The first objects of a listing, in order.
    Page(Vec<(String, u64)>),
    /// An object was created, and has this size in the store.
    Created(u64),
}

impl Answer {
    /// The size of the object that was created, if that is known.
    pub(super) fn created(&self) -> Option<u64> {
        if let Answer::Created(bytes) = self { Some(*bytes) } else { None }
    }
}

/// The requests of one job. Each job has its own pauses, so a store that refuses to delete or to list
/// does not hold up the runs.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The listing in progress, and its pages so far.
    listing: Option<ArchiveTask>,
    listed: Vec<(String, u64)>,
    failures: u32,
    retry_at: Instant,
}

impl Requests {
    /// The job's task as it is carried out; `None` during a pause.
    pub(super) fn send(&mut self, mut task: ArchiveTask, now: Instant) -> Option<ArchiveTask> {
        if self.is_paused(now) {
            return None;
        }
        let listing = matches!(task, ArchiveTask::Objects { .. }).then(|| task.clone());
        if self.listing != listing {
            (self.listing, self.listed) = (listing, Vec::new());
        }
        if let (ArchiveTask::Objects { after, .. }, Some((last, _))) =
            (&mut task, self.listed.last())
        {
            after.clone_from(last);
        }
        Some(task)
    }

    /// The result of the job's task; `None` if the task has to be sent again.
    pub(super) fn receive(
        &mut self,
        answer: Answer,
        now: Instant,
        options: &ArchiveOptions,
    ) -> Option<TaskResult> {
        let (objects, is_whole) = match answer {
            Answer::Result(TaskResult::Failed) => {
                self.back_off(now, options);
                return None;
            }
            Answer::Result(TaskResult::Objects(objects)) => (objects, true),
            Answer::Result(result) => {
                self.failures = 0;
                return Some(result);
            }
            Answer::Created(_) => {
                self.failures = 0;
                return Some(TaskResult::Done);
            }
            // Only the newest heartbeats matter, and they come first.
            Answer::Page(objects) => (objects, self.lists_heartbeats()),
        };
        self.failures = 0;
        self.listed.extend(objects);
        is_whole.then(|| TaskResult::Objects(core::mem::take(&mut self.listed)))
    }

    fn lists_heartbeats(&self) -> bool {
        matches!(&self.listing, Some(ArchiveTask::Objects { folder, .. }) if folder.ends_with(HEARTBEATS))
    }

    /// Pauses after a failure, longer each time.
    pub(super) fn back_off(&mut self, now: Instant, options: &ArchiveOptions) {
        self.failures = self.failures.saturating_add(1);
        let factor = 1 << self.failures.min(10);
        self.pause_until(now.after((options.interval / 20 * factor).min(options.period())));
    }

    pub(super) fn pause_until(&mut self, at: Instant) {
        self.retry_at = at;
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.retry_at > now
    }

    /// The end of the pause.
    pub(super) fn ready_at(&self) -> Instant {
        self.retry_at
    }
}
