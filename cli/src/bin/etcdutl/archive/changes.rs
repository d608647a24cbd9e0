//! All changes of a key that an archive holds, with their times and users: also those that the cluster has
//! compacted.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use super::moment::{Millis, Moment, shown};
use super::recover::{Recovery, Start};
use keel_core::mvcc::{Stored, record};
use keel_tools::exit::ExitError;

/// A change of a key.
pub(crate) struct KeyChange {
    pub(crate) stored: Stored,
    /// When it was written; `None` for one that is older than the first checkpoint that was read.
    pub(crate) time: Option<String>,
    /// Who made it, if authentication was enabled.
    pub(crate) user: Option<String>,
}

/// Calls `each` for the changes of a key up to `at`, oldest first. Those before `since` may be left out.
pub(crate) async fn changes_of_key(
    common: &Common,
    url: &str,
    key: &[u8],
    (since, at): (Option<Millis>, Option<Millis>),
    mut each: impl FnMut(KeyChange) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    let catalog = Catalog::open(&ArchiveArgs::at(url)).await?;
    let mut recovery = Recovery::new(&catalog, &common.logger, &std::env::temp_dir())?;
    let start = Start::Since(since.map_or(0, |since| since.0));
    let mut reader = recovery.open(Moment::at(at), start).await?;
    let older = reader.position.replay.view().kv.records();
    for stored in older.filter(|it| !it.record.is_empty() && record::key_of(&it.record) == key) {
        each(KeyChange { stored, time: None, user: None })?;
    }
    while let Some(entry) = reader.next().await? {
        for event in entry.events.iter().filter(|event| event.key == key) {
            let (revision, tombstone) = (event.revision, event.tombstone);
            let stored = Stored { revision, tombstone, record: event.record.clone() };
            each(KeyChange { stored, time: Some(shown(entry.time)), user: entry.user.clone() })?;
        }
    }
    Ok(())
}
