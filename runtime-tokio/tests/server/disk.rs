//! A real disk whose plans take a millisecond each, and whose log can fail.

use bytes::Bytes;
use keel_core::Plan;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::store::mvcc::ReadAhead;
use keel_host::disk::{Completion, DiskFailure};
use keel_host::etcd_files::EtcdFiles;
use keel_host::quarantine::Quarantine;
use keel_host::storage::{NextCompletion, SpillJob, Storage, UncachedRead};
use keel_host::{BoxedTask, Failure};
use keel_storage::disk::MapDisk;
use keel_wire::files::Spill;
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct TimedDisk {
    pub(crate) disk: MapDisk,
    /// Counts the plans of the log.
    pub(crate) commits: Rc<Cell<u32>>,
    /// How many of them succeed. The later ones fail to sync.
    pub(crate) commits_max: u32,
    /// Since when the thread has only waited for a core, if it has.
    pub(crate) short: Option<Instant>,
    pub(crate) completions: VecDeque<(Instant, Completion)>,
}

impl TimedDisk {
    pub(crate) fn new(disk: MapDisk) -> TimedDisk {
        TimedDisk {
            disk,
            commits: Rc::default(),
            commits_max: u32::MAX,
            short: None,
            completions: VecDeque::new(),
        }
    }
}

/// Leaves methods to the real disk.
macro_rules! delegate {
    ($receiver:ty: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)+) => {
        $(fn $name(self: $receiver, $($argument: $type),*) $(-> $result)? {
            self.disk.$name($($argument),*)
        })+
    };
}

impl Storage for TimedDisk {
    fn submit(&mut self, plan: Plan) {
        self.disk.submit(plan);
        // It blocks, because a paused clock jumps ahead whenever the runtime is idle.
        let mut completion =
            futures_lite::future::block_on(tokio::task::unconstrained(self.disk.done()));
        if completion.lane == Lane::Log {
            self.commits.set(self.commits.get() + 1);
            if self.commits.get() > self.commits_max {
                let source = io::Error::from_raw_os_error(5);
                let path = File::Segment(1).name();
                completion.result = Err(DiskFailure { action: "fdatasync", path, source });
            }
        }
        self.completions.push_back((Instant::now() + Duration::from_millis(1), completion));
    }

    fn done(&mut self) -> NextCompletion<'_> {
        Box::pin(async {
            let Some((due, _)) = self.completions.front() else {
                return std::future::pending().await;
            };
            tokio::time::sleep_until(*due).await;
            self.completions.pop_front().expect("it was just seen").1
        })
    }

    fn writes_on_submit(&self) -> bool {
        true
    }

    fn queued(&self) -> Duration {
        self.short.map_or(Duration::ZERO, |since| since.elapsed())
    }

    delegate! { &Self:
        path_of(file: File) -> Option<PathBuf>;
        free_space() -> FreeSpace;
        reclaim();
        read_ahead() -> Option<ReadAhead>;
        overlaps_commits() -> bool;
        quarantine() -> Option<Arc<dyn Quarantine>>;
        etcd_files() -> Option<Arc<dyn EtcdFiles>>;
        check() -> Result<(), Failure>;
        is_unsettled() -> bool;
        autopilot_note() -> Result<Option<String>, DiskFailure>;
        start_times() -> String;
        deployment_stamp() -> Option<u64>;
    }

    delegate! { &mut Self:
        list() -> Result<Vec<(File, u64)>, DiskFailure>;
        read(file: File, part: Range<u64>) -> Result<Bytes, DiskFailure>;
        read_uncached(file: File, part: Range<u64>) -> UncachedRead;
        spill() -> io::Result<Box<dyn Spill>>;
        run_with_spill(job: SpillJob) -> BoxedTask;
        set_aside() -> Result<String, DiskFailure>;
        take_back(copy: Option<u32>) -> Result<(), DiskFailure>;
        remove_own_files() -> Result<(), DiskFailure>;
        settled() -> Result<(), DiskFailure>;
        set_autopilot_note(text: Option<&str>) -> Result<(), DiskFailure>;
        set_start_times(text: String) -> Result<(), DiskFailure>;
        set_deployment_stamp(stamp: u64) -> Result<(), DiskFailure>;
        before_transition(transition: Transition) -> Result<(), DiskFailure>;
    }
}
