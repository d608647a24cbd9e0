//! The import of version 0.2.0, for programs that call it. Servers import as a step of their start.

use crate::disk::MapDisk;
use crate::{DataDir, EtcdDir, LockWait, claim_etcd_files};
use keel_core::Planner;
use keel_core::rollback::EtcdFile::Marker;
use keel_core::storage::planner::FileOptions;
use keel_host::disk::{CommitMethod, Disk};
use keel_host::storage::install;
use keel_host::{Failure, Logger};
use keel_wire::files::import::Imported;
use std::path::Path;
use std::sync::Arc;

/// Imports etcd's files from a data directory, if there are any. The caller holds the directory's
/// lock.
///
/// # Errors
///
/// Names the file that cannot be read or written, or that is damaged.
pub async fn import_etcd_files(
    dir: &Path,
    logs: Option<&Path>,
    wait: LockWait,
    logger: &Logger,
) -> Result<(), Failure> {
    take_over_etcd_files(dir, logs, wait, logger, false).await
}

/// Waits until no etcd uses a data directory, and checks that its files may be taken. With `rollback`, or if that
/// is open already, they stay where they are, and the server imports them. Otherwise they are imported here; if that
/// is interrupted, the server repeats it.
///
/// # Errors
///
/// As [`import_etcd_files`].
pub async fn take_over_etcd_files(
    dir: &Path,
    logs: Option<&Path>,
    wait: LockWait,
    logger: &Logger,
    rollback: bool,
) -> Result<(), Failure> {
    claim_etcd_files(dir, logs, wait, logger)?;
    let etcds = EtcdDir::of(dir, logs);
    if rollback || etcds.path_of(Marker).exists() || !etcds.is_there() {
        return Ok(());
    }
    let mut disk = MapDisk::open(DataDir::borrowed(dir, logs), CommitMethod::Pwrite)?;
    let mut spill = disk.spill().map_err(crate::data_dir::volume::cannot("write to", dir))?;
    let Imported { cluster, node, state, write } = etcds.read(&mut *spill).await?;
    let files = disk.etcd_files().expect("a real disk has a place for them");
    files.create(Marker, 0).and_then(|()| files.publish(Marker))?;
    let planner = Planner::create(FileOptions { cluster, node, ..FileOptions::default() });
    install(&mut disk, planner, write, state.map(|state| Arc::new(state.checkpoint()))).await?;
    files.back_up().and_then(|_| files.bar())?;
    // The marker is the last one.
    Ok(files.list()?.into_iter().try_for_each(|file| files.remove(file))?)
}
