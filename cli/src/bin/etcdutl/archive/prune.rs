//! `archive prune`: deletes what is too old, in all lines. A server does that only for the line that it
//! writes, and for the lines that this one follows.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use clap::Args;
use jiff::Timestamp;
use keel_core::archive::{ArchiveLine, ArchiveSweep, ArchiveTask, TaskResult};
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_tools::{command_line, duration};
use serde_json::json;
use std::time::Duration;

/// Arguments of `archive prune`.
#[derive(Debug, Args)]
pub(in super::super) struct Prune {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// How far back moments must remain restorable, such as 720h or 30d
    #[arg(long, value_parser = retention)]
    retention: Retention,
    /// Accept a retention of zero, which leaves only the newest checkpoint and the log after it
    #[arg(long)]
    force: bool,
    /// Only list what would be deleted
    #[arg(long)]
    dry_run: bool,
}

/// A duration that may have days, unlike those of other flags.
#[derive(Clone, Copy, Debug)]
struct Retention(Duration);

fn retention(text: &str) -> Result<Retention, String> {
    duration::parse_with_days(text).map_or_else(|| command_line::duration(text), Ok).map(Retention)
}

pub(super) async fn run(common: &Common, args: &Prune) -> Result<(), ExitError> {
    if args.retention.0.as_secs() == 0 && !args.force && !args.dry_run {
        return Err(ExitError::arguments(
            "this retention deletes all but the newest checkpoint and the log after it: see what \
             goes with --dry-run, and add --force",
        ));
    }
    let json = match common.write_out.as_str() {
        "simple" => false,
        "json" => true,
        other => return Err(ExitError::feature(format!("{other} not supported as output format"))),
    };
    let catalog = Catalog::open(&args.archive).await?;
    let Some(newest) = newest_restorable(&catalog).await? else {
        return Err(ExitError::new("the archive has no line with a whole checkpoint"));
    };
    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    let retention = u64::try_from(args.retention.0.as_millis()).unwrap_or(u64::MAX);
    let mut sweep = ArchiveSweep::new(catalog.cluster, newest, now.saturating_sub(retention));
    while let Some(task) = sweep.task() {
        let result = match task {
            ArchiveTask::Folders { folder } => {
                TaskResult::Names(catalog.store.folders(&folder).await?)
            }
            ArchiveTask::Objects { folder, after, before } => {
                TaskResult::Objects(catalog.store.objects(&folder, &after, &before).await?)
            }
            ArchiveTask::Delete { names } => {
                if args.dry_run && !json {
                    names.iter().try_for_each(|name| say(format_args!("would delete {name}")))?;
                }
                if !args.dry_run {
                    catalog.store.delete(names).await?;
                }
                TaskResult::Done
            }
            other => unreachable!("a sweep only lists and deletes, not {other:?}"),
        };
        sweep.done(result);
    }
    let deleted = sweep.deleted();
    match (json, args.dry_run) {
        (true, dry_run) => say(json!({ "deleted": deleted, "dryRun": dry_run })),
        (false, true) => say(format_args!("objects to delete: {deleted}")),
        (false, false) => say(format_args!("deleted objects: {deleted}")),
    }
}

/// The newest line with a whole checkpoint. A newer one may never get one.
async fn newest_restorable(catalog: &Catalog) -> Result<Option<ArchiveLine>, ExitError> {
    for line in catalog.lines().await?.into_iter().rev() {
        for folder in catalog.checkpoints(line).await? {
            if catalog.contents(line, &folder).await?.whole {
                return Ok(Some(line));
            }
        }
    }
    Ok(None)
}
