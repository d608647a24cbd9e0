//! `inspect`: the contents of logs, data directories and databases of keel and etcd. etcd has no
//! such command.

mod describe;
mod description;
mod diff;
mod export;
mod history;
mod keys;
mod log;
mod state;
mod users;
mod verify;

use super::archive::{self, Millis, parse_time};
use super::args::WalDirArg;
use super::common::Common;
use super::source::Source;
use clap::{Args, Subcommand};
use keel_core::Checkpoint;
use keel_storage::object_storage::StorageUrl;
use keel_tools::archive::catalog::ArchivePart;
use keel_tools::exit::ExitError;
use keel_tools::formats;
use keel_tools::listing::{JsonList, Page, base64, shown};
use keel_tools::live_keys::LiveKeys;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Subcommands of `inspect`.
#[derive(Debug, Subcommand)]
pub(super) enum Inspect {
    /// Shows the state: cluster, members, revision, size, leases and alarms
    State(RevisionArgs),
    /// Verifies all checksums and reports damage, even if a start would repair it
    Verify(RevisionArgs),
    /// Lists the entries of a log
    Log(log::Log),
    /// Shows which keys take up the space
    Keys(keys::KeysBy),
    /// Lists all stored versions of a key, or of the keys with a prefix
    History(history::History),
    /// Shows the differences between two revisions, data directories or databases
    Diff(diff::Diff),
    /// Writes the log entries of a data directory as etcd's files
    Export(export::Export),
}

/// The source to inspect.
#[derive(Debug, Args)]
pub(super) struct RevisionArgs {
    /// keel or etcd data directory, database file or snapshot
    path: PathBuf,
    #[command(flatten)]
    wal_dir: WalDirArg,
}

/// The state to inspect.
#[derive(Debug, Args)]
pub(super) struct StateArgs {
    /// keel or etcd data directory, database file, snapshot, or the URL of an archive
    path: PathBuf,
    #[command(flatten)]
    wal_dir: WalDirArg,
    /// Time in the archive, such as 2026-12-24T18:30:00Z or "10m ago"; by default the newest
    #[arg(long, value_parser = parse_time)]
    at: Option<Millis>,
    #[command(flatten)]
    part: ArchivePart,
}

impl StateArgs {
    async fn state(&self, common: &Common) -> Result<Arc<Checkpoint>, ExitError> {
        state_at(common, &self.path, self.wal_dir.path(), self.part, self.at).await
    }

    /// The URL of the archive, if it is one.
    fn archive(&self) -> Option<&str> {
        as_url(&self.path)
    }
}

fn as_url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| StorageUrl::is_url(text))
}

/// The state at a path, or at a time in the archive at a URL.
async fn state_at(
    common: &Common,
    path: &Path,
    logs: Option<&Path>,
    part: ArchivePart,
    at: Option<Millis>,
) -> Result<Arc<Checkpoint>, ExitError> {
    let shown = path.display();
    match (as_url(path), at) {
        (Some(url), at) => archive::state_at(common, url, part, at).await,
        (None, None) if part != ArchivePart::default() => Err(ExitError::arguments(format!(
            "{shown} is not an archive: --cluster and --line need the URL of one"
        ))),
        (None, None) => Source::open_with(common, path, logs)?.state(common).await,
        (None, Some(_)) => Err(ExitError::arguments(format!(
            "{shown} holds one state only: a time needs the URL of an archive"
        ))),
    }
}

impl RevisionArgs {
    fn open(&self, common: &Common) -> Result<Source, ExitError> {
        Source::open_with(common, &self.path, self.wal_dir.path())
    }

    fn open_log(&self, common: &Common) -> Result<Source, ExitError> {
        Source::open_log(common, &self.path, self.wal_dir.path())
    }
}

pub(super) async fn run(common: &Common, inspect: Inspect) -> Result<(), ExitError> {
    let form = || InspectFormat::parse(&common.write_out);
    match inspect {
        Inspect::State(at) => state::run(common, form()?, &at).await,
        Inspect::Verify(at) => verify::run(common, form()?, &at).await,
        Inspect::Log(log) => log::run(common, form()?, &log),
        Inspect::Keys(keys) => keys::run(common, &keys).await,
        Inspect::History(history) => history::run(common, form()?, &history).await,
        Inspect::Diff(diff) => diff::run(common, form()?, &diff).await,
        Inspect::Export(export) => export::run(common, form()?, &export),
    }
}

const ONLY_SIMPLE: &str = "--decode is only for `--write-out=simple`";

/// Output format: readable text, or one JSON object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InspectFormat {
    Simple,
    Json,
}

impl InspectFormat {
    fn parse(text: &str) -> Result<InspectFormat, ExitError> {
        match text {
            "simple" => Ok(InspectFormat::Simple),
            "json" => Ok(InspectFormat::Json),
            "fields" | "table" | "protobuf" => {
                Err(ExitError::feature(format!("{text} not supported as output format")))
            }
            _ => Err(ExitError::feature(formats::NO_FORM)),
        }
    }
}
