//! What a first start leaves if it fails. etcd leaves a database without data, and no log. Start scripts have learnt
//! to expect that, and the next start of either server takes such a directory for a new one.

use super::change::{DirChange, make_all};
use super::volume::has_no_files;
use super::{Layout, MEMBER_DIR};
use crate::EtcdDir;
use crate::offline::map;
use keel_host::disk::DiskFailure;
use keel_wire::files::bbolt::Db;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Leaves an empty database when it is dropped, if the server has prepared the directory and stored nothing.
#[derive(Debug)]
pub(super) struct FailedStartTrace {
    pub(super) dir: PathBuf,
    pub(super) logs: Option<PathBuf>,
}

impl Drop for FailedStartTrace {
    fn drop(&mut self) {
        let layout = Layout { dir: &self.dir, logs: self.logs.as_deref() };
        let member = self.dir.join(MEMBER_DIR);
        if layout.state_home().is_dir() && has_no_files(&member) && layout.check().is_ok() {
            let snap = member.join("snap");
            let database = DirChange::Write(snap.join("db"), Vec::new());
            // No server needs it.
            let _ = make_all(&[DirChange::CreateDir(snap), database]);
        }
    }
}

/// Removes the database that a failed first start of either server has left. No etcd may be running.
pub(crate) fn remove_blank_database(dir: &Path, logs: Option<&Path>) -> Result<(), DiskFailure> {
    let etcds = EtcdDir::of(dir, logs);
    let has_log = [logs, None].iter().any(|logs| !EtcdDir::of(dir, *logs).log_files().is_empty());
    let was_used = has_log || etcds.is_in_rollback_mode() || Layout { dir, logs }.is_marked();
    let path = etcds.database_path();
    if was_used || !map(&path, Duration::from_secs(1)).is_ok_and(|bytes| is_blank(&bytes)) {
        return Ok(());
    }
    DirChange::Remove(path).make()
}

fn is_blank(database: &[u8]) -> bool {
    let Ok(db) = Db::open(database) else { return database.is_empty() };
    let mut buckets = db.root().items().map(|item| db.open_bucket(&item?));
    buckets.all(|bucket| bucket.is_ok_and(|it| it.items().next().is_none()))
}
