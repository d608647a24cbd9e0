//! Imports a data directory that etcd wrote, for a member without the way back to etcd. etcd's files are kept
//! under another name.
//!
//! ```text
//!   member/wal, member/snap ─► import.tmp/member ─► `done` ─► member is renamed to member.etcd-1
//!                                                              import.tmp/member becomes member
//! ```
//!
//! Until the first rename etcd's files are unchanged, and a start after a crash repeats the import.
//! After it only the second rename is missing. etcd's files do not keep their name: an etcd that
//! was started on them later would lack all later writes.

use crate::data_dir::{Layout, LockWait, lock_for_server, log_waiting_once};
use crate::etcd_dir::{EtcdDir, import_failure, list_dir};
use crate::new_data_dir::NewDataDir;
use crate::portable::sync_dir;
use keel_core::disk::File;
use keel_core::planner::FileOptions;
use keel_core::way_back::EtcdFile;
use keel_host::{Failure, Logger};
use keel_wire::files::import::Imported;
use rustix::fs::flock;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory in which the new data directory is built.
const IMPORT_DIR: &str = "import.tmp";
/// A marker file in it, which exists once the import is complete.
const DONE_MARKER: &str = "done";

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

/// Waits until no etcd uses a data directory, and checks that its files may be taken. With `way_back`, or if that
/// is open already, they stay where they are, and the server imports them. Otherwise they are imported here.
///
/// # Errors
///
/// As [`import_etcd_files`].
pub async fn take_over_etcd_files(
    dir: &Path,
    logs: Option<&Path>,
    wait: LockWait,
    logger: &Logger,
    way_back: bool,
) -> Result<(), Failure> {
    let (member, making) = (dir.join("member"), dir.join(IMPORT_DIR));
    if making.join(DONE_MARKER).exists() && !member.exists() {
        return move_into_place(dir);
    }
    let unfinished = making.exists();
    let etcds = EtcdDir::of(dir, logs);
    if etcds.path_of(EtcdFile::Marker).exists() {
        remove(&making)?;
        return wait_for_etcd(&etcds, dir, wait, logger);
    }
    if !etcds.is_there() {
        return remove(&making);
    }
    if let Some(logs) = logs.filter(|_| unfinished) {
        // An interrupted import may have written segments there.
        for segment in segments(logs)? {
            fs::remove_file(&segment)
                .map_err(|error| import_failure("remove", &segment, &error))?;
        }
    }
    remove(&making)?;
    wait_for_etcd(&etcds, dir, wait, logger)?;
    let mut ours = list_dir(&dir.join("member/state"))?;
    ours.extend(segments(logs.unwrap_or(&dir.join("member/log")))?);
    if let Some(one) = ours.first() {
        return Err(Failure::new(format!(
            "{} holds files of etcd's, and {} is keel's: either may be newer; move one of both \
             away",
            dir.display(),
            one.display()
        )));
    }
    if way_back && etcds.database_path().is_file() {
        return Ok(());
    }
    let shown = dir.display().to_string();
    logger.info("importing etcd's data directory", &[("data-dir", shown.into())]);
    // A log inside `member` has to arrive with the new one, not leave with etcd's.
    let moving = Layout { dir, logs }.log_dir_in_member().map(|it| making.join("member").join(it));
    let made = NewDataDir::begin(&making, moving.as_deref().or(logs))?;
    let mut spill = made.spill().map_err(|error| import_failure("write to", &making, &error))?;
    let read = etcds.read(&mut *spill).await;
    if read.is_err() {
        // Nothing was imported: the directory stays as it was.
        remove(&making)?;
    }
    let Imported { cluster, node, state, write } = read?;
    let (index, revision) =
        state.as_ref().map_or((0, 1), |state| (state.index.0, state.store.revision()));
    let entries = write.entries.len();
    let options = FileOptions { cluster, node, ..FileOptions::default() };
    let checkpoint = state.map(|state| Arc::new(state.checkpoint()));
    made.finish(options, write, checkpoint)?;
    let done = making.join(DONE_MARKER);
    let marked = fs::File::create(&done).and_then(|file| file.sync_all());
    marked
        .and_then(|()| sync_dir(&making))
        .map_err(|error| import_failure("write", &done, &error))?;
    let kept = unused_backup_path(dir);
    fs::rename(&member, &kept)
        .and_then(|()| sync_dir(dir))
        .map_err(|error| import_failure("rename", &member, &error))?;
    move_into_place(dir)?;
    let fields = [
        ("index", index.into()),
        ("revision", revision.into()),
        ("entries", entries.into()),
        ("etcd-files", kept.display().to_string().into()),
    ];
    logger.info("imported etcd's data directory", &fields);
    Ok(())
}

/// Waits until the etcd that uses these files has exited: it may be stopping.
fn wait_for_etcd(
    etcds: &EtcdDir,
    dir: &Path,
    wait: LockWait,
    logger: &Logger,
) -> Result<(), Failure> {
    let path = etcds.database_path();
    // An error is reported later, when the file is read.
    let Ok(database) = fs::File::open(&path) else { return Ok(()) };
    let taken =
        lock_for_server(|how| flock(&database, how), wait, &mut log_waiting_once(dir, logger));
    taken.map_err(|error| import_failure("lock", &path, &error.into()))
}

/// The second rename, and the cleanup.
fn move_into_place(dir: &Path) -> Result<(), Failure> {
    let (member, making) = (dir.join("member"), dir.join(IMPORT_DIR));
    fs::rename(making.join("member"), &member)
        .and_then(|()| sync_dir(dir))
        .map_err(|error| import_failure("rename", &making, &error))?;
    remove(&making)
}

/// The first unused name for etcd's files.
fn unused_backup_path(dir: &Path) -> PathBuf {
    let named = (1..).map(|number: u32| dir.join(format!("member.etcd-{number}")));
    named.into_iter().find(|path| !path.exists()).expect("there is always a free number")
}

fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(import_failure("remove", path, &error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The segments of keel's log in a directory, including unfinished ones.
fn segments(logs: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut found = list_dir(logs)?;
    found.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let name = format!("member/log/{name}");
        File::parse(&name).is_some() || File::is_temporary(&name)
    });
    Ok(found)
}
