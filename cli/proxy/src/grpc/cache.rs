//! Cached responses, for reads that do not need the latest state. A response is valid until its
//! keys are changed through this proxy, as in etcd's. Other changes, such as the end of a lease, go unnoticed, so
//! after a second it is only a fallback for a cluster that does not answer.

use bytes::Bytes;
use keel_core::Keys;
use keel_host::Stop;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// How long a response is served without asking the cluster.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// Maximum number of responses, as in etcd.
const ANSWERS_MAX: usize = 2048;
/// The most bytes of all requests and responses, and of one pair.
const BYTES_MAX: usize = 16 << 20;
const PAIR_BYTES_MAX: usize = 256 << 10;
/// Number of changes that are remembered for pending reads.
const CHANGES_MAX: usize = 1024;
/// The bytes of keys beyond which a change is not remembered, and spoils all pending reads instead.
const CHANGE_BYTES_MAX: usize = 2048;

/// Responses by request.
#[derive(Debug, Default)]
pub(super) struct Cache {
    answers: BTreeMap<Bytes, CachedResponse>,
    bytes: usize,
    /// Requests by the time of their last use.
    turns: BTreeMap<u64, Bytes>,
    turn: u64,
    /// Requests for a single key, by key: most requests are, and most changes concern one key.
    single: BTreeMap<Bytes, Vec<Bytes>>,
    /// Requests for a range, all of which a change has to go through.
    ranges: BTreeMap<Bytes, Keys>,
    /// The latest changes, and the number of those that were dropped before them.
    changes: VecDeque<Keys>,
    forgotten: u64,
    /// The highest revision of a compaction through this proxy.
    compacted: i64,
}

#[derive(Debug)]
struct CachedResponse {
    message: Bytes,
    arrived: Instant,
    /// How long the cluster took for it.
    latency: Duration,
    refresh: Option<Refresh>,
    turn: u64,
    /// The keys that it depends on; `None` if it cannot change.
    keys: Option<Keys>,
}

/// The one read that replaces a stale response.
#[derive(Clone, Debug)]
pub(super) struct Refresh {
    pub(super) ended: Stop,
    /// From then on the stale response is served meanwhile.
    pub(super) overdue: Instant,
}

/// The result of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CacheLookup {
    /// The cached response.
    Answer(Bytes),
    /// The requested revision is compacted.
    Compacted,
    /// There is no response in the cache.
    Nothing,
}

/// When a read began: its response must not be cached if its keys have changed since.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadStart {
    changes: u64,
    at: Instant,
}

impl Cache {
    /// The number of cached responses.
    pub(super) fn len(&self) -> usize {
        self.answers.len()
    }

    /// Looks up a request for a revision; zero is the latest.
    pub(super) fn find(&mut self, request: &Bytes, revision: i64) -> CacheLookup {
        if revision > 0 && revision < self.compacted {
            self.forget(request);
            return CacheLookup::Compacted;
        }
        let Some(answer) = self.answers.get_mut(request) else { return CacheLookup::Nothing };
        self.turn += 1;
        self.turns.remove(&std::mem::replace(&mut answer.turn, self.turn));
        self.turns.insert(self.turn, request.clone());
        CacheLookup::Answer(answer.message.clone())
    }

    /// The refresh of the response to a request, if that is stale. `start` is called unless one is running.
    pub(super) fn refresh(
        &mut self,
        request: &Bytes,
        now: Instant,
        start: impl FnOnce(Refresh),
    ) -> Option<Refresh> {
        let answer = self.answers.get_mut(request).filter(|it| now >= it.arrived + FRESH_FOR)?;
        if answer.refresh.as_ref().is_none_or(|it| it.ended.is_triggered()) {
            let overdue = now + FRESH_FOR / 2 + 2 * answer.latency;
            start(answer.refresh.insert(Refresh { ended: Stop::new(), overdue }).clone());
        }
        answer.refresh.clone()
    }

    /// Marks the beginning of a read.
    pub(super) fn begin(&self) -> ReadStart {
        ReadStart { changes: self.forgotten + self.changes.len() as u64, at: Instant::now() }
    }

    /// Caches the response to a read that began at `began`.
    pub(super) fn keep(
        &mut self,
        began: ReadStart,
        request: Bytes,
        keys: Keys,
        revision: i64,
        message: &[u8],
    ) {
        if revision > 0 && revision < self.compacted || !self.holds_since(began, &keys, revision) {
            return;
        }
        self.forget(&request);
        let bytes = request.len() + message.len();
        if bytes > PAIR_BYTES_MAX {
            return;
        }
        while self.answers.len() >= ANSWERS_MAX || self.bytes + bytes > BYTES_MAX {
            let Some((_, oldest)) = self.turns.pop_first() else { break };
            self.forget(&oldest);
        }
        // A response for a given revision never changes.
        let keys = (revision <= 0).then_some(keys);
        match &keys {
            Some(Keys::One(key)) => {
                self.single.entry(key.clone()).or_default().push(request.clone());
            }
            Some(keys) => {
                self.ranges.insert(request.clone(), keys.clone());
            }
            None => {}
        }
        self.turn += 1;
        self.turns.insert(self.turn, request.clone());
        self.bytes += bytes;
        // A copy, since the message may be part of a larger buffer.
        let message = Bytes::copy_from_slice(message);
        let (arrived, latency) = (Instant::now(), began.at.elapsed());
        self.answers.insert(
            request,
            CachedResponse { message, arrived, latency, refresh: None, turn: self.turn, keys },
        );
    }

    /// Whether the response to a read is still valid, since its keys have not changed.
    fn holds_since(&self, began: ReadStart, keys: &Keys, revision: i64) -> bool {
        let Some(known) = began.changes.checked_sub(self.forgotten) else { return revision > 0 };
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        revision > 0 || !self.changes.iter().skip(known).any(|changed| meet(changed, keys))
    }

    /// Drops all responses that depend on these keys, which have changed or may have.
    pub(super) fn change(&mut self, keys: Keys) {
        let mut stale: Vec<Bytes> = match &keys {
            Keys::One(key) => self.single.get(key).cloned().unwrap_or_default(),
            keys => {
                let from = Bytes::copy_from_slice(keys.start());
                let single = self.single.range(from..).take_while(|(key, _)| keys.contain(key));
                single.flat_map(|(_, requests)| requests.clone()).collect()
            }
        };
        let ranges = self.ranges.iter().filter(|(_, read)| meet(&keys, read));
        stale.extend(ranges.map(|(request, _)| request.clone()));
        stale.iter().for_each(|request| self.forget(request));
        let end = if let Keys::Span { to, .. } = &keys { to.len() } else { 0 };
        let kept = if keys.start().len() + end > CHANGE_BYTES_MAX { 0 } else { CHANGES_MAX };
        self.changes.push_back(keys);
        while self.changes.len() > kept {
            self.changes.pop_front();
            self.forgotten += 1;
        }
    }

    /// Records a compaction: older revisions cannot be read any more.
    pub(super) fn compact(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision);
    }

    /// Drops the response to a request.
    pub(super) fn forget(&mut self, request: &Bytes) {
        let Some(answer) = self.answers.remove(request) else { return };
        self.turns.remove(&answer.turn);
        self.bytes -= request.len() + answer.message.len();
        match answer.keys {
            Some(Keys::One(key)) => {
                if let Some(requests) = self.single.get_mut(&key) {
                    requests.retain(|one| one != request);
                    if requests.is_empty() {
                        self.single.remove(&key);
                    }
                }
            }
            Some(_) => {
                self.ranges.remove(request);
            }
            None => {}
        }
    }
}

/// Whether two ranges have a key in common.
fn meet(one: &Keys, other: &Keys) -> bool {
    let begins_before = |keys: &Keys, end: &Keys| match end {
        Keys::Span { to, .. } => keys.start() < to.as_ref(),
        _ => true,
    };
    match (one, other) {
        (Keys::One(key), keys) | (keys, Keys::One(key)) => keys.contain(key),
        _ => begins_before(one, other) && begins_before(other, one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from: &'static str, to: &'static str) -> Keys {
        Keys::Span { from: from.into(), to: to.into() }
    }

    /// A cache with responses for `b`, for `a` to `c`, for everything from `c` on, and for `b` at
    /// revision 5.
    fn cache() -> Cache {
        let mut cache = Cache::default();
        let reads = [
            ("b", Keys::One("b".into()), 0),
            ("a-c", span("a", "c"), 0),
            ("c-", Keys::From("c".into()), 0),
            ("b@5", Keys::One("b".into()), 5),
        ];
        for (name, keys, revision) in reads {
            cache.keep(cache.begin(), name.into(), keys, revision, name.as_bytes());
        }
        cache
    }

    fn kept(mut cache: Cache) -> String {
        let names = ["b", "a-c", "c-", "b@5"];
        let there = |name: &&'static str| cache.find(&(*name).into(), 0) != CacheLookup::Nothing;
        names.into_iter().filter(there).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_change_ends_the_answers_that_it_touches() {
        let table = [
            (Keys::One("b".into()), "c- b@5"),
            (Keys::One("a".into()), "b c- b@5"),
            (Keys::One("c".into()), "b a-c b@5"),
            (span("b", "c"), "c- b@5"),
            (span("bb", "d"), "b b@5"),
            (Keys::From("d".into()), "b a-c b@5"),
            (Keys::All, "b@5"),
        ];
        for (change, left) in table {
            let mut cache = cache();
            cache.change(change.clone());
            assert_eq!(kept(cache), left, "{change:?}");
        }
    }

    #[test]
    fn an_answer_from_before_a_change_is_not_kept_behind_it() {
        let mut cache = Cache::default();
        let keys = || Keys::One("a".into());
        let (early, name) = (cache.begin(), Bytes::from("a"));
        cache.change(keys());
        cache.keep(early, name.clone(), keys(), 0, &name);
        assert_eq!(cache.find(&name, 0), CacheLookup::Nothing);
        cache.keep(early, name.clone(), keys(), 7, &name);
        assert_eq!(
            cache.find(&name, 7),
            CacheLookup::Answer(name.clone()),
            "a revision never changes"
        );
        for _ in 0..=CHANGES_MAX {
            cache.change(Keys::One("b".into()));
        }
        cache.keep(early, "other".into(), Keys::One("c".into()), 0, &name);
        assert_eq!(
            cache.find(&"other".into(), 0),
            CacheLookup::Nothing,
            "nobody knows what changed"
        );
    }

    #[test]
    fn what_is_asked_least_goes_first_and_nothing_stays_behind() {
        let mut cache = Cache::default();
        let name = |n: usize| Bytes::from(format!("{n:05}"));
        for n in 0..ANSWERS_MAX {
            cache.keep(cache.begin(), name(n), Keys::One(name(n)), 0, &name(n));
        }
        cache.find(&name(0), 0);
        cache.keep(cache.begin(), name(ANSWERS_MAX), Keys::All, 0, &name(0));
        assert_eq!(cache.len(), ANSWERS_MAX);
        assert_eq!(cache.find(&name(1), 0), CacheLookup::Nothing);
        assert_eq!(cache.find(&name(0), 0), CacheLookup::Answer(name(0)));
        cache.change(Keys::All);
        assert!(cache.turns.is_empty() && cache.single.is_empty() && cache.ranges.is_empty());
    }

    #[test]
    fn what_is_compacted_is_not_answered() {
        let mut cache = cache();
        cache.compact(6);
        assert_eq!(cache.find(&"b@5".into(), 5), CacheLookup::Compacted);
        assert_eq!(cache.len(), 3);
    }

    #[test]
    fn large_answers_displace_more_and_the_largest_are_not_kept() {
        let (mut cache, large) = (Cache::default(), vec![0; PAIR_BYTES_MAX]);
        for name in (0..100).map(|n| Bytes::from(format!("{n:02}"))) {
            cache.keep(cache.begin(), name, Keys::All, 0, &large[2..]);
        }
        assert_eq!(cache.len(), BYTES_MAX / PAIR_BYTES_MAX);
        cache.keep(cache.begin(), "99".into(), Keys::All, 0, &large);
        assert_eq!(cache.find(&"99".into(), 0), CacheLookup::Nothing);
    }

    #[test]
    fn an_answer_is_stale_after_a_second_and_has_one_refresh_at_a_time() {
        let (before, mut cache, mut started) = (Instant::now(), cache(), 0);
        let mut refresh = |at| cache.refresh(&"b".into(), at, |_| started += 1);
        assert!(refresh(before + FRESH_FOR / 2).is_none());
        let first = refresh(Instant::now() + FRESH_FOR).expect("it is stale");
        assert!(refresh(first.overdue).is_some_and(|it| it.overdue == first.overdue));
        first.ended.trigger();
        assert!(refresh(first.overdue).is_some_and(|it| it.overdue > first.overdue));
        assert_eq!(started, 2);
    }
}
