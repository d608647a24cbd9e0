//! Texts that lie where etcd has its database and its log.
//!
//! Scripts take a member without `member/snap/db` or `member/wal` for empty, and wipe it. But on an empty
//! database or log an etcd would found a new store. So the database is a text, which bbolt refuses to
//! open, and the log is a text whose name ends like that of a segment but has no numbers: etcd then knows
//! that there is a log, and finds nothing to read or repair. Either one alone stops it.
//!
//! While the way back to etcd is open, the real files are there instead.

use super::change::{DirChange, make_all};
use super::volume::exists;
use super::{Layout, MEMBER_DIR};
use crate::upgrade::format_1;
use keel_host::disk::DiskFailure;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

/// The name of the stand-in for a segment of etcd's log.
pub const WAL_STAND_IN: &str = "keel.wal";

/// Every stand-in begins with this line.
const FIRST_LINE: &str =
    "This file only stands in for one of etcd's. It holds no data, and is no backup.\n";

const EXPLANATION: &str = "
This member's data was written by keel, which serves etcd's API. It is whole, but etcd cannot read it.

To go back to etcd or to an older keel, stop the server and run this keel's etcdutl, where DATA_DIR is
the directory above `member` and 3.5 or 3.6 may stand for 3.7:

    etcdutl migrate --data-dir DATA_DIR --target-version 3.7 --output-dir NEW_DIR

Then start the other server with --data-dir NEW_DIR. Or start this keel once with --way-back=3.7: from
then on etcd can start on this directory.

If rollback was suspended for lack of disk space, free some: the server then writes etcd's files again.

To make a backup while the server runs, and while it does not:

    etcdctl snapshot save FILE
    etcdutl snapshot salvage DATA_DIR FILE
";

/// Whether this file is a stand-in, or a copy of one.
#[must_use]
pub fn is_stand_in_file(path: &Path) -> bool {
    // What is read from a pipe is gone.
    if !path.is_file() {
        return false;
    }
    let mut front = [0; FIRST_LINE.len()];
    fs::File::open(path).is_ok_and(|mut file| file.read_exact(&mut front).is_ok())
        && front == FIRST_LINE.as_bytes()
}

/// Whether a data directory has one.
pub(super) fn any_in(dir: &Path) -> bool {
    let member = dir.join(MEMBER_DIR);
    member.join("wal").join(WAL_STAND_IN).exists() || has_database(dir)
}

/// Whether it has the database's.
pub(super) fn has_database(dir: &Path) -> bool {
    is_stand_in_file(&dir.join(MEMBER_DIR).join("snap/db"))
}

/// The changes that add those which a data directory and a separate directory of its log lack. The log's comes first:
/// in data format 1 `member/snap` is a file that stops etcd, and that has to go.
pub(super) fn missing_in(dir: &Path, logs: Option<&Path>) -> Vec<DirChange> {
    let member = dir.join(MEMBER_DIR);
    let (wal, snap) = (member.join("wal"), member.join("snap"));
    let mut changes = missing(logs.unwrap_or(&wal), WAL_STAND_IN);
    changes.extend(format_1::guard_in(dir).map(DirChange::Remove));
    changes.extend(missing(&snap, "db"));
    changes
}

/// Takes etcd's database away, if that is there, also on a full disk.
pub(super) fn replace_database(dir: &Path) -> Result<(), DiskFailure> {
    let database = dir.join(MEMBER_DIR).join("snap/db");
    let Ok(about) = database.metadata() else { return Ok(()) };
    // A longer one is an interrupted `overwrite`.
    if is_stand_in_file(&database) && about.len() <= text().len() as u64 {
        return Ok(());
    }
    match make_all(&DirChange::replace(database.clone(), text())) {
        Err(failure) if failure.is_out_of_space() && !has_other_names(&about) => {
            let path = database.display().to_string();
            overwrite(&database).map_err(|source| DiskFailure { action: "write", path, source })
        }
        replaced => replaced,
    }
}

/// Rewrites the database's stand-in if it is damaged: it would pass for etcd's data. Beside the log's stand-in, a
/// file that is too short for bbolt's two meta pages is nothing else.
pub(crate) fn repair_database(dir: &Path, logs: Option<&Path>) -> Result<(), DiskFailure> {
    const META_PAGES: u64 = 2 * 4096;
    let member = dir.join(MEMBER_DIR);
    let is_short =
        member.join("snap/db").metadata().is_ok_and(|it| it.is_file() && it.len() < META_PAGES);
    let has_logs = logs.unwrap_or(&member.join("wal")).join(WAL_STAND_IN).exists();
    if is_short && !has_database(dir) && has_logs && (Layout { dir, logs }).is_marked() {
        replace_database(dir)?;
    }
    Ok(())
}

/// Turns a database into its stand-in within its own blocks. In between, keel already takes it for the stand-in
/// while etcd would use its second meta page, and either finds all data.
fn overwrite(database: &Path) -> io::Result<()> {
    let (mut file, text) = (fs::File::options().write(true).open(database)?, text());
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

/// A hard link may be a backup.
#[cfg(unix)]
fn has_other_names(about: &fs::Metadata) -> bool {
    std::os::unix::fs::MetadataExt::nlink(about) > 1
}

#[cfg(not(unix))]
fn has_other_names(_: &fs::Metadata) -> bool {
    true
}

fn missing(home: &Path, name: &str) -> Vec<DirChange> {
    let mut changes = Vec::new();
    if !home.is_dir() {
        changes.push(DirChange::CreateDir(home.to_path_buf()));
    }
    // A stand-in must never replace a file that merely cannot be looked at.
    if matches!(exists(&home.join(name)), Ok(false)) {
        changes.extend(DirChange::replace(home.join(name), text()));
    }
    changes
}

fn text() -> String {
    [FIRST_LINE, EXPLANATION].concat()
}
