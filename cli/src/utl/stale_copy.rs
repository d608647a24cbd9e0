//! Tells the user when etcd's database of a member in rollback mode lacks writes that the member's log has.

use super::source::data_dir_of;
use keel_host::Logger;
use keel_storage::EtcdDir;
use keel_tools::exit::ExitError;
use keel_wire::files::bbolt::Backend;
use std::path::Path;

/// What the log beside a database has after it.
pub(super) struct Staleness {
    entries: u64,
    /// Whether one of them is known to be committed.
    is_certain: bool,
    advice: String,
}

impl Staleness {
    /// `None` unless the file lies in the directory of such a member, and so does the log.
    pub(super) fn of(path: &Path, database: &[u8]) -> Option<Staleness> {
        let path = std::path::absolute(path).ok()?;
        let dir = data_dir_of(&path)?;
        let etcds =
            Some(EtcdDir::of(dir, None)).filter(EtcdDir::is_in_rollback_mode)?.copy().ok()?;
        etcds.last_log_file()?;
        let index = Backend::open(database).ok()?.index().ok()?;
        let entries = etcds.log.last().0.0.saturating_sub(index.0);
        let advice = format!(
            "{} is stale: it lacks the last {entries} entries of the log; use the snapshot that `etcdutl \
             snapshot salvage {} FILE` makes",
            path.display(),
            dir.display()
        );
        Some(Staleness { entries, is_certain: etcds.log.hard().commit > index, advice })
    }

    pub(super) fn warn(&self, logger: &Logger) {
        if self.entries > 0 {
            logger.warn("the database is not current", &[("error", self.advice.as_str().into())]);
        }
    }
}

/// Refuses to restore a database file without a hash that lacks committed entries, and warns if it may.
pub(super) fn check_restore(
    logger: &Logger,
    path: &Path,
    database: &[u8],
) -> Result<(), ExitError> {
    match Staleness::of(path, database) {
        Some(Staleness { is_certain: true, advice, .. }) => return Err(ExitError::new(advice)),
        Some(staleness) => staleness.warn(logger),
        // Even a file that etcd has written may be a member's, which keeps it until the first renewal.
        None => logger.warn(
            "the database may be stale: a copy of member/snap/db can lack the last writes unless its \
             server had stopped cleanly; `etcdutl snapshot salvage` reads the whole data directory",
            &[("path", path.display().to_string().into())],
        ),
    }
    Ok(())
}
