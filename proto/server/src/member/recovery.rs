//! Recovers a node's state from the files of a data directory.

use super::archive::log_bytes_max;
use super::config::{Config, InitialMembership};
use super::failure::{Failure, REPAIR_ADVICE};
use keel_core::disk::{Damage, File, Lane};
use keel_core::entry::HardState;
use keel_core::mvcc::ReadAhead;
use keel_core::node::Restored;
use keel_core::planner::{FileOptions, Recovered, Recovery, salvage};
use keel_core::{Boot, Index, NodeId, Planner};
use keel_host::disk::{AnyDisk, Disk, DiskFailure, damaged, damaged_at};
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::decode_entry;
use std::io;
use std::path::Path;

/// Reads everything that the planner needs, and executes the plans that must precede all others.
/// `options` names the owner of new files; a directory with an owner keeps it.
pub async fn recover<D: Disk>(
    disk: &mut D,
    options: FileOptions,
    dir: &Path,
) -> Result<(Planner, Recovered), Failure> {
    let (mut planner, recovered) = read_files(disk, options, dir)?;
    write_log(disk, &mut planner).await?;
    Ok((planner, recovered))
}

/// The same for a member, whose archive may lack any entry of the log.
pub(super) async fn recover_member(
    disk: &mut dyn AnyDisk,
    options: FileOptions,
    config: &Config,
) -> Result<(Planner, Recovered), Failure> {
    let (mut planner, recovered) = read_member(disk, options, config)?;
    write_log(disk, &mut planner).await?;
    Ok((planner, recovered))
}

/// The part of that which writes nothing.
pub(super) fn read_member(
    disk: &mut dyn AnyDisk,
    options: FileOptions,
    config: &Config,
) -> Result<(Planner, Recovered), Failure> {
    let (mut planner, recovered) = read_files(disk, options, &config.data_dir)?;
    if config.archive.is_some() {
        planner.hold_log(Index(0), log_bytes_max(config));
    }
    Ok((planner, recovered))
}

/// What is intact in damaged files.
pub(super) fn salvage_member(disk: &mut dyn AnyDisk) -> Result<Recovered, Failure> {
    let files = disk.list()?.into_iter();
    let readable = files.filter_map(|(file, len)| Some((file, disk.read(file, 0..len).ok()?)));
    Ok(salvage(&readable.collect()).recovered)
}

fn read_files(
    disk: &mut dyn AnyDisk,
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
        let bytes = disk.read(wanted, 0..len).map_err(unread)?;
        recovery.feed(wanted, bytes).map_err(|damage| refusal(disk, dir, &damage))?;
    }
    let (mut planner, recovered) =
        recovery.finish().map_err(|damage| refusal(disk, dir, &damage))?;
    planner.set_free_space(disk.free_bytes());
    Ok((planner, recovered))
}

/// Executes the plans of the log's lane, before the driver runs.
pub(super) async fn write_log(
    disk: &mut dyn AnyDisk,
    planner: &mut Planner,
) -> Result<(), Failure> {
    while let Some(plan) = planner.poll(Lane::Log) {
        disk.submit(plan);
        let end = disk.done_boxed().await;
        end.result?;
        planner.done(end.plan);
    }
    Ok(())
}

/// The error for a damaged file, which may lie outside the data directory.
fn refusal(disk: &dyn AnyDisk, dir: &Path, damage: &Damage) -> Failure {
    match disk.path_of(damage.file) {
        Some(path) => damaged_at(&path, damage),
        None => damaged(dir, damage),
    }
}

/// The error for a file that could not be read.
fn unread(failure: DiskFailure) -> Failure {
    match failure.source.kind() {
        io::ErrorKind::InvalidData => Failure::damage(failure.to_string()),
        _ => failure.into(),
    }
}

/// What a node starts from: the recovered state, or the first entries of a new cluster. `restored` is
/// its checkpoint, if that was read already.
pub(super) fn boot(
    recovered: Recovered,
    restored: Option<Restored>,
    config: &Config,
    read_ahead: Option<ReadAhead>,
) -> Result<Boot, Failure> {
    // There may have been a crash between the creation of the first file and its first entries.
    let blank = recovered.checkpoint.is_none() && recovered.entries.is_empty();
    if blank && recovered.hard == HardState::default() {
        let me = recovered.owner.map_or(config.node.id, |(_, me)| me);
        return Ok(match config.initial {
            InitialMembership::New if !config.cluster.members.contains_key(&me) => {
                return Err(Failure::new(format!(
                    "couldn't find local name {:?} in the initial cluster configuration: {} holds \
                     a member that never started, so --initial-cluster must name it",
                    config.node.name,
                    config.data_dir.display()
                )));
            }
            InitialMembership::New => bootstrap(&config.cluster),
            InitialMembership::Existing | InitialMembership::Alone => Boot::default(),
        });
    }
    let at = config.data_dir.display();
    let entries = recovered.entries.iter().cloned().map(|raw| {
        let (index, term) = (raw.index.0, raw.term.0);
        decode_entry(raw).map_err(|why| {
            Failure::damage(format!(
                "{at}: entry {index} of term {term} in the log is not etcd's: {why}; {REPAIR_ADVICE}"
            ))
        })
    });
    let entries = entries.collect::<Result<_, _>>()?;
    if restored.is_some() {
        return Ok(Boot { hard: recovered.hard, checkpoint: restored, entries, unwritten: None });
    }
    Boot::recovered_with(recovered, entries, read_ahead).map_err(|why| {
        Failure::damage(format!("{at}: the state is damaged: {why}; {REPAIR_ADVICE}"))
    })
}

/// The error for intact files that lack entries which this member has acknowledged: the disk lied
/// about a sync, or an old copy is in their place.
pub(super) fn log_lost(leader: NodeId, committed: Index, last: Index) -> Failure {
    Failure::new(format!(
        "this member has acknowledged entry {}, as the leader {leader} knows, but its log ends at \
         {}: was an old copy of the data directory put in its place? Move the data directory away, \
         and start the member with --self-repair to fetch its state from the other members",
        committed.0, last.0
    ))
}
