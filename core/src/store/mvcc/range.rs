//! Range reads with all of etcd's options: which versions a response has, and in which order.

use super::history::VersionRef;
use super::list::{Selection, Source};
use super::record::{self, Fields};
use super::state::State;
use super::visit::{Moment, Present};
use crate::basics::steps::{Pace, at_once};
use crate::command::{Keys, Range, RangeReply, Record, Refusal, SortOrder, SortTarget};
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;

/// Part of a range, and where to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The versions found, in key order.
    pub records: Vec<Record>,
    /// The last key of the page if more may follow: pass it as `after` for the next page.
    pub last: Option<Bytes>,
}

/// The versions of a response.
pub(super) struct Selected {
    pub(super) selection: Selection,
    /// Whether the limit has left out some.
    pub(super) more: bool,
    /// The number of keys in the range, if all were visited.
    count: Option<u64>,
}

/// A version's place in a sorted response. Keys with equal values stay in ascending key order, even if the
/// sort order is descending. This equals etcd's result for up to twelve keys; for more, etcd's order of equal
/// keys is unspecified.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortedVersion<'a> {
    by: SortValue<'a>,
    /// Its place in key order.
    nth: usize,
    position: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortValue<'a> {
    Number(i64),
    Ascending(&'a [u8]),
    Descending(Reverse<&'a [u8]>),
}

impl State {
    /// Reads a range at once.
    pub(super) fn range(&self, range: &Range, present: Present) -> Result<RangeReply, Refusal> {
        if let Keys::One(key) = &range.keys {
            let found = self.version(key, self.moment_of(range.revision, present)?);
            let wanted = found.filter(|found| !range.count_only && passes_filters(range, found));
            let records = wanted.iter().map(|found| self.response_record(range, found)).collect();
            let count = i64::from(found.is_some());
            return Ok(RangeReply { revision: present.revision, records, more: false, count });
        }
        let (reply, selection) =
            at_once(async |pace| self.outline_range(range, present, pace).await)?;
        Ok(RangeReply { records: selection.into_records(self), ..reply })
    }

    /// The response to a range without its records, and where those are.
    pub(super) async fn outline_range(
        &self,
        range: &Range,
        present: Present,
        pace: &mut Pace,
    ) -> Result<(RangeReply, Selection), Refusal> {
        let moment = self.moment_of(range.revision, present)?;
        let Selected { selection, more, count } = self.select(range, moment, pace).await;
        let count = match count {
            Some(count) => count,
            None => self.count(&range.keys, moment, pace).await,
        };
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        Ok((RangeReply { revision: present.revision, records: Vec::new(), more, count }, selection))
    }

    /// Finds the versions of a response.
    pub(super) async fn select(&self, range: &Range, moment: Moment, pace: &mut Pace) -> Selected {
        if range.count_only {
            return Selected { selection: Selection::default(), more: false, count: None };
        }
        match is_in_key_order(range) {
            true => self.select_in_key_order(range, moment, pace).await,
            false => self.select_sorted(range, moment, pace).await,
        }
    }

    /// Only measures the versions: whoever reads them visits the keys again.
    async fn select_in_key_order(
        &self,
        range: &Range,
        moment: Moment,
        pace: &mut Pace,
    ) -> Selected {
        let mut selection = Selection::of(range, Source::Index { moment, after: None });
        let (mut count, mut last) = (0, None);
        for key in self.visit(&range.keys, &[], moment) {
            pace.visit(0).await;
            let Some(found) = key.version else { continue };
            count += 1;
            if !passes_filters(range, &found) {
                continue;
            }
            if selection.len() == limit(range) {
                selection.last_key = last.map(Bytes::copy_from_slice);
                return Selected { selection, more: true, count: None };
            }
            selection.add(&found);
            last = Some(key.key);
        }
        Selected { selection, more: false, count: Some(count) }
    }

    /// Keeps the first versions in a heap, so a limit bounds the memory.
    async fn select_sorted(&self, range: &Range, moment: Moment, pace: &mut Pace) -> Selected {
        let limit = limit(range);
        let count = self.count(&range.keys, moment, pace).await;
        let most = usize::try_from(count).map_or(limit, |count| count.min(limit));
        let heap_bytes = (most + 1) * size_of::<SortedVersion<'_>>();
        pace.allocate(heap_bytes + most * size_of::<u64>()).await;
        let (mut first, mut nth) = (BinaryHeap::with_capacity(most + 1), 0);
        for key in self.visit(&range.keys, &[], moment) {
            let Some(found) = key.version.filter(|found| passes_filters(range, found)) else {
                pace.visit(0).await;
                continue;
            };
            let by = sort_value(range, &record::fields(found.record), nth);
            first.push(SortedVersion { by, nth, position: found.position });
            if first.len() > limit {
                first.pop();
            }
            nth += 1;
            pace.visit(compared_bytes(range, &found)).await;
        }
        let mut selection = Selection::of(range, Source::default());
        let mut positions = Vec::with_capacity(first.len());
        while let Some(SortedVersion { position, .. }) = first.pop() {
            let found = self.history.get(position).expect("the version was found above");
            selection.add(&found);
            positions.push(position);
            pace.visit(compared_bytes(range, &found)).await;
        }
        pace.free(heap_bytes);
        selection.source = Source::Positions(positions);
        Selected { selection, more: nth > limit, count: Some(count) }
    }

    /// Up to `limit` keys of a range after `after`, in key order: for responses that are sent in
    /// parts.
    pub(super) fn page(
        &self,
        range: &Range,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Page, Refusal> {
        let moment = self.moment_of(range.revision, self.present())?;
        let mut page = Page::default();
        let unread = self.visit(&range.keys, after.unwrap_or(&[]), moment);
        for found in unread.filter(|key| Some(key.key) != after).filter_map(|key| key.version) {
            if page.records.len() == limit {
                page.last = page.records.last().map(record::key);
                break;
            }
            page.records.push(self.response_record(range, &found));
        }
        Ok(page)
    }

    pub(super) fn response_record(&self, range: &Range, found: &VersionRef<'_>) -> Record {
        if range.keys_only {
            return record::without_value(found.record, true);
        }
        self.history.share(found)
    }
}

/// The most versions in a response.
pub(super) fn limit(range: &Range) -> usize {
    usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

pub(super) fn is_in_key_order(range: &Range) -> bool {
    range.target == SortTarget::Key && range.order != SortOrder::Descend
}

pub(super) fn is_filtered(range: &Range) -> bool {
    [range.min_mod, range.max_mod, range.min_create, range.max_create] != [0; 4]
}

pub(super) fn passes_filters(range: &Range, found: &VersionRef<'_>) -> bool {
    if !is_filtered(range) {
        return true;
    }
    let fields = record::fields(found.record);
    let at_least = |filter: i64, value: i64| filter == 0 || value >= filter;
    let at_most = |filter: i64, value: i64| filter == 0 || value <= filter;
    at_most(range.max_mod, fields.modified)
        && at_least(range.min_mod, fields.modified)
        && at_most(range.max_create, fields.create)
        && at_least(range.min_create, fields.create)
}

/// What the `nth` version in key order is sorted by.
fn sort_value<'a>(range: &Range, fields: &Fields<'a>, nth: usize) -> SortValue<'a> {
    let descends = range.order == SortOrder::Descend;
    let number = match range.target {
        SortTarget::Value if descends => return SortValue::Descending(Reverse(fields.value)),
        SortTarget::Value => return SortValue::Ascending(fields.value),
        SortTarget::Key => i64::try_from(nth).unwrap_or(i64::MAX),
        SortTarget::Version => fields.version,
        SortTarget::Create => fields.create,
        SortTarget::Mod => fields.modified,
    };
    SortValue::Number(if descends { !number } else { number })
}

/// The bytes that placing a version in the heap may compare.
fn compared_bytes(range: &Range, found: &VersionRef<'_>) -> usize {
    if range.target == SortTarget::Value { found.record.len() * 16 } else { 0 }
}
