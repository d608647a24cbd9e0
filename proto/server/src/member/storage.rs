//! Reads and writes a member's own files while no driver runs.

use super::config::Config;
use keel_core::membership::startup::StartStage;
use keel_core::storage::disk::{Damage, File, Lane};
use keel_core::storage::planner::{FileOptions, Recovered, Recovery, salvage};
use keel_core::storage::wal::LogOwner;
use keel_core::{Index, NodeId, Planner};
use keel_host::Failure;
use keel_host::disk::{DiskFailure, damaged, damaged_at};
use keel_host::storage::Storage;
use std::path::Path;

/// Reads everything that the planner needs, and executes the plans that must precede all others. It keeps
/// the whole log if there is an archive, which may lack any entry.
pub(super) async fn recover_member(
    disk: &mut dyn Storage,
    options: FileOptions,
    config: &Config,
) -> Result<(Planner, Recovered), Failure> {
    let (mut planner, recovered) = read_member(disk, options, config)?;
    write_log(disk, &mut planner).await?;
    Ok((planner, recovered))
}

/// The part of that which writes nothing.
pub(super) fn read_member(
    disk: &mut dyn Storage,
    options: FileOptions,
    config: &Config,
) -> Result<(Planner, Recovered), Failure> {
    let (mut planner, recovered) = read_files(disk, options, &config.data_dir)?;
    if config.archive.is_some() {
        planner.hold_log(Index(0), config.unarchived_bytes_max());
    }
    Ok((planner, recovered))
}

/// What is intact in damaged files.
pub(super) fn salvage_member(disk: &mut dyn Storage) -> Result<Recovered, Failure> {
    let files = disk.list()?.into_iter();
    let readable = files.filter_map(|(file, len)| Some((file, disk.read(file, 0..len).ok()?)));
    Ok(salvage(&readable.collect()).recovered)
}

/// Reads everything that the planner needs. `options` names the owner of new files; a directory with an owner keeps it.
pub fn read_files(
    disk: &mut dyn Storage,
    mut options: FileOptions,
    dir: &Path,
) -> Result<(Planner, Recovered), Failure> {
    disk.check()?;
    let files = disk.list()?;
    if files.iter().any(|(file, _)| matches!(file, File::Segment(_))) {
        (options.cluster, options.node) = (0, NodeId::NONE);
    }
    let mut recovery = Recovery::new(options, files.clone());
    while let Some(wanted) = recovery.wants() {
        let found = files.iter().find(|(file, _)| *file == wanted);
        let (_, len) = *found.expect("recovery only requests listed files");
        let bytes = disk.read(wanted, 0..len).map_err(DiskFailure::into_read_failure)?;
        recovery.feed(wanted, bytes).map_err(|damage| refusal(disk, dir, &damage))?;
    }
    let (mut planner, recovered) =
        recovery.finish().map_err(|damage| refusal(disk, dir, &damage))?;
    planner.set_free_space(disk.free_space().least());
    Ok((planner, recovered))
}

/// The owner of files that cannot be recovered.
pub(super) fn owner_of_log(disk: &mut dyn Storage) -> Option<LogOwner> {
    let segments =
        disk.list().ok()?.into_iter().filter(|(file, _)| matches!(file, File::Segment(_)));
    let contents: Result<Vec<_>, _> = segments.map(|(file, len)| disk.read(file, 0..len)).collect();
    LogOwner::of_segments(contents.ok()?.into_iter())
}

/// Executes the plans of the log's lane, before the driver runs.
pub async fn write_log(disk: &mut dyn Storage, planner: &mut Planner) -> Result<(), Failure> {
    while let Some(plan) = planner.poll(Lane::Log) {
        disk.submit(plan);
        let end = disk.done().await;
        end.result?;
        planner.done(end.plan);
    }
    Ok(())
}

/// The error for a damaged file, which may lie outside the data directory.
fn refusal(disk: &dyn Storage, dir: &Path, damage: &Damage) -> Failure {
    match disk.path_of(damage.file) {
        Some(path) => damaged_at(&path, damage),
        None => damaged(dir, damage),
    }
}

/// Replaces the stage record, durably.
pub(super) fn record(disk: &mut dyn Storage, stage: StartStage) -> Result<(), Failure> {
    if stage == StartStage::Settled && disk.is_unsettled() {
        disk.settled()?;
    }
    let text = stage.encode();
    if text.is_none() && disk.autopilot_note()?.is_none() {
        return Ok(());
    }
    Ok(disk.set_autopilot_note(text.as_deref())?)
}
