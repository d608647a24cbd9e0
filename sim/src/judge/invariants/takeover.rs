//! Whenever a member's process has ended with the way back open, etcd can start on its files: by the rules of etcd's
//! own start. That they hold every acknowledged write is left to the other invariants, since the member itself goes
//! on from them.

use super::Violation;
use bytes::Bytes;
use keel_core::rollback::{EtcdFile, issues_token};
use keel_core::{Index, RawEntry};
use keel_wire::files::bbolt::Backend;
use keel_wire::files::names::file_name;
use keel_wire::files::wal::{Wal, WalRecord, parse_name};
use keel_wire::messages::convert::decode_entry;
use std::collections::BTreeMap;
use std::error::Error;

/// Checks a member's files.
///
/// # Errors
///
/// If etcd would refuse them.
pub fn check(name: &str, files: &BTreeMap<EtcdFile, Bytes>) -> Result<(), Violation> {
    start(files)
        .map_err(|why| Violation::new("way-back", format!("etcd does not start on {name}: {why}")))
}

/// Checks that etcd's replay would issue no token, which may have expired by then.
pub(crate) fn check_tokens(name: &str, files: &BTreeMap<EtcdFile, Bytes>) -> Result<(), Violation> {
    let wal = Wal::read(files.iter().map(|(file, bytes)| (file_name(*file), bytes.clone())));
    let mut records = wal.iter().flat_map(|wal| &wal.records);
    let login = records.find_map(|(.., record)| match record {
        WalRecord::Entry(entry) => decode_entry(entry.clone()).ok().filter(issues_token),
        _ => None,
    });
    let Some(login) = login else { return Ok(()) };
    let what = format!("etcd would issue the token of entry {} again on {name}", login.index.0);
    Err(Violation::new("way-back", what))
}

/// Checks that a member in rollback mode has stopped with every applied entry in etcd's database.
pub(crate) fn check_current(
    name: &str,
    files: &BTreeMap<EtcdFile, Bytes>,
    applied: Index,
) -> Result<(), Violation> {
    let database = files.get(&EtcdFile::Database);
    let stored = database.and_then(|bytes| Backend::open(bytes).and_then(|it| it.index()).ok());
    if stored >= Some(applied) || !files.contains_key(&EtcdFile::Marker) {
        return Ok(());
    }
    let what = format!("{name} has stopped at {applied:?}, and etcd's database is at {stored:?}");
    Err(Violation::new("final-database", what))
}

fn start(files: &BTreeMap<EtcdFile, Bytes>) -> Result<(), Box<dyn Error>> {
    let wal = Wal::read(files.iter().map(|(file, bytes)| (file_name(*file), bytes.clone())))?;
    let snapshot = wal.snapshots().last().ok_or("the log has no snapshot record")?;
    let (index, term) = (snapshot.index, snapshot.term);
    if index > Index(0) && !files.contains_key(&EtcdFile::Snap { term, index }) {
        return Err("the newest snapshot has no file".into());
    }
    let stands_at = |file| Backend::open(files.get(&file)?).and_then(|it| it.index()).ok();
    if ![EtcdFile::Database, EtcdFile::NewDatabase(index)].map(stands_at).contains(&Some(index)) {
        return Err("no database belongs to the newest snapshot".into());
    }
    let begins_before = |name: &String| parse_name(name).is_some_and(|(_, first)| first <= index.0);
    let first =
        wal.files.iter().rposition(begins_before).ok_or("no file of the log reaches back")?;
    let read = wal.records.iter().filter(|(file, ..)| *file >= first).map(|(.., record)| record);
    if !read.clone().any(|record| *record == WalRecord::Snapshot(snapshot.clone())) {
        return Err("the snapshot's record is in a file that is not read".into());
    }
    let (hard, entries) = (wal.hard(), wal.entries_after(index)?);
    if entries_after(index, read) != entries {
        return Err("it would read entries that were replaced".into());
    }
    let last = entries.last().map_or((index, term), |entry| (entry.index, entry.term));
    let terms = [term].into_iter().chain(entries.iter().map(|entry| entry.term));
    if hard.commit > last.0 || !terms.chain([hard.term]).is_sorted() {
        return Err(format!("{hard:?} does not fit a log that ends with {last:?}").into());
    }
    Ok(())
}

/// The log as etcd reads it: an entry up to the snapshot replaces nothing.
fn entries_after<'a>(start: Index, records: impl Iterator<Item = &'a WalRecord>) -> Vec<RawEntry> {
    let mut entries: Vec<RawEntry> = Vec::new();
    for record in records {
        if let WalRecord::Entry(entry) = record
            && entry.index > start
        {
            entries.truncate(entries.partition_point(|known| known.index < entry.index));
            entries.push(entry.clone());
        }
    }
    entries
}
