//! Reads the log from the segment files and detects damage.

use super::LogSegment;
use super::record::{BatchHeader, FIRST_BATCH, Framing, LogRecord, SegmentHeader, decode_batch};
use crate::basics::limits::{PAGE, SECTOR};
use crate::basics::{Index, NodeId, Term};
use crate::command::{HardState, RawEntry};
use crate::storage::disk::{Damage, File};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// Whose a damaged log is, and how far it is known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOwner {
    pub cluster: u64,
    pub id: NodeId,
    pub commit: Index,
}

impl LogOwner {
    /// `None` unless all segments with an intact header name the same.
    pub fn of_segments(segments: impl Iterator<Item = Bytes>) -> Option<LogOwner> {
        let mut owners = segments.filter_map(|it| LogOwner::of_segment(&it));
        let first = owners.next()?;
        owners.try_fold(first, |all, it| {
            let commit = all.commit.max(it.commit);
            ((it.cluster, it.id) == (all.cluster, all.id)).then_some(LogOwner { commit, ..all })
        })
    }

    /// Searches backwards, since intact batches may follow the damage.
    fn of_segment(segment: &Bytes) -> Option<LogOwner> {
        let header = SegmentHeader::decode(segment).ok()?;
        let framing @ Framing { seed, block } = header.framing();
        let hard = (0..segment.len()).step_by(block).rev().find_map(|at| {
            let head = BatchHeader::decode(segment, at as u64, seed)?;
            let (_, records, _) = decode_batch(segment, head.offset, head.chain, framing)?;
            records.into_iter().rev().find_map(|it| match it {
                LogRecord::Hard(hard) => Some(hard),
                _ => None,
            })
        });
        Some(LogOwner {
            cluster: header.cluster,
            id: header.node,
            commit: hard.unwrap_or(header.hard).commit,
        })
    }
}

/// The error for a log whose older segments are missing.
pub(crate) const MISSING: &str = "a segment of the log is missing";

/// The error for a segment that looks as if it was never started, although it was.
const ERASED: &str = "the segment was in use, but its beginning is erased";

/// The contents of a log.
#[derive(Debug, Default)]
pub(crate) struct RecoveredLog {
    pub hard: HardState,
    /// The entries after `base`, without a gap.
    pub entries: VecDeque<RawEntry>,
    /// The index before the first entry.
    pub base: Index,
    /// The segments that contain records, oldest first.
    pub segments: VecDeque<LogSegment>,
    /// The offset where the records of the newest segment end. `chain` is the checksum chain there.
    pub end: u64,
    pub chain: u32,
    /// Whether the log's entries are void, because the checkpoint has another history.
    pub entries_void: bool,
    /// The ids of the cluster and the member that own the log.
    pub owner: Option<(u64, NodeId)>,
    /// Older segments before a gap, which are not part of the log.
    pub leftover: Vec<File>,
    /// The unfinished write after the last record, if there is one. It was never synced.
    pub unfinished: Option<Damage>,
    /// The offsets after `end` at which headers of batches are left that were never synced.
    pub unsynced_batches: Vec<u64>,
    /// The framing of the newest segment.
    pub(super) framing: Option<Framing>,
    /// Whether the checkpoint has changed what the log says, which a new segment has to record.
    pub overtaken: bool,
    /// The segment after the newest one, if it exists.
    pub spare: Option<UnusedSegment>,
}

/// A segment without records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnusedSegment {
    pub len: u64,
    /// Whether writing its header was interrupted.
    pub is_torn: bool,
}

impl RecoveredLog {
    /// Truncates the log after `index`. If `index` is outside the log, the log restarts after it.
    pub(super) fn truncate_after(&mut self, index: Index) {
        if index > self.last() || index < self.base {
            self.entries.clear();
            self.base = index;
        }
        self.entries.truncate(usize::try_from(index.0 - self.base.0).unwrap_or(usize::MAX));
    }

    /// The index of the last entry.
    pub(crate) fn last(&self) -> Index {
        Index(self.base.0 + self.entries.len() as u64)
    }
}

/// All contents of a log, for tools: including the entries that a checkpoint covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogContents {
    /// The ids of the cluster and the member that own the log.
    pub owner: Option<(u64, NodeId)>,
    /// The hard state.
    pub hard: HardState,
    /// The index before the first entry.
    pub base: Index,
    /// The entries after it, without a gap.
    pub entries: Vec<RawEntry>,
    /// The segments that contain records, oldest first: the number, and the offset where the
    /// records end.
    pub segments: Vec<(u64, u64)>,
}

/// Reads all segments of a log, by number, and verifies every checksum.
///
/// # Errors
///
/// Returns the first damage found.
pub fn held(segments: &BTreeMap<u64, Bytes>) -> Result<LogContents, Damage> {
    let mut replay = RecoveredLog::default();
    let (kept, broken) = contiguous_segments(segments, &mut replay)?;
    if let Some(damage) = broken {
        return Err(damage);
    }
    let Some(newest) = kept.last() else { return Ok(LogContents::default()) };
    replay.owner = Some((newest.cluster, newest.node));
    replay.base = kept[0].first.prev();
    replay.chain = kept[0].chain;
    let mut ends = Vec::new();
    for (at, header) in kept.iter().enumerate() {
        read_nth(&mut replay, segments, &kept, at)?;
        ends.push((header.number, replay.end));
    }
    let RecoveredLog { owner, hard, base, entries, .. } = replay;
    Ok(LogContents { owner, hard, base, entries: entries.into(), segments: ends })
}

/// The state of a segment file, judged by its first bytes.
pub(super) enum SegmentKind {
    /// It has a valid header and may contain records.
    Begun(SegmentHeader),
    /// It was created in advance, or writing its header was interrupted.
    Blank,
    /// It contains records, but its header is invalid.
    Bad(Damage),
}

/// Reads the segments of a log, by number. `stored` is the index and term of the checkpoint, or
/// zero. Segments that end before the checkpoint are not read, because they are not needed.
pub(crate) fn replay(
    segments: &BTreeMap<u64, Bytes>,
    stored: (Index, Term),
) -> Result<RecoveredLog, Damage> {
    let mut replay = RecoveredLog { base: stored.0, ..RecoveredLog::default() };
    let (kept, broken) = contiguous_segments(segments, &mut replay)?;
    let Some(newest) = kept.last() else {
        check(&mut replay, stored)?;
        return Ok(replay);
    };
    replay.owner = Some((newest.cluster, newest.node));
    replay.segments = kept
        .iter()
        .map(|header| LogSegment {
            number: header.number,
            first: header.first,
            len: segments[&header.number].len() as u64,
        })
        .collect();
    replay.framing = Some(newest.framing());
    replay.spare = segments
        .get(&(newest.number + 1))
        .map(|bytes| UnusedSegment { len: bytes.len() as u64, is_torn: !is_blank(bytes, 0) });
    // The entry at the checkpoint's index shows whether the log has the same history as the
    // checkpoint.
    let firsts: Vec<Index> =
        kept.iter().map(|header| first_covered_index(header, &segments[&header.number])).collect();
    let at = |index: Index| firsts.iter().rposition(|&first| first <= index);
    let from = at(stored.0).or(at(stored.0.next()));
    let from = from.ok_or_else(|| {
        let file = File::Segment(kept[0].number.saturating_sub(1));
        let before = broken.filter(|damage| damage.file == file);
        // Segments before one that restates the log may have been removed.
        let broken = |header: &&SegmentHeader| {
            header.restated && first_batch(header, &segments[&header.number]).is_none()
        };
        let restated = kept.iter().rfind(broken).map(|header| {
            let why = "a bad record, and no earlier segment holds the same entries";
            Damage { file: File::Segment(header.number), at: FIRST_BATCH, why }
        });
        before.or(restated).unwrap_or(Damage { file, at: 0, why: MISSING })
    })?;
    replay.base = kept[from].first.prev();
    replay.chain = kept[from].chain;
    for at in from..kept.len() {
        read_nth(&mut replay, segments, &kept, at)?;
    }
    check(&mut replay, stored)?;
    Ok(replay)
}

/// The first index for which the segment needs no earlier one. A segment that restates the log,
/// with an intact first batch, covers more than its new entries.
fn first_covered_index(header: &SegmentHeader, bytes: &Bytes) -> Index {
    let batch = if header.restated { first_batch(header, bytes) } else { None };
    match batch.and_then(|records| records.into_iter().next()) {
        Some(LogRecord::Restart(base)) => header.first.min(base.next()),
        _ => header.first,
    }
}

fn first_batch(header: &SegmentHeader, bytes: &Bytes) -> Option<Vec<LogRecord>> {
    let batch = decode_batch(bytes, FIRST_BATCH, header.chain, header.framing());
    batch.map(|(_, records, _)| records)
}

/// The headers of the newest segments without a gap, and the damage right before them, if any.
/// Segments before a gap were being removed, or the caller detects that they are missing.
fn contiguous_segments(
    segments: &BTreeMap<u64, Bytes>,
    replay: &mut RecoveredLog,
) -> Result<(Vec<SegmentHeader>, Option<Damage>), Damage> {
    let mut kept: Vec<SegmentHeader> = Vec::new();
    let (mut broken, mut bad) = (None, None);
    for (&number, bytes) in segments {
        match kind(number, bytes) {
            SegmentKind::Begun(header) => {
                if kept.last().is_some_and(|before| before.number + 1 != number) {
                    replay.leftover.extend(kept.drain(..).map(|old| File::Segment(old.number)));
                }
                kept.push(header);
                broken = bad.take().or(broken);
            }
            SegmentKind::Blank => {}
            SegmentKind::Bad(damage) => bad = Some(damage),
        }
    }
    let last = kept.last().map(|header| header.number);
    bad.or_else(|| lost_segment(segments, last)).map_or(Ok((kept, broken)), Err)
}

/// The segment that was started after `last`, the newest that is not blank, if the files prove that there
/// was one. A segment is created in advance only when the header of the one before it is durable, and the
/// first one gets its name with its header. So only the one right after `last` may be blank.
pub(super) fn lost_segment(segments: &BTreeMap<u64, Bytes>, last: Option<u64>) -> Option<Damage> {
    let before_newest = segments.last_key_value()?.0.saturating_sub(1);
    let lost = match last {
        Some(last) if last >= before_newest => return None,
        Some(last) => last + 1,
        None => before_newest.max(1),
    };
    let why = if segments.contains_key(&lost) { ERASED } else { MISSING };
    Some(Damage { file: File::Segment(lost), at: 0, why })
}

pub(super) fn kind(number: u64, bytes: &Bytes) -> SegmentKind {
    let bad = |why| SegmentKind::Bad(Damage { file: File::Segment(number), at: 0, why });
    match SegmentHeader::decode(bytes) {
        Ok(header) if header.number == number => SegmentKind::Begun(header),
        Ok(_) => bad("the segment has another segment's number"),
        // A file has its full length before it gets its name.
        Err(_) if bytes.len() as u64 <= FIRST_BATCH => bad("the segment is truncated"),
        // The header is synced before the first batch is written, so an invalid header without a
        // batch is an interrupted write.
        Err(_) if is_blank(bytes, FIRST_BATCH as usize) => SegmentKind::Blank,
        Err(why) => bad(why),
    }
}

/// Whether the sector at `at` contains only zeros.
fn is_blank(bytes: &Bytes, at: usize) -> bool {
    bytes.iter().skip(at).take(SECTOR).all(|&byte| byte == 0)
}

fn read_nth(
    replay: &mut RecoveredLog,
    segments: &BTreeMap<u64, Bytes>,
    kept: &[SegmentHeader],
    at: usize,
) -> Result<(), Damage> {
    let header = &kept[at];
    let begun_after = segments.get(&(header.number + 1)).is_some_and(|bytes| !is_blank(bytes, 0));
    read_segment(replay, header, &segments[&header.number], kept.get(at + 1), begun_after)
}

fn read_segment(
    replay: &mut RecoveredLog,
    header: &SegmentHeader,
    bytes: &Bytes,
    next: Option<&SegmentHeader>,
    begun_after: bool,
) -> Result<(), Damage> {
    let file = File::Segment(header.number);
    let damage = |at, why| Damage { file, at, why };
    if header.chain != replay.chain {
        return Err(damage(0, "the segment does not continue the previous one"));
    }
    if replay.owner != Some((header.cluster, header.node)) {
        return Err(damage(0, "the segment belongs to another member"));
    }
    replay.hard = header.hard;
    if header.entries_void {
        replay.entries.clear();
        replay.base = header.first.prev();
    }
    replay.truncate_after(header.first.prev());
    let framing = header.framing();
    let mut at = FIRST_BATCH;
    while next.is_none_or(|next| next.before_end != at) {
        let Some((head, records, chain)) = decode_batch(bytes, at, replay.chain, framing) else {
            break;
        };
        apply(replay, records).map_err(|why| damage(at, why))?;
        replay.chain = chain;
        at = head.end(framing.block).expect("a batch that was read ends inside its segment");
    }
    replay.end = at;
    if let Some(next) = next {
        let whole = next.before_end == at;
        let why = "a bad record before the end of a finished segment";
        return if whole { Ok(()) } else { Err(damage(at, why)) };
    }
    let later = batch_headers(bytes, at, framing);
    let written = match framing.block {
        // Only its header tells a batch from what a removed segment has left.
        PAGE => later.first().is_some_and(|head| head.offset == at),
        // In format 1 a sector of zeros follows each batch.
        _ => usize::try_from(at).is_ok_and(|at| !is_blank(bytes, at)),
    };
    let was_synced = begun_after && written || later.iter().any(|head| head.synced > at);
    if was_synced && !mutant!(MiddleIsEnd) {
        return Err(damage(at, "a bad record before the end of what was synced"));
    }
    replay.unfinished = written.then(|| damage(at, "an incomplete write"));
    replay.unsynced_batches = later.iter().map(|head| head.offset).collect();
    Ok(())
}

/// The valid batch headers from an offset on, whatever their records are.
pub(super) fn batch_headers(bytes: &Bytes, from: u64, framing: Framing) -> Vec<BatchHeader> {
    let offsets = (from..bytes.len() as u64).step_by(framing.block);
    offsets.filter_map(|at| BatchHeader::decode(bytes, at, framing.seed)).collect()
}

fn apply(replay: &mut RecoveredLog, records: Vec<LogRecord>) -> Result<(), &'static str> {
    for record in records {
        match record {
            LogRecord::Hard(hard) => replay.hard = hard,
            LogRecord::Truncate(from) => replay.truncate_after(from.prev()),
            LogRecord::Restart(index) => {
                replay.entries.clear();
                replay.base = index;
            }
            LogRecord::Entry(term, index, kind, bytes) => {
                if index != replay.last().next() {
                    return Err("an entry out of order");
                }
                replay.entries.push_back(RawEntry { term, index, kind, bytes });
            }
        }
    }
    Ok(())
}

/// Checks the log against the checkpoint, then removes the entries that the checkpoint covers.
fn check(replay: &mut RecoveredLog, stored: (Index, Term)) -> Result<(), Damage> {
    let (stored, term) = stored;
    let number = replay.segments.back().map_or(0, |segment| segment.number);
    let damage = |why| Damage { file: File::Segment(number), at: 0, why };
    if replay.base > stored {
        return Err(damage("the log begins after the end of the checkpoint"));
    }
    if replay.hard.commit > replay.last().max(stored) {
        return Err(damage("the log ends before its commit index"));
    }
    replay.overtaken = replay.last() < stored || replay.hard.term < term;
    let knew_more = replay.hard.commit > stored;
    replay.hard.commit = replay.hard.commit.max(stored);
    if replay.hard.term < term {
        // The checkpoint is a snapshot from a newer leader, and the log had not recorded the new
        // term yet.
        (replay.hard.term, replay.hard.vote) = (term, NodeId::NONE);
    }
    let held = usize::try_from(stored.0 - replay.base.0).unwrap_or(usize::MAX);
    // If the snapshot has another history than the log, the entries after it are void.
    let at = held.checked_sub(1).and_then(|at| replay.entries.get(at));
    let next = replay.entries.get(held);
    let replaced =
        at.is_some_and(|entry| entry.term != term) || next.is_some_and(|entry| entry.term < term);
    if replaced && !mutant!(ForeignPastStays) {
        if knew_more {
            return Err(damage("the checkpoint replaces committed entries of the log"));
        }
        replay.entries.clear();
        (replay.entries_void, replay.overtaken) = (true, true);
    }
    replay.entries.drain(..held.min(replay.entries.len()));
    replay.base = stored;
    Ok(())
}
