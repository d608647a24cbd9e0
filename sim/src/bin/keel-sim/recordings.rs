//! The commands for recordings of real members.

use jiff::Timestamp;
use keel_sim::internal::picture::{Incident, IncidentOptions};
use keel_sim::internal::recording::{self, Recording, ReplayPrinter, Until};
use std::path::{Path, PathBuf};

/// Where to stop a replay, and what to print.
#[derive(clap::Args, Default, PartialEq)]
pub(crate) struct ReplayOptions {
    /// Stop at the first step after which the applied index is at least this.
    #[arg(long, value_name = "INDEX")]
    until_index: Option<u64>,
    /// Stop at the first step after which the store's revision is at least this.
    #[arg(long, value_name = "REVISION")]
    until_revision: Option<i64>,
    /// Stop before the first input after this time: a date as in the log, or seconds of the
    /// member's clock.
    #[arg(long, value_name = "TIME")]
    until_time: Option<String>,
    /// Also print the newest version of this key; may be repeated.
    #[arg(long)]
    key: Vec<String>,
    /// Print every input and output.
    #[arg(long)]
    trace: bool,
}

/// What a page shows.
#[derive(clap::Args)]
pub(crate) struct TraceOptions {
    /// Leave out what was recorded before this date, such as 2026-11-26T09:52:00Z.
    #[arg(long, value_name = "DATE")]
    from_time: Option<Timestamp>,
    /// Leave out what was recorded after this date.
    #[arg(long, value_name = "DATE")]
    until_time: Option<Timestamp>,
    /// Show the values that clients wrote. Passwords and tokens are never shown.
    #[arg(long)]
    pub(crate) show_values: bool,
}

impl TraceOptions {
    pub(crate) fn has_window(&self) -> bool {
        self.from_time.is_some() || self.until_time.is_some()
    }
}

pub(crate) fn is_recording(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|kind| kind == "state")
}

pub(crate) fn replay_member(path: &Path, look: &ReplayOptions) -> Result<bool, String> {
    let processes = Recording::processes(path)?;
    let point = (look.until_index, look.until_revision, look.until_time.as_deref());
    let (recording, until) = match (point, processes.last()) {
        ((None, None, None), Some(newest)) => (newest, Until::default()),
        ((index, revision, time), _) => recording::locate(&processes, index, revision, time)?,
    };
    let mut printer = ReplayPrinter::default();
    let life = if look.trace {
        recording::replay_recording(recording, until, &mut printer)?
    } else {
        recording::replay_recording(recording, until, &mut ())?
    };
    out!("{}", recording::result_text(&life));
    for other in processes.iter().filter(|other| other.name() != recording.name()) {
        outln!("another process: {}", path.join(other.name()).display());
    }
    if let Some(replay) = &life.replay {
        let reached = replay.node().view().kv.revision();
        if let Some(wanted) = until.revision.filter(|wanted| *wanted < reached) {
            outln!("note: one step applied revision {wanted} and those up to {reached}");
        }
        out!("{}", recording::stand(&life, replay));
        for key in &look.key {
            outln!("{}", recording::key(replay, key));
        }
    }
    Ok(life.is_true())
}

pub(crate) fn trace(dirs: &[PathBuf], shown: &TraceOptions, page: &Path) -> Result<bool, String> {
    let mut options = IncidentOptions::default();
    (options.from, options.until) = (shown.from_time, shown.until_time);
    options.show_values = shown.show_values;
    let incident = Incident::replay(dirs, &options)?;
    for failure in incident.failures() {
        eprintln!("keel-sim: {failure}");
    }
    let is_complete = incident.failures().is_empty();
    crate::pages::write(page, &incident.page()).map(|()| is_complete)
}
