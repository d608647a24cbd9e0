//! The log in memory, with its commit, durable and applied positions.

use super::{Change, Ready};
use crate::basics::limits::{ENTRY_OVERHEAD_BYTES, LARGE_ENTRY_BYTES};
use crate::basics::{Index, Term};
use crate::command::{Entry, Payload};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The entries after `base`.
#[derive(Debug)]
pub(super) struct RaftLog {
    /// The index and term of the entry before the first one.
    base: (Index, Term),
    entries: VecDeque<Entry>,
    pub(super) commit: Index,
    /// The last durable entry.
    pub(super) durable: Index,
    /// The last entry that was handed out to be applied.
    pub(super) handed: Index,
    /// The last applied entry. Those behind it may be taken back and handed out again.
    pub(super) applied: Index,
    /// The last entry that was handed out to be written.
    written: Index,
    /// Truncate the log on disk from this index on.
    cut_from: Option<Index>,
    /// Entries up to here were compacted and can be freed.
    spare: Index,
    /// For `base` and each entry, the memory of all entries up to it, also of those that were freed.
    sums: VecDeque<u64>,
    /// The memory above which applied entries are freed even if they were not compacted.
    pub(super) memory_max: usize,
    /// A follower lacks the entries after this one. They stay until the log takes this much memory.
    pub(super) needed: Option<(Index, usize)>,
    /// Entries up to here need no spill: they were read from a file, or have had theirs.
    spilled: Index,
    /// The same once the spill in progress has ended.
    spilling: Index,
}

code!(struct RaftLog {
    base,
    entries,
    commit,
    durable,
    handed,
    applied,
    written,
    cut_from,
    spare,
    sums,
    memory_max,
    needed,
    spilled,
    spilling,
});

impl RaftLog {
    pub(super) fn new(
        base: (Index, Term),
        entries: Vec<Entry>,
        commit: Index,
        applied: Index,
    ) -> RaftLog {
        let mut expected = base.0.next();
        for entry in &entries {
            assert!(entry.index == expected, "the log has a gap before {:?}", entry.index);
            expected = expected.next();
        }
        let last = expected.prev();
        let sums = entries.iter().scan(0, |sum, entry| {
            *sum += memory(entry) as u64;
            Some(*sum)
        });
        let sums = core::iter::once(0).chain(sums).collect();
        RaftLog {
            base,
            entries: entries.into(),
            commit: commit.clamp(base.0, last),
            durable: last,
            handed: applied.max(base.0),
            applied: applied.max(base.0),
            written: last,
            cut_from: None,
            spare: base.0,
            sums,
            memory_max: usize::MAX,
            needed: None,
            spilled: last,
            spilling: last,
        }
    }

    /// The order of the log's positions. Entries may be committed, and so be applied, before they
    /// are durable here.
    pub(super) fn assert_invariants(&self) {
        assert!(self.base.0 <= self.handed, "only applied entries leave the memory");
        assert!(self.handed <= self.written, "entries go to the disk before they are applied");
        assert!(self.base.0 <= self.durable, "only durable entries leave the memory");
        assert!(self.durable <= self.written, "only written entries are durable");
        assert!(self.written <= self.last(), "only entries of the log are written");
        assert!(
            (self.base.0..=self.last()).contains(&self.commit),
            "the commit index is in the log"
        );
    }

    pub(super) fn first(&self) -> Index {
        self.base.0.next()
    }

    pub(super) fn last(&self) -> Index {
        Index(self.base.0.0 + self.entries.len() as u64)
    }

    pub(super) fn last_term(&self) -> Term {
        self.entries.back().map_or(self.base.1, |entry| entry.term)
    }

    /// The term of the entry at `at`; `None` if it was compacted or does not exist.
    pub(super) fn term(&self, at: Index) -> Option<Term> {
        if at == self.base.0 {
            return Some(self.base.1);
        }
        self.nth(at).map(|entry| entry.term)
    }

    fn nth(&self, at: Index) -> Option<&Entry> {
        let nth = at.0.checked_sub(self.base.0.0 + 1)?;
        self.entries.get(usize::try_from(nth).ok()?)
    }

    /// Whether a log with this last entry is at least as up to date as this one (Raft §5.4.1).
    pub(super) fn is_up_to_date(&self, last: Index, term: Term) -> bool {
        (term, last) >= (self.last_term(), self.last())
    }

    /// Appends an entry. Each call frees compacted ones with twice its memory, so the log shrinks while
    /// there are any.
    pub(super) fn push(&mut self, entry: Entry) {
        assert!(entry.index == self.last().next(), "an entry is appended at the end");
        let added = memory(&entry);
        self.sums.push_back(self.sums[self.entries.len()] + added as u64);
        self.entries.push_back(entry);
        let mut freed = 0;
        while freed < 2 * added
            && let Some(entry) = self.free_first()
        {
            freed += memory(&entry);
        }
    }

    /// Appends an entry that is committed and durable, and frees those that were applied.
    pub(super) fn push_committed(&mut self, entry: Entry) {
        let index = entry.index;
        self.compact(self.handed);
        self.push(entry);
        (self.written, self.durable) = (index, index);
        self.commit_to(index);
    }

    /// Adds entries from a leader whose log matches up to them. On the first conflict, the rest of
    /// the log is truncated. Returns the last entry that was kept then.
    pub(super) fn splice(&mut self, entries: Vec<Entry>) -> Option<Index> {
        let mut kept = None;
        for entry in entries {
            match self.term(entry.index) {
                Some(term) if term == entry.term || mutant!(KeepsConflicts) => {}
                Some(_) => {
                    kept = Some(entry.index.prev());
                    self.truncate_from(entry.index);
                    self.push(entry);
                }
                None if entry.index <= self.base.0 => {}
                None => self.push(entry),
            }
        }
        kept
    }

    fn truncate_from(&mut self, from: Index) {
        assert!(from > self.commit, "committed entries are never truncated: {from:?}");
        let kept = usize::try_from(from.0 - self.base.0.0 - 1).expect("the entry is in memory");
        self.entries.truncate(kept);
        self.sums.truncate(kept + 1);
        self.durable = self.durable.min(from.prev());
        self.spilled = self.spilled.min(from.prev());
        self.spilling = self.spilling.min(from.prev());
        if from <= self.written {
            self.written = from.prev();
            self.cut_from = Some(self.cut_from.map_or(from, |cut| cut.min(from)));
        }
    }

    /// The last entry at or before `index` whose term is at most `term`: the latest one in which
    /// two logs may agree.
    pub(super) fn find_conflict_by_term(&self, index: Index, term: Term) -> (Index, Term) {
        let mut at = index.min(self.last());
        while let Some(here) = self.term(at) {
            if here <= term || at == self.base.0 {
                return (at, here);
            }
            at = at.prev();
        }
        (at, Term::default())
    }

    pub(super) fn commit_to(&mut self, index: Index) -> bool {
        assert!(index <= self.last(), "commit {index:?} lies ahead of the log");
        let moved = index > self.commit;
        self.commit = self.commit.max(index);
        moved
    }

    /// Entries from an index on, up to a number of bytes but at least one.
    pub(super) fn slice(&self, from: Index, bytes_max: usize) -> Vec<Entry> {
        let Some(nth) = from.0.checked_sub(self.base.0.0 + 1) else { return Vec::new() };
        let nth = usize::try_from(nth).expect("the entry is in memory");
        let mut sum = 0;
        self.entries
            .range(nth.min(self.entries.len())..)
            .enumerate()
            .take_while(|(at, entry)| {
                sum += weight(entry);
                *at == 0 || sum <= bytes_max
            })
            .map(|(_, entry)| entry.clone())
            .collect()
    }

    /// The next entries to apply: committed, and handed out to the local disk.
    ///
    /// They need not be durable here: a quorum of the other members has them, and clients should
    /// not wait for the slowest disk. After a crash, the applied state is lost with them, or a
    /// checkpoint is ahead of the log, as after a snapshot. Only membership changes wait for the
    /// disk, since votes are counted by them.
    pub(super) fn next_committed(&mut self, max: usize, large_bytes: usize) -> Vec<Entry> {
        let from = usize::try_from(self.handed.0 - self.base.0.0).expect("the entry is in memory");
        let fit = self.entries.range(from..).take(max).take_while(|entry| self.can_apply(entry));
        let mut taken = 0;
        let fit = fit.take_while(|entry| {
            let has_room = taken < large_bytes;
            taken += Some(weight(entry)).filter(|bytes| *bytes >= LARGE_ENTRY_BYTES).unwrap_or(0);
            has_room
        });
        let entries: Vec<Entry> = fit.cloned().collect();
        self.handed = entries.last().map_or(self.handed, |entry| entry.index);
        entries
    }

    /// The memory of the entries behind one index, up to another one, as far as the log holds them.
    pub(super) fn memory_between(&self, after: Index, last: Index) -> usize {
        let sum = |at: Index| {
            let nth = usize::try_from(at.0.saturating_sub(self.base.0.0)).unwrap_or(usize::MAX);
            self.sums[nth.min(self.entries.len())]
        };
        usize::try_from(sum(last).saturating_sub(sum(after))).unwrap_or(usize::MAX)
    }

    /// The memory of the entries that are not durable or not applied yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.memory_between(self.handed.min(self.durable), self.last())
    }

    /// The same without those that wait only for a quorum.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.memory_between(self.handed, self.commit.min(self.durable))
            + self.memory_between(self.durable, self.last())
    }

    /// The memory of the uncommitted entries that were not spilled.
    pub(super) fn unspilled_bytes(&self) -> usize {
        self.memory_between(self.commit.max(self.spilled), self.last())
    }

    /// Hands out these entries.
    pub(super) fn begin_spill(&mut self) -> Vec<Entry> {
        self.spilling = self.last();
        self.between(self.commit.max(self.spilled), self.last()).cloned().collect()
    }

    /// Replaces entries by their copies, as far as the log still has them.
    pub(super) fn end_spill(&mut self, copies: Vec<Entry>) {
        self.spilled = self.spilling;
        for copy in copies {
            if self.nth(copy.index).is_some_and(|entry| entry.term == copy.term) {
                let nth = usize::try_from(copy.index.0 - self.first().0).expect("it is in memory");
                self.entries[nth] = copy;
            }
        }
    }

    pub(super) fn has_committed(&self) -> bool {
        self.nth(self.handed.next()).is_some_and(|entry| self.can_apply(entry))
    }

    fn can_apply(&self, entry: &Entry) -> bool {
        let changes = matches!(entry.payload, Payload::Change { .. });
        let here = if changes { self.durable } else { self.written };
        let commit = if mutant!(AppliesUncommitted) { self.written } else { self.commit };
        entry.index <= commit.min(here)
    }

    /// The next write: the index to truncate from, and the entries after that.
    pub(super) fn take_unwritten(&mut self) -> (Option<Index>, Vec<Entry>) {
        let from = usize::try_from(self.written.0 - self.base.0.0).expect("the entry is in memory");
        let entries = self.entries.range(from..).cloned().collect();
        self.written = self.last();
        (self.cut_from.take(), entries)
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.written < self.last() || self.cut_from.is_some()
    }

    /// The index from which on entries are kept before `index`: at most `entries` of them, with at
    /// most `bytes` bytes.
    pub(super) fn kept_from(&self, index: Index, entries: u64, bytes: usize) -> Index {
        let (mut from, mut sum) = (index.next(), 0);
        while from.0 > index.0.saturating_sub(entries) + 1 {
            let Some(entry) = self.nth(from.prev()) else { break };
            sum += weight(entry);
            if sum > bytes {
                break;
            }
            from = from.prev();
        }
        from
    }

    /// Marks entries up to an applied index as compacted. They are freed in small steps
    /// ([`free_compacted`](RaftLog::free_compacted)), because freeing many at once would delay a
    /// commit.
    pub(super) fn compact(&mut self, index: Index) {
        if !mutant!(LogKept) {
            self.spare = self.spare.max(index.min(self.handed).min(self.durable));
        }
    }

    /// Frees up to `max` entries that were compacted, or that exceed the limit of memory.
    pub(super) fn free_compacted(&mut self, max: usize) {
        core::iter::from_fn(|| self.free_first()).take(max).for_each(drop);
    }

    /// Removes the first entry if it is one of those.
    fn free_first(&mut self) -> Option<Entry> {
        let (base, memory) = (self.base.0, self.memory_between(self.base.0, self.last()));
        let is_needed = self.needed.is_some_and(|(after, max)| after <= base && memory <= max);
        let is_excess = memory > self.memory_max && self.applied.min(self.durable) > base;
        let entry =
            self.entries.pop_front_if(|_| (self.spare > base || is_excess) && !is_needed)?;
        self.sums.pop_front();
        self.base = (entry.index, entry.term);
        Some(entry)
    }

    /// Restarts the log after a snapshot.
    pub(super) fn restore(&mut self, index: Index, term: Term) {
        *self = RaftLog::new((index, term), Vec::new(), index, index);
    }

    /// Whether a committed entry that is not applied yet changes the configuration.
    pub(super) fn has_unapplied_change(&self, applied: Index) -> bool {
        self.changes(applied, self.commit).next().is_some()
    }

    /// The entries behind one index, up to another one.
    pub(super) fn between(&self, after: Index, last: Index) -> impl Iterator<Item = &Entry> {
        let offset = |at: Index| usize::try_from(at.0.saturating_sub(self.base.0.0)).unwrap_or(0);
        self.entries.range(offset(after.min(last))..offset(last))
    }

    /// The membership changes behind one index, up to another one.
    pub(super) fn changes(&self, after: Index, last: Index) -> impl Iterator<Item = &Change> {
        self.between(after, last).filter_map(|entry| match &entry.payload {
            Payload::Change { change, .. } => Some(&**change),
            Payload::Empty | Payload::Command(_) => None,
        })
    }
}

fn weight(entry: &Entry) -> usize {
    entry.payload.bytes().len()
}

fn memory(entry: &Entry) -> usize {
    weight(entry) + ENTRY_OVERHEAD_BYTES
}

/// Outputs that were not polled yet.
pub(super) type ReadyQueue = VecDeque<Ready>;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::sync::Arc;
    use bytes::Bytes;

    /// A log of applied entries without payload.
    fn applied(entries: u64) -> RaftLog {
        let entry = |index| Entry { term: Term(1), index: Index(index), payload: Payload::Empty };
        let entries = (1..=entries).map(entry).collect::<Vec<_>>();
        let last = entries.last().map_or(Index(0), |entry| entry.index);
        RaftLog::new((Index(0), Term(0)), entries, last, last)
    }

    fn push(log: &mut RaftLog) {
        let (term, index) = (Term(1), log.last().next());
        log.push(Entry { term, index, payload: Payload::Empty });
    }

    #[test]
    fn what_is_compacted_goes_while_others_come_and_at_rest() {
        let mut log = applied(100);
        log.compact(Index(90));
        assert_eq!(log.first(), Index(1));
        for _ in 0..10 {
            push(&mut log);
        }
        assert_eq!((log.first(), log.last()), (Index(21), Index(110)));
        log.free_compacted(512);
        assert_eq!((log.first(), log.term(Index(90))), (Index(91), Some(Term(1))));
    }

    #[test]
    fn what_weighs_too_much_goes_once_it_is_applied() {
        let mut log = applied(10);
        let bytes = Bytes::from_static(&[0; 100]);
        for index in 11..=20 {
            let payload = Payload::Change { bytes: bytes.clone(), change: Arc::default() };
            log.push(Entry { term: Term(1), index: Index(index), payload });
        }
        log.memory_max = 5 * (100 + ENTRY_OVERHEAD_BYTES);
        log.free_compacted(512);
        assert_eq!(log.first(), Index(11), "what is not applied stays");
        log.commit_to(Index(20));
        (log.durable, log.handed) = (Index(20), Index(20));
        log.free_compacted(512);
        assert_eq!(log.first(), Index(11), "what was only handed out may be taken back");
        log.applied = Index(20);
        log.free_compacted(512);
        assert_eq!(log.first(), Index(16));
    }

    #[test]
    fn a_spill_brings_back_no_entry_that_was_replaced_meanwhile() {
        let mut log = applied(1);
        (0..3).for_each(|_| push(&mut log));
        let copies = log.begin_spill();
        log.splice(alloc::vec![Entry { term: Term(2), index: Index(3), payload: Payload::Empty }]);
        log.end_spill(copies);
        assert_eq!((log.last(), log.last_term()), (Index(3), Term(2)));
        assert_eq!(log.unspilled_bytes(), ENTRY_OVERHEAD_BYTES);
    }

    #[test]
    fn a_large_entry_displaces_many_small_ones() {
        let mut log = applied(1000);
        log.compact(Index(1000));
        let bytes = Bytes::from(alloc::vec![0; 99 * ENTRY_OVERHEAD_BYTES]);
        let payload = Payload::Change { bytes, change: Arc::default() };
        log.push(Entry { term: Term(1), index: Index(1001), payload });
        assert_eq!(log.first(), Index(201));
    }

    #[test]
    fn what_a_follower_needs_stays_up_to_a_limit() {
        for (entries_max, first) in [(100, 41), (60, 41), (30, 71)] {
            let mut log = applied(100);
            log.needed = Some((Index(40), entries_max * ENTRY_OVERHEAD_BYTES));
            log.compact(Index(90));
            log.free_compacted(512);
            assert_eq!(log.first(), Index(first), "with room for {entries_max}");
        }
    }
}
