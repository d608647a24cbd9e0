//! Range reads with all of etcd's options.

use super::history::VersionRef;
use super::record::{self, Fields};
use super::state::{State, is_past_end};
use crate::command::{Keys, Range, RangeReply, Record, Refusal, SortOrder, SortTarget};
use alloc::vec::Vec;
use bytes::Bytes;

/// How many keys can be counted one by one in the time that it takes to look at one change.
const CHANGE_COST: i64 = 8;

/// Part of a range, and where to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The versions found, in key order.
    pub records: Vec<Record>,
    /// The last key of the page if more may follow: pass it as `after` for the next page.
    pub last: Option<Bytes>,
}

impl State {
    /// The revision to read for a request, or an error if it is not readable. Zero or less means
    /// `now`, even if the store was compacted.
    pub(super) fn resolve_revision(&self, revision: i64, now: i64) -> Result<i64, Refusal> {
        if revision > now {
            return Err(Refusal::FutureRevision);
        }
        if revision <= 0 {
            return Ok(now);
        }
        if revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(revision)
    }

    /// Reads a range. `now` is the current revision, which within a write transaction is one above
    /// the store's.
    pub(super) fn range(&self, range: &Range, now: i64) -> Result<RangeReply, Refusal> {
        let revision = self.resolve_revision(range.revision, now)?;
        if range.count_only {
            let count = self.count(&range.keys, revision, now);
            return Ok(RangeReply { revision: now, count, ..RangeReply::default() });
        }
        let filtered = [range.min_mod, range.max_mod, range.min_create, range.max_create]
            .iter()
            .any(|filter| *filter != 0);
        // etcd applies the limit before sorting if no order is given, even if a sort target is.
        let as_they_come = range.order == SortOrder::None
            || range.target == SortTarget::Key && range.order == SortOrder::Ascend;
        let limit = usize::try_from(range.limit).unwrap_or(0);
        let bounded = as_they_come && !filtered && range.limit > 0 && range.limit < i64::MAX;
        let fetched = if bounded { limit.saturating_add(1) } else { usize::MAX };
        let (mut found, count) = self.fetch(&range.keys, revision, now, fetched);
        if filtered {
            found.retain(|found| is_within_filters(range, &record::fields(found.record)));
        }
        sort(range, &mut found);
        let more = limit > 0 && found.len() > limit;
        if more {
            found.truncate(limit);
        }
        let records = found.iter().map(|found| self.response_record(range, found)).collect();
        Ok(RangeReply { revision: now, records, more, count })
    }

    /// The first `max` keys of a range at a revision, and the number of all its keys.
    fn fetch<'a>(
        &'a self,
        keys: &'a Keys,
        revision: i64,
        now: i64,
        max: usize,
    ) -> (Vec<VersionRef<'a>>, i64) {
        let found: Vec<VersionRef<'_>> = match revision == now {
            true => self.first_live(keys, max),
            false => self.versions(keys, &[], revision).take(max).collect(),
        };
        let count = match found.len() < max {
            true => i64::try_from(found.len()).unwrap_or(i64::MAX),
            false => self.count(keys, revision, now),
        };
        (found, count)
    }

    fn first_live(&self, keys: &Keys, max: usize) -> Vec<VersionRef<'_>> {
        if let Keys::One(key) = keys {
            let slot = self.tree.get(&self.history, key).filter(|slot| !slot.tombstone);
            return slot.and_then(|slot| self.history.get(slot.position)).into_iter().collect();
        }
        let walk = self.tree.iter(&self.history, keys.start());
        walk.map(|slot| {
            self.history.get(slot.position).expect("the index points at living records")
        })
        .take_while(|found| !is_past_end(keys, record::key_of(found.record)))
        .filter(|found| !found.link.tombstone)
        .take(max)
        .collect()
    }

    /// The versions of a range that are current at an older revision, from `start` on.
    fn versions<'a>(
        &'a self,
        keys: &'a Keys,
        start: &[u8],
        revision: i64,
    ) -> impl Iterator<Item = VersionRef<'a>> {
        let start = start.max(keys.start());
        self.tree
            .iter(&self.history, start)
            .map(|slot| {
                self.history.get(slot.position).expect("the index points at living records")
            })
            .take_while(|newest| !is_past_end(keys, record::key_of(newest.record)))
            .filter_map(move |newest| self.history.back_to(newest, revision))
            .filter(|found| !found.link.tombstone)
    }

    /// The number of keys in a range at a readable revision.
    pub(super) fn count(&self, keys: &Keys, revision: i64, now: i64) -> i64 {
        let count = i64::try_from(self.count_now(keys)).unwrap_or(i64::MAX);
        if revision == now {
            return count;
        }
        // Whoever reads a large range in pages counts it for each page at a recent revision.
        let since = self.history.position_of(revision + 1);
        let changes = i64::try_from(self.history.end() - since).unwrap_or(i64::MAX);
        if changes.saturating_mul(CHANGE_COST) < count {
            return count - self.keys_gained(keys, revision, since);
        }
        i64::try_from(self.versions(keys, &[], revision).count()).unwrap_or(i64::MAX)
    }

    /// How many more keys a range has now than at a revision; `since` is the first position after
    /// that revision. All versions from there on are live, since the revision is readable.
    fn keys_gained(&self, keys: &Keys, revision: i64, since: u64) -> i64 {
        let mut gained = 0;
        for found in self.history.scan(since).filter(|found| !found.record.is_empty()) {
            let key = record::key_of(found.record);
            if key < keys.start() || is_past_end(keys, key) {
                continue;
            }
            // Each key counts once, at its newest version.
            let newest = self.tree.get(&self.history, key);
            if newest.is_none_or(|newest| newest.position != found.position) {
                continue;
            }
            let before = self.history.at_revision(found.position, revision);
            let was_there = before.is_some_and(|before| !before.link.tombstone);
            gained += i64::from(!found.link.tombstone) - i64::from(was_there);
        }
        gained
    }

    fn count_now(&self, keys: &Keys) -> u64 {
        let rank = |key: &[u8]| self.tree.rank(&self.history, key);
        match keys {
            Keys::One(key) => {
                let slot = self.tree.get(&self.history, key);
                u64::from(slot.is_some_and(|slot| !slot.tombstone))
            }
            Keys::Span { from, to } => rank(to).saturating_sub(rank(from)),
            Keys::From(from) => self.tree.live() - rank(from),
            Keys::All => self.tree.live(),
        }
    }

    /// Up to `limit` keys of a range after `after`, in key order: for responses that are sent in
    /// parts.
    pub(super) fn page(
        &self,
        range: &Range,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Page, Refusal> {
        let revision = self.resolve_revision(range.revision, self.revision)?;
        let mut page = Page::default();
        let is_read = |found: &VersionRef<'_>| {
            after.is_some_and(|after| record::key_of(found.record) <= after)
        };
        for found in self.versions(&range.keys, after.unwrap_or(&[]), revision).skip_while(is_read)
        {
            if page.records.len() == limit {
                let last = page.records.last().map(record::key);
                page.last = last;
                break;
            }
            page.records.push(self.response_record(range, &found));
        }
        Ok(page)
    }

    fn response_record(&self, range: &Range, found: &VersionRef<'_>) -> Record {
        if range.keys_only {
            return record::without_value(found.record, range.target == SortTarget::Value);
        }
        self.history.share(found)
    }
}

fn is_within_filters(range: &Range, fields: &Fields<'_>) -> bool {
    let at_least = |filter: i64, value: i64| filter == 0 || value >= filter;
    let at_most = |filter: i64, value: i64| filter == 0 || value <= filter;
    at_most(range.max_mod, fields.modified)
        && at_least(range.min_mod, fields.modified)
        && at_most(range.max_create, fields.create)
        && at_least(range.min_create, fields.create)
}

/// Sorts by the range's target. Keys with equal values stay in ascending key order, even if the
/// sort order is descending. This equals etcd's result for up to twelve keys; for more, etcd's
/// order of equal keys is unspecified.
fn sort(range: &Range, found: &mut [VersionRef<'_>]) {
    let by = |one: &VersionRef<'_>, other: &VersionRef<'_>| {
        let (one, other) = (record::fields(one.record), record::fields(other.record));
        match range.target {
            SortTarget::Key => one.key.cmp(other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::Create => one.create.cmp(&other.create),
            SortTarget::Mod => one.modified.cmp(&other.modified),
            SortTarget::Value => one.value.cmp(other.value),
        }
    };
    match (range.target, range.order) {
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => {}
        (SortTarget::Key, SortOrder::Descend) => found.reverse(),
        (_, SortOrder::None | SortOrder::Ascend) => found.sort_by(by),
        (_, SortOrder::Descend) => found.sort_by(|one, other| by(other, one)),
    }
}
