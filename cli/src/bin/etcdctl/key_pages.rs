//! Reads many keys in pages.
//!
//! A server counts every key of the range that a request names, whatever the request's limit is. If
//! each page named all keys that are left, a large store would be counted a thousand times, and other
//! clients would wait. So [`NextRange`] names no more than it has to.

use super::client::CtlClient;
use super::keys::{bytes, is_serializable};
use super::watch::COMPACTED;
use keel_tools::exit::ExitError;
use keel_tools::key_levels::behind_prefix;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::ffi::OsString;

/// The prefix that a command takes as its only argument, and may lack.
pub(super) fn prefix_of(command: &str, words: &[OsString]) -> Result<Vec<u8>, ExitError> {
    match words {
        [] => Ok(Vec::new()),
        [prefix] => Ok(bytes(prefix)),
        _ => Err(ExitError::arguments(format!("{command} command needs at most 1 argument"))),
    }
}

/// The limits of a page with values: the first one's, and the highest, in keys. Sizes are known only
/// afterwards, and large values may follow small ones.
const PAGE: (u64, u64) = (16, 250);
/// The size that a page with values should have, in bytes. A server reads it within a few milliseconds, and
/// serves other clients before the next one.
const PAGE_BYTES: u64 = 256 * 1024;

/// A read under way.
pub(super) struct KeyPages<'a> {
    client: &'a CtlClient,
    /// What the requests have in common.
    request: pb::RangeRequest,
    range: NextRange,
    /// Whether each page is read at the newest revision, and not all at the first one's.
    is_current: bool,
    /// The limit of the next page with values.
    limit: u64,
    /// Of the first response, which tells the revision of all.
    pub(super) header: pb::ResponseHeader,
    /// The number of keys with the prefix.
    pub(super) total: i64,
}

impl<'a> KeyPages<'a> {
    pub(super) fn new(
        client: &'a CtlClient,
        prefix: &[u8],
        consistency: &str,
        keys_only: bool,
    ) -> Result<KeyPages<'a>, ExitError> {
        let serializable = is_serializable(consistency)?;
        let request = pb::RangeRequest { serializable, keys_only, ..Default::default() };
        Ok(KeyPages::of(client, request, NextRange::of_prefix(prefix, MANY)))
    }

    /// Reads the keys that a request with this key and range end selects, each page at the newest revision: so
    /// no compaction ends a read that takes long.
    pub(super) fn current(client: &'a CtlClient, key: &[u8], range_end: &[u8]) -> KeyPages<'a> {
        let end = match range_end {
            [] => Some([key, &[0]].concat()),
            [0] => None,
            end => Some(end.to_vec()),
        };
        let range = NextRange { next: Some(key.to_vec()), end, common: 0, step: 1, many: MANY };
        let pages = KeyPages::of(client, pb::RangeRequest::default(), range);
        KeyPages { is_current: true, ..pages }
    }

    fn of(client: &'a CtlClient, request: pb::RangeRequest, range: NextRange) -> KeyPages<'a> {
        let header = pb::ResponseHeader::default();
        KeyPages { client, request, range, is_current: false, limit: PAGE.0, header, total: 0 }
    }

    /// The next keys with their values, as many as a server reads quickly; `None` after the last.
    pub(super) async fn next_with_values(
        &mut self,
    ) -> Result<Option<pb::RangeResponse>, ExitError> {
        let page = self.next(i64::try_from(self.limit).unwrap_or(i64::MAX)).await?;
        if let Some(page) = &page {
            let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
            let fitting = PAGE_BYTES * page.kvs.len() as u64 / (bytes as u64).max(1);
            self.limit = fitting.clamp(1, PAGE.1.min(2 * self.limit));
        }
        Ok(page)
    }

    /// The next keys, at most `limit` of them; `None` after the last. Each page has the whole time of a
    /// command.
    pub(super) async fn next(
        &mut self,
        limit: i64,
    ) -> Result<Option<pb::RangeResponse>, ExitError> {
        while let Some((key, end)) = self.range.bounds() {
            let range_end = end.unwrap_or_else(|| vec![0]).into();
            let request =
                pb::RangeRequest { key: key.into(), range_end, limit, ..self.request.clone() };
            let page = self.client.short(self.client.kv().await?.range(request)).await;
            let page = page.map_err(compacted_meanwhile)?;
            if self.header.revision == 0 {
                self.header = page.header.unwrap_or_default();
                self.total = page.count;
            }
            if !self.is_current {
                self.request.revision = self.header.revision;
            }
            let keys = page.kvs.first().zip(page.kvs.last());
            let keys = keys.map(|(first, last)| (&first.key[..], &last.key[..]));
            let is_full = 2 * page.kvs.len() as i64 >= limit;
            self.range.advance(keys, page.more.then_some(page.count), is_full);
            if !page.kvs.is_empty() {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// Leaves out the keys before this one.
    pub(super) fn skip_to(&mut self, key: &[u8]) {
        self.range.skip_to(Some(key.to_vec()));
    }

    /// Leaves out what is left of the keys with a prefix.
    pub(super) fn skip(&mut self, prefix: &[u8]) {
        self.range.skip_to(end_of(prefix));
    }
}

/// Says what to do if a revision that is being read is compacted.
pub(super) fn compacted_meanwhile(failed: ExitError) -> ExitError {
    match failed.line == COMPACTED {
        true => failed.behind("the revision was compacted while it was read; try again"),
        false => failed,
    }
}

/// How many keys a server may count for a page without delay for others.
const MANY: i64 = 10_000;

/// What the next request reads: from the first key that is left up to the end of all, or only those
/// that begin like it.
struct NextRange {
    /// The first key that is left; `None` at the end.
    next: Option<Vec<u8>>,
    /// The end of all keys to read; `None` if there are no others behind them.
    end: Option<Vec<u8>>,
    /// How many first bytes the keys of a request have in common with `next`.
    common: usize,
    /// How many bytes fewer that will be after a request that finds little.
    step: usize,
    /// A range with more keys than this is followed by a narrower one.
    many: i64,
}

impl NextRange {
    fn of_prefix(prefix: &[u8], many: i64) -> NextRange {
        // The smallest key is one zero byte.
        let next = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        NextRange { next: Some(next), end: end_of(prefix), common: 0, step: 1, many }
    }

    /// The first key and the end of the next request.
    fn bounds(&self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let next = self.next.clone()?;
        let near = end_of(&next[..self.common.min(next.len())]);
        let end = match (near, &self.end) {
            (Some(near), Some(end)) => Some(near.min(end.clone())),
            (near, end) => near.or_else(|| end.clone()),
        };
        Some((next, end))
    }

    /// Goes on behind a response: its first and last key, the number of keys in its range if there are
    /// more than it has, and whether it has about as many as were wanted.
    fn advance(&mut self, keys: Option<(&[u8], &[u8])>, more: Option<i64>, is_full: bool) {
        let Some((next, end)) = self.bounds() else { return };
        if let (Some((first, last)), Some(count)) = (keys, more) {
            if count > self.many {
                let same = first.iter().zip(last).take_while(|(a, b)| a == b).count();
                self.common = same.max(self.common + 1);
            }
            self.step = 1;
            self.next = Some([last, &[0]].concat());
            return;
        }
        if is_full {
            self.step = 1;
        } else {
            self.common = self.common.min(next.len()).saturating_sub(self.step);
            self.step *= 2;
        }
        self.next = end.filter(|next| self.end.as_ref().is_none_or(|end| next < end));
    }

    /// Leaves out the keys before one, or all.
    fn skip_to(&mut self, key: Option<Vec<u8>>) {
        let Some(next) = self.next.take() else { return };
        let behind = key.map(|key| key.max(next));
        self.next = behind.filter(|next| self.end.as_ref().is_none_or(|end| next < end));
    }
}

/// The first key behind all that have a prefix; `None` if there is none.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    Some(behind_prefix(prefix)).filter(|end| *end != [0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::ops::Bound;

    /// What reading a set of keys took.
    #[derive(Debug, Default)]
    struct ReadCosts {
        requests: usize,
        /// Keys that the server has counted.
        counted: usize,
    }

    /// Reads all keys with a prefix as a server would serve them.
    fn read(
        keys: &BTreeSet<Vec<u8>>,
        prefix: &[u8],
        limit: usize,
        many: i64,
    ) -> (Vec<Vec<u8>>, ReadCosts) {
        let (mut found, mut costs) = (Vec::new(), ReadCosts::default());
        let mut range = NextRange::of_prefix(prefix, many);
        while let Some((next, end)) = range.bounds() {
            assert!(end.as_ref().is_none_or(|end| next < *end), "a range is not empty: {next:?}");
            let end = end.map_or(Bound::Unbounded, Bound::Excluded);
            let count = keys.range((Bound::Included(next.clone()), end.clone())).count();
            let page: Vec<_> =
                keys.range((Bound::Included(next), end)).take(limit).cloned().collect();
            let ends = page.first().zip(page.last()).map(|(a, b)| (&a[..], &b[..]));
            let more = (count > page.len()).then_some(count as i64);
            range.advance(ends, more, 2 * page.len() >= limit);
            costs.requests += 1;
            costs.counted += count;
            found.extend(page);
        }
        (found, costs)
    }

    #[test]
    fn every_key_is_read_once_and_in_order() {
        let mut seed = 7_u64;
        let mut random = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % below
        };
        for round in 0..200 {
            let bytes = [0, 1, b'/', b'a', 0xfe, 0xff];
            let key = |random: &mut dyn FnMut(u64) -> u64| -> Vec<u8> {
                (0..=random(5)).map(|_| bytes[random(6) as usize]).collect()
            };
            let keys: BTreeSet<Vec<u8>> = (0..random(300)).map(|_| key(&mut random)).collect();
            for prefix in [Vec::new(), key(&mut random)] {
                let expected: Vec<_> =
                    keys.iter().filter(|key| key.starts_with(&prefix)).cloned().collect();
                assert_eq!(read(&keys, &prefix, 3, 5).0, expected, "round {round}, {prefix:?}");
            }
        }
    }

    #[test]
    fn a_large_store_is_not_counted_for_each_page() {
        let name = |n: usize| match n % 3 {
            0 => format!("/registry/pods/ns-{}/pod-{n:08}", n % 50),
            1 => format!("/registry/events/default/{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            _ => format!("/registry/leases/node-{n}"),
        };
        let keys: BTreeSet<Vec<u8>> = (0..60_000).map(|n| name(n).into_bytes()).collect();
        let (found, costs) = read(&keys, b"", 500, 5000);
        assert_eq!(found.len(), keys.len());
        assert!(costs.requests < 3 * keys.len() / 500, "{costs:?}");
        assert!(costs.counted < 15 * keys.len(), "{costs:?}");
    }
}
