//! The format of a log object, which holds a run of consecutive committed entries.

pub(super) mod login;
pub(super) mod merge;

use super::names::{RunMark, RunName};
use crate::basics::{Index, Term};
use crate::command::{EntryKind, RawEntry};
use crate::storage::state::codec::FieldReader;
use crate::storage::wal::{LoggedEntry, checksum};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;

const MAGIC: &[u8; 8] = b"keel.run";
const VERSION: u32 = 1;
/// The magic and the version 2. A Zstandard frame follows, which holds a log object of version 1.
pub const COMPRESSED_RUN_HEADER: &[u8] = b"keel.run\x02\0\0\0";
/// The size of the header: magic, version, CRC, cluster, first index, number of entries.
pub(super) const HEADER_BYTES: usize = 40;
/// The size of the fields before an entry's data.
const ENTRY_BYTES: usize = 24;

/// Encodes consecutive entries, of which there is at least one, and names the object. Logins lose their tokens.
#[must_use]
pub fn encode_run(cluster: u64, entries: &[LoggedEntry]) -> (RunName, Bytes) {
    let first = entries.first().expect("a run has an entry").entry.index;
    let is_consecutive = (first.0..).zip(entries).all(|(index, it)| it.entry.index.0 == index);
    assert!(is_consecutive, "a run stores only the index of its first entry");
    let data: usize = entries.iter().map(|it| entry_bytes(&it.entry)).sum();
    let mut out = Vec::with_capacity(HEADER_BYTES + data);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&VERSION.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&cluster.to_le_bytes());
    out.extend_from_slice(&first.0.to_le_bytes());
    out.extend_from_slice(&(entries.len() as u64).to_le_bytes());
    let mut name = RunName { first, last: first, mark: None, earliest: u64::MAX, latest: 0 };
    for LoggedEntry { time, entry } in entries {
        let RawEntry { term, index, kind, bytes } = &login::without_token(entry);
        let len = u32::try_from(bytes.len()).expect("an entry is below 4 GiB");
        out.extend_from_slice(&time.to_le_bytes());
        out.extend_from_slice(&term.0.to_le_bytes());
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(&code(*kind).to_le_bytes());
        out.extend_from_slice(bytes);
        name.last = *index;
        name.earliest = name.earliest.min(*time);
        name.latest = name.latest.max(*time);
    }
    let is_command = |entry: &&RawEntry| command(entry).is_some();
    name.mark = entries.iter().map(|it| &it.entry).rfind(is_command).map(RunMark::of);
    let crc = checksum(VERSION, &[&out[16..]]);
    out[12..16].copy_from_slice(&crc.to_le_bytes());
    (name, Bytes::from(out))
}

/// The size of an entry in a run.
pub(super) fn entry_bytes(entry: &RawEntry) -> usize {
    ENTRY_BYTES + entry.bytes.len()
}

/// The data of an entry, if it is a command. No other entry changes what is restored.
pub(super) fn command(entry: &RawEntry) -> Option<&Bytes> {
    (entry.kind == EntryKind::Normal && !entry.bytes.is_empty()).then_some(&entry.bytes)
}

impl RunMark {
    /// The mark of an entry.
    pub(super) fn of(entry: &RawEntry) -> RunMark {
        // etcd passes a void login on, so members may hold different forms of it.
        let whole = crate::rollback::before_voiding(entry);
        let bytes = &whole.as_ref().unwrap_or(entry).bytes;
        RunMark { index: entry.index, crc: checksum(0, &[bytes]) }
    }
}

/// Decodes the object of this name, after any decompression. The entries share its bytes.
///
/// # Errors
///
/// What is wrong with it.
pub fn decode_run(
    cluster: u64,
    name: &RunName,
    object: &Bytes,
) -> Result<Vec<LoggedEntry>, &'static str> {
    const SHORT: &str = "it is truncated";
    let mut reader = FieldReader::new(object);
    if reader.take(MAGIC.len()).ok_or(SHORT)? != MAGIC {
        return Err("it is not a log object");
    }
    if reader.u32().ok_or(SHORT)? != VERSION {
        return Err("its format is of a version that this program cannot read");
    }
    let crc = reader.u32().ok_or(SHORT)?;
    if object.get(16..).map(|rest| checksum(VERSION, &[rest])) != Some(crc) {
        return Err("its checksum is wrong");
    }
    if reader.u64().ok_or(SHORT)? != cluster {
        return Err("it belongs to another cluster");
    }
    let first = reader.u64().ok_or(SHORT)?;
    let count = reader.u64().ok_or(SHORT)?;
    if first != name.first.0 || first.checked_add(count) != Some(name.last.0 + 1) {
        return Err("its name does not match its content");
    }
    let mut entries = Vec::new();
    let mut at = HEADER_BYTES;
    for index in first..=name.last.0 {
        let mut reader = FieldReader::new(object.get(at..).ok_or(SHORT)?);
        let time = reader.u64().ok_or(SHORT)?;
        let term = Term(reader.u64().ok_or(SHORT)?);
        let len = usize::try_from(reader.u32().ok_or(SHORT)?).map_err(|_| SHORT)?;
        let kind = kind(reader.u32().ok_or(SHORT)?).ok_or("an entry has an unknown kind")?;
        reader.take(len).ok_or(SHORT)?;
        let begin = at + ENTRY_BYTES;
        at = begin + len;
        let bytes = object.slice(begin..at);
        let entry = RawEntry { term, index: Index(index), kind, bytes };
        entries.push(LoggedEntry { time, entry });
    }
    if at != object.len() {
        return Err("it is too long");
    }
    Ok(entries)
}

fn code(kind: EntryKind) -> u32 {
    match kind {
        EntryKind::Normal => 1,
        EntryKind::Change => 2,
        EntryKind::ChangeV2 => 3,
    }
}

fn kind(code: u32) -> Option<EntryKind> {
    [EntryKind::Normal, EntryKind::Change, EntryKind::ChangeV2]
        .into_iter()
        .find(|kind| self::code(*kind) == code)
}

/// The run that leads furthest from an entry on. Runs of two members may overlap.
#[must_use]
pub fn run_with(runs: &[RunName], index: Index) -> Option<&RunName> {
    let with = runs.iter().filter(|run| run.first <= index && index <= run.last);
    with.max_by_key(|run| run.last)
}

/// The last run with an entry that is not newer than a time. Where a clock was set back, a time
/// occurs twice, and the later one counts. An original is preferred to its duplicate, which has a follower's times.
#[must_use]
pub fn run_before(runs: &[RunName], time: u64) -> Option<&RunName> {
    let begun = runs.iter().filter(|run| run.earliest <= time);
    begun.max_by_key(|run| (run.last, run.first, Reverse(run.latest)))
}
