//! What the import of etcd's directory needs of the file system. The import itself is a step of a server's start.

use crate::data_dir::change::{DirChange, make_all};
use crate::data_dir::failed_start::remove_blank_database;
use crate::data_dir::volume::{copies_home, finish_move};
use crate::data_dir::{
    Layout, LockWait, MEMBER_DIR, lock_for_server, log_waiting_once, segments_in, stand_ins,
    sync_dir,
};
use crate::etcd_dir::{EtcdDir, import_failure, list_dir};
use crate::upgrade::staged_import;
use keel_core::rollback::EtcdFile;
use keel_host::disk::DiskFailure;
use keel_host::{Failure, Logger};
use keel_wire::files::names::file_name;
use rustix::fs::flock;
use std::fs;
use std::path::{Path, PathBuf};

/// Waits until no etcd uses a locked data directory, and checks that its files may be taken.
pub fn claim_etcd_files(
    dir: &Path,
    logs: Option<&Path>,
    wait: LockWait,
    logger: &Logger,
) -> Result<(), Failure> {
    finish_move(&dir.join(MEMBER_DIR))?;
    Layout { dir, logs }.check_readable()?;
    let etcds = EtcdDir::of(dir, logs);
    if etcds.log_files().is_empty() {
        stand_ins::repair_database(dir, logs)?;
    }
    let is_unclaimed = || etcds.is_there() && !etcds.path_of(EtcdFile::Marker).exists();
    staged_import::end(dir, logs.filter(|_| is_unclaimed()))?;
    wait_for_etcd(&etcds, dir, wait, logger)?;
    remove_blank_database(dir, logs)?;
    if !is_unclaimed() {
        return Ok(());
    }
    // What lies in the log's directory is judged when that is locked.
    let logs = logs.filter(|_| Layout { dir, logs }.misplaced_restored_log().is_none());
    let segments =
        segments_in(logs.unwrap_or(&dir.join("member/log")))?.into_iter().map(|(_, path)| path);
    if let Some(ours) = list_dir(&dir.join("member/state"))?.into_iter().chain(segments).next() {
        return Err(Failure::new(format!(
            "{} holds etcd data and {} holds keel data, and rollback mode is off: either may be newer; \
             move one of them away",
            dir.display(),
            ours.display()
        )));
    }
    // A start would take a log without its database for an empty directory.
    let database = etcds.database_path();
    database.metadata().map(drop).map_err(|error| import_failure("open", &database, &error))
}

/// Waits until the etcd that uses these files has exited: it may be stopping.
fn wait_for_etcd(
    etcds: &EtcdDir,
    dir: &Path,
    wait: LockWait,
    logger: &Logger,
) -> Result<(), Failure> {
    let path = etcds.database_path();
    // NFS grants an exclusive lock only to a writer. An error is reported later, when the file is read.
    let Ok(database) = fs::File::options().write(true).open(&path) else { return Ok(()) };
    let taken =
        lock_for_server(|how| flock(&database, how), wait, &mut log_waiting_once(dir, logger));
    taken.map_err(|error| import_failure("lock", &path, &error.into()))
}

/// Links etcd's files into a new directory `member.etcd-N`, and returns its path. A separate log gets a directory
/// of that name on its own file system.
pub(crate) fn back_up(
    dir: &Path,
    logs: Option<&Path>,
    files: &[EtcdFile],
) -> Result<PathBuf, DiskFailure> {
    let (etcds, home) = (EtcdDir::of(dir, logs), copies_home(dir));
    let apart = logs.filter(|logs| !logs.starts_with(dir.join(MEMBER_DIR)));
    let is_free =
        |name: &String| apart.into_iter().chain([&*home]).all(|it| !it.join(name).exists());
    let name = (1..=u32::MAX).map(|nth| format!("member.etcd-{nth}")).find(is_free);
    let name = name.expect("there is always a free number");
    let backup = home.join(&name);
    let (snap, wal) = (backup.join("snap"), apart.map_or(backup.join("wal"), |it| it.join(name)));
    make_all(&[&backup, &snap, &wal].map(|dir| DirChange::CreateDir(dir.clone())))?;
    for &file in files.iter().filter(|file| **file != EtcdFile::Marker) {
        let into = if matches!(file, EtcdFile::Log { .. }) { &wal } else { &snap };
        let (from, to) = (etcds.path_of(file), into.join(file_name(file)));
        // Some file systems have no links.
        fs::hard_link(&from, &to).or_else(|_| DirChange::Copy { from, to }.make())?;
    }
    sync_dir(&snap).and(sync_dir(&wal)).map(|()| backup)
}
