//! A data directory that a tool writes as a whole, for a member that starts on it later.
//!
//! ```text
//!   chunks of the state, while it is made ─► StateSpill ─┐
//!   the finished state ─► log, other chunks, manifest ───┴─► Planner ─► BackgroundWriter ─► NewFiles
//! ```
//!
//! A restore ends otherwise: it writes etcd's files from the finished state, and removes the state files.

mod background;
mod early_sync;
mod files;
mod for_both_servers;
mod state_spill;

pub use state_spill::StateSpill;

use crate::data_dir::{DataDir, MEMBER_DIR, sync_dir};
use crate::mapped::create_spill;
use background::BackgroundWriter;
use files::NewFiles;
use keel_core::storage::disk::Lane;
use keel_core::storage::planner::FileOptions;
use keel_core::{Checkpoint, Mark, Planner, Write};
use keel_host::Failure;
use keel_host::disk::DiskFailure;
use keel_wire::files::Spill;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Size of a log segment that a tool writes. The server continues in a segment of its own.
const SEGMENT_BYTES: u64 = 16 * 1024;

/// A data directory that is being created.
#[derive(Debug)]
pub struct NewDataDir {
    path: PathBuf,
    writer: BackgroundWriter,
    /// The planner that has written chunks ahead of the state, if one has.
    planner: Option<Planner>,
}

impl NewDataDir {
    /// Creates the directories that are missing, and locks them.
    ///
    /// # Errors
    ///
    /// Names what cannot be created.
    pub fn begin(dir: &Path, logs: Option<&Path>) -> Result<NewDataDir, Failure> {
        let mut dir = DataDir::lock(dir)?;
        if let Some(logs) = logs {
            dir = dir.with_logs(logs)?;
        }
        dir.create_member_dirs()?;
        dir.layout().begin_restore()?;
        let path = dir.path().to_path_buf();
        Ok(NewDataDir { path, writer: BackgroundWriter::new(NewFiles::new(dir)), planner: None })
    }

    /// Creates a temporary file for spilled bytes.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn spill(&self) -> io::Result<Box<dyn Spill>> {
        create_spill(&self.path.join(MEMBER_DIR))
    }

    /// Stores the chunks of a state where [`finish`](NewDataDir::finish), which gets the same options,
    /// leaves them. So they are written once, while the rest of the state is still being made.
    pub fn state_spill(&mut self, options: FileOptions) -> StateSpill<'_> {
        StateSpill::new(self, options)
    }

    /// Writes everything that a member starts from, durably. The options contain the ids of the
    /// cluster and the member.
    ///
    /// # Errors
    ///
    /// Names what cannot be written.
    pub fn finish(
        mut self,
        options: FileOptions,
        write: Write,
        checkpoint: Option<Arc<Checkpoint>>,
    ) -> Result<(), Failure> {
        let mut planner = self.planner.take().unwrap_or_else(|| planner(options));
        // Entries behind the checkpoint stay in the log until the checkpoint is durable.
        if let Some(checkpoint) = checkpoint {
            planner.store(Mark(1), checkpoint);
        }
        planner.persist(Mark(1), write);
        while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
            self.writer.files()?.carry_out_all(&plan.ops)?;
            planner.done(plan.id);
        }
        keel_host::storage::check_complete(&planner)?;
        planner.seal();
        if let Some(plan) = planner.poll(Lane::Log) {
            self.writer.files()?.carry_out_all(&plan.ops)?;
        }
        self.writer.files()?.dir.layout().complete()?;
        Ok(sync_name(&self.path)?)
    }
}

/// Makes a new directory's name as durable as its contents.
fn sync_name(dir: &Path) -> Result<(), DiskFailure> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_dir(parent.unwrap_or(Path::new(".")))
}

/// The planner of a new directory.
fn planner(options: FileOptions) -> Planner {
    Planner::create(FileOptions { segment_bytes: SEGMENT_BYTES, ..options })
}
