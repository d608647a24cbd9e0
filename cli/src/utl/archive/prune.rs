//! `archive prune`: deletes what is too old, in all lines. A server does that only for the line that it
//! writes, and for the lines that this one follows.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use clap::Args;
use jiff::Timestamp;
use keel_core::archive::{ArchiveSweep, ArchiveTask, CheckpointObject, TaskResult, Timeline};
use keel_host::Logger;
use keel_host::settings::duration;
use keel_tools::archive::timelines::TimelineChoice;
use keel_tools::decryption::is_key_error;
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_tools::{command_line, progress};
use serde_json::json;
use std::time::Duration;

/// Arguments of `archive prune`.
#[derive(Debug, Args)]
pub(in super::super) struct Prune {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Window for point-in-time restores, such as 720h or 30d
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
    let catalog = common.catalog(&args.archive, None).await?;
    let newest = newest_restorable(&catalog, &common.logger).await?;
    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    let retention = u64::try_from(args.retention.0.as_millis()).unwrap_or(u64::MAX);
    let mut sweep = ArchiveSweep::new(catalog.cluster, newest, now.saturating_sub(retention));
    while let Some(task) = sweep.task() {
        if let Some((line, folder)) = sweep.candidate()
            && !is_usable(&catalog, &common.logger, &catalog.folder(line, &folder)).await?
        {
            sweep.done(TaskResult::Objects(Vec::new()));
            continue;
        }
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

/// The line with a whole checkpoint that was written last. A newer one may never get one. Other lines may go
/// only if this one can be restored.
async fn newest_restorable(catalog: &Catalog, logger: &Logger) -> Result<Timeline, ExitError> {
    for line in TimelineChoice::of(catalog, None).await?.newest_first() {
        let mut was_whole = false;
        for folder in catalog.checkpoints(line).await? {
            if is_usable(catalog, logger, &catalog.folder(line, &folder)).await? {
                return Ok(line);
            }
            was_whole |= catalog.contents(line, &folder).await?.whole;
        }
        if was_whole {
            return Err(ExitError::new(format!(
                "no checkpoint of the newest timeline {line} can be used, so nothing is deleted: \
                 see `etcdutl archive verify`"
            )));
        }
    }
    Err(ExitError::new("the archive has no timeline with a complete checkpoint"))
}

/// Whether the checkpoint in a folder can take the place of older ones. Without the secret key, names and
/// sizes have to do.
async fn is_usable(catalog: &Catalog, logger: &Logger, folder: &str) -> Result<bool, ExitError> {
    let objects = catalog.store.objects(folder, "", "").await?;
    if !objects.iter().any(|(name, _)| *name == CheckpointObject::Manifest.to_string()) {
        return Ok(false);
    }
    let error = match read_checkpoint(catalog, folder).await {
        Ok(()) => return Ok(true),
        Err(error) if !is_key_error(&error) => error.to_string(),
        Err(_) if CheckpointObject::look_whole(&objects) => return Ok(true),
        Err(_) => format!("{folder} has lost an object, or a part of one"),
    };
    let fields = [("error", error.into())];
    logger.warn("a checkpoint of the archive cannot be used; older ones stay", &fields);
    Ok(false)
}

async fn read_checkpoint(catalog: &Catalog, folder: &str) -> Result<(), ExitError> {
    let manifest = catalog.manifest(folder).await?;
    let bar = progress::bytes(manifest.bytes());
    for number in 0..manifest.pieces.len() {
        let (_, piece) = catalog.piece(folder, &manifest, number).await?;
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    Ok(())
}
