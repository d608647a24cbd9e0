//! What clients do at this moment, for `etcdctl top`: the heaviest methods, prefixes and clients, and
//! the slowest calls.
//!
//! Calls are counted only while somebody looks: otherwise each costs a look at a flag.

mod heavy_hitters;

use super::audit::ClientInfo;
use crate::rpcs::{RPCS, Rpc};
use heavy_hitters::HeavyHitters;
use keel_core::Instant;
use keel_wire::messages::wire::tree::keelpb as pb;
use memchr::memchr_iter;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long calls are counted after the last look.
const COUNTED_FOR: Duration = Duration::from_secs(60);
/// How many prefixes, and how many clients are told apart.
const NAMES_MAX: usize = 256;
/// The levels of a prefix: for Kubernetes the root, the type and the namespace.
const LEVELS: usize = 3;
/// The longest prefix, in bytes.
const PREFIX_MAX: usize = 256;
/// How many slow calls are kept, and for how long.
const SLOWEST: usize = 10;
const SLOW_FOR: Duration = Duration::from_secs(30);

/// The counts of a member's calls; clones share them.
#[derive(Clone, Debug, Default)]
pub struct CallCounts(Arc<CountState>);

#[derive(Debug, Default)]
struct CountState {
    /// Whether somebody looks.
    wanted: AtomicBool,
    counts: Mutex<Option<LiveCounts>>,
}

#[derive(Debug)]
struct LiveCounts {
    begun: Instant,
    /// When the last look was.
    looked: Instant,
    /// Calls and bytes, by the position of a method in the table.
    methods: Vec<(u64, u64)>,
    prefixes: HeavyHitters<Vec<u8>>,
    clients: HeavyHitters<CallerName>,
    /// Whom the last call came from, and the calls and bytes that `clients` lacks of it. Calls come in
    /// runs, which spares most of them the search.
    caller: (CallerName, u64, u64),
    /// Until when each is kept, the slowest first.
    slowest: Vec<(Instant, pb::SlowCall)>,
    /// Until when a call has to take more than so many microseconds to be one of those.
    slow_above: (Instant, u64),
}

/// Whom calls are counted for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CallerName {
    address: String,
    user: Option<String>,
    certificate: Option<String>,
}

impl CallerName {
    fn is(&self, client: &ClientInfo, user: Option<&str>) -> bool {
        self.address == client.host
            && self.user.as_deref() == user
            && self.certificate == client.certificate
    }

    /// Becomes another name, in the same memory if it can.
    fn set(&mut self, client: &ClientInfo, user: Option<&str>) {
        client.host.clone_into(&mut self.address);
        if self.user.as_deref() != user {
            self.user = user.map(String::from);
        }
        client.certificate.clone_into(&mut self.certificate);
    }
}

/// Calls to count, or the progress of a stream.
pub(super) struct CountedCall<'a> {
    pub(super) rpc: &'static Rpc,
    pub(super) client: &'a ClientInfo,
    pub(super) user: Option<&'a str>,
    pub(super) calls: u64,
    pub(super) bytes: u64,
}

impl CallCounts {
    /// Whether calls are counted.
    pub(super) fn are_wanted(&self) -> bool {
        self.0.wanted.load(Ordering::Relaxed)
    }

    /// Counts calls for their method and client; `more` adds what else is known.
    pub(super) fn add(
        &self,
        now: Instant,
        call: &CountedCall<'_>,
        more: impl FnOnce(&mut PrefixCounts<'_>),
    ) {
        let mut counts = self.0.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(live) = counts.as_mut().filter(|live| now.since(live.looked) < COUNTED_FOR) else {
            *counts = None;
            self.0.wanted.store(false, Ordering::Relaxed);
            return;
        };
        let CountedCall { rpc, client, user, calls, bytes } = *call;
        let method = &mut live.methods[RPCS.element_offset(rpc).expect("all are in the table")];
        *method = (method.0 + calls, method.1 + bytes);
        if !live.caller.0.is(client, user) {
            live.end_run();
            live.caller.0.set(client, user);
        }
        live.caller.1 += calls;
        live.caller.2 += bytes;
        more(&mut PrefixCounts { live, now });
    }

    /// The counts since the first look, which begins them.
    pub(crate) fn look(&self, now: Instant) -> pb::TopResponse {
        let mut counts = self.0.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = counts.take().filter(|live| now.since(live.looked) < COUNTED_FOR);
        let live = counts.insert(kept.unwrap_or_else(|| LiveCounts::begin(now)));
        live.looked = now;
        live.end_run();
        self.0.wanted.store(true, Ordering::Relaxed);
        live.response(now)
    }
}

impl LiveCounts {
    fn begin(now: Instant) -> LiveCounts {
        LiveCounts {
            begun: now,
            looked: now,
            methods: vec![(0, 0); RPCS.len()],
            prefixes: HeavyHitters::new(NAMES_MAX),
            clients: HeavyHitters::new(NAMES_MAX),
            caller: Default::default(),
            slowest: Vec::new(),
            slow_above: (now, 0),
        }
    }

    /// Counts the last calls for their client.
    fn end_run(&mut self) {
        let (name, calls, bytes) = &mut self.caller;
        if (*calls, *bytes) != (0, 0) {
            self.clients.add(name, std::mem::take(calls), std::mem::take(bytes));
        }
    }

    fn response(&self, now: Instant) -> pb::TopResponse {
        let methods = RPCS.iter().zip(&self.methods).filter(|(_, counts)| **counts != (0, 0));
        let methods = methods.map(|(rpc, (calls, bytes))| pb::Tally {
            name: format!("/{}/{}", rpc.service, rpc.name).into(),
            calls: *calls,
            bytes: *bytes,
        });
        let prefixes = self.prefixes.heaviest().into_iter().map(|(prefix, tally)| pb::Tally {
            name: prefix.clone().into(),
            calls: tally.calls,
            bytes: tally.bytes,
        });
        let clients = self.clients.heaviest().into_iter().map(|(caller, tally)| {
            let CallerName { address, user, certificate } = caller.clone();
            let (user, certificate) = (user.unwrap_or_default(), certificate.unwrap_or_default());
            pb::ClientTally { address, user, certificate, calls: tally.calls, bytes: tally.bytes }
        });
        let recent = self.slowest.iter().filter(|(until, _)| now < *until);
        pb::TopResponse {
            counted_ms: u64::try_from(now.since(self.begun).as_millis()).unwrap_or(u64::MAX),
            methods: methods.collect(),
            prefixes: prefixes.collect(),
            clients: clients.collect(),
            slowest: recent.map(|(_, call)| call.clone()).collect(),
            held_back: Vec::new(),
        }
    }
}

/// Counts by key, and slow calls.
pub(super) struct PrefixCounts<'a> {
    live: &'a mut LiveCounts,
    now: Instant,
}

impl PrefixCounts<'_> {
    /// Counts a read or a write of a key, or of a range if `end` is not empty.
    pub(super) fn add_keys(&mut self, key: &[u8], end: &[u8], bytes: u64) {
        let prefix = if end.is_empty() { prefix(key) } else { range_prefix(key, end) };
        self.live.prefixes.add(prefix, 1, bytes);
    }

    /// Keeps a call if it is one of the slowest.
    pub(super) fn add_duration(&mut self, call: &CountedCall<'_>, key: &[u8], took: Duration) {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let (until, least) = self.live.slow_above;
        if self.now < until && microseconds <= least {
            return;
        }
        let slowest = &mut self.live.slowest;
        slowest.retain(|(until, _)| self.now < *until);
        let at = slowest.partition_point(|(_, other)| other.microseconds >= microseconds);
        let slow = pb::SlowCall {
            method: format!("/{}/{}", call.rpc.service, call.rpc.name),
            key: key.to_vec().into(),
            address: call.client.host.clone(),
            user: call.user.unwrap_or_default().to_owned(),
            microseconds,
        };
        slowest.insert(at, (self.now.after(SLOW_FOR), slow));
        slowest.truncate(SLOWEST);
        if let Some((_, last)) = slowest.get(SLOWEST - 1) {
            let first_gone = slowest.iter().map(|(until, _)| *until).min();
            self.live.slow_above = (first_gone.unwrap_or(self.now), last.microseconds);
        }
    }
}

/// The first levels of a key; the whole key if it has none.
fn prefix(key: &[u8]) -> &[u8] {
    let ends = memchr_iter(b'/', key.get(1..).unwrap_or_default()).map(|at| at + 2);
    let end = ends.take(LEVELS).last().unwrap_or(key.len());
    &key[..end.min(PREFIX_MAX)]
}

/// The first levels that all keys of a range have; empty if they have none in common. Where a range begins
/// says little: a client that reads in pages makes that key up.
fn range_prefix<'a>(key: &'a [u8], end: &[u8]) -> &'a [u8] {
    let covers = |prefix: &&[u8]| {
        let Some((last, front)) = prefix.split_last() else { return false };
        let is_behind_all =
            |(end, begin): (&u8, &[u8])| begin == front && last.checked_add(1) == Some(*end);
        end != [0] && (end.starts_with(prefix) || end.split_last().is_some_and(is_behind_all))
    };
    let shorter = |longer: &&'a [u8]| {
        let at =
            longer.get(1..longer.len().checked_sub(1)?)?.iter().rposition(|byte| *byte == b'/')?;
        Some(&longer[..at + 2])
    };
    std::iter::successors(Some(prefix(key)), shorter).find(covers).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpcs;

    #[test]
    fn a_prefix_has_three_levels() {
        for (key, expected) in [
            ("/registry/pods/default/web-1", "/registry/pods/default/"),
            ("/registry/leases/a/b/c", "/registry/leases/a/"),
            ("/bench/0001", "/bench/"),
            ("app/x", "app/"),
            ("plain", "plain"),
            ("/", "/"),
            ("", ""),
        ] {
            assert_eq!(prefix(key.as_bytes()), expected.as_bytes(), "{key}");
        }
    }

    #[test]
    fn a_range_counts_for_a_prefix_of_all_its_keys() {
        for (key, end, expected) in [
            ("/registry/pods/", "/registry/pods0", "/registry/pods/"),
            ("/registry/pods/a/web-1\0", "/registry/pods/a0", "/registry/pods/a/"),
            ("/registry/pods/a/web-1\0", "/registry/pods0", "/registry/pods/"),
            ("/registry/pods0", "/registry0", "/registry/"),
            ("/a/b", "/a/c", "/a/"),
            ("plain", "plaio", "plain"),
            ("/registry0", "\0", ""),
            ("\0", "\0", ""),
            ("/a/", "/c/", ""),
            ("", "a", ""),
        ] {
            let prefix = range_prefix(key.as_bytes(), end.as_bytes());
            assert_eq!(prefix, expected.as_bytes(), "{key:?} to {end:?}");
        }
    }

    #[test]
    fn each_call_counts_for_its_own_caller() {
        let counts = CallCounts::default();
        counts.look(Instant(0));
        // An address, a certificate and a user. Neighbours differ in one of them.
        let callers = [
            ("10.0.0.7:1", None, None),
            ("10.0.0.7:2", None, None),
            ("10.0.0.8:1", None, None),
            ("10.0.0.7:1", None, None),
            ("10.0.0.7:1", Some("api"), None),
            ("10.0.0.7:1", Some("api"), Some("ann")),
        ];
        for (bytes, (address, certificate, user)) in (1..).zip(callers) {
            let client = &ClientInfo::new(address, certificate);
            let call = CountedCall { rpc: &RPCS[0], client, user, calls: 1, bytes };
            counts.add(Instant(0), &call, |_| {});
        }
        let expected = [
            "10.0.0.7//: 3, 7",
            "10.0.0.7/api/ann: 1, 6",
            "10.0.0.7/api/: 1, 5",
            "10.0.0.8//: 1, 3",
        ];
        for _ in 0..2 {
            let seen = counts.look(Instant(0)).clients.into_iter().map(|tally| {
                let pb::ClientTally { address, certificate, user, calls, bytes } = tally;
                format!("{address}/{certificate}/{user}: {calls}, {bytes}")
            });
            assert_eq!(seen.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn calls_are_counted_while_somebody_looks() {
        let counts = CallCounts::default();
        let at = |seconds| Instant(0).after(Duration::from_secs(seconds));
        let rpc = rpcs::find_by_path("/etcdserverpb.KV/Put").map(|at| &rpcs::RPCS[at]);
        let client = ClientInfo::new("10.0.0.7:51234", None);
        let call = CountedCall {
            rpc: rpc.expect("a method"),
            client: &client,
            user: Some("ann"),
            calls: 1,
            bytes: 7,
        };
        let put = |seconds, millis| {
            counts.add(at(seconds), &call, |more| {
                more.add_keys(b"a/b", b"", 7);
                more.add_duration(&call, b"a/b", Duration::from_millis(millis));
            });
        };
        put(0, 1);
        assert!(!counts.are_wanted() && counts.look(at(1)).clients.is_empty());
        (0..20).for_each(|millis| put(2, millis));
        let seen = counts.look(at(3));
        assert_eq!(
            (seen.counted_ms, seen.methods[0].calls, seen.prefixes[0].bytes),
            (2000, 20, 140)
        );
        assert_eq!((seen.clients[0].address.as_str(), seen.clients[0].calls), ("10.0.0.7", 20));
        let slowest: Vec<u64> = seen.slowest.iter().map(|call| call.microseconds / 1000).collect();
        assert_eq!(slowest, [19, 18, 17, 16, 15, 14, 13, 12, 11, 10]);
        put(31, 5);
        assert!(counts.look(at(40)).slowest.is_empty(), "they ended long ago, or were too fast");
        put(40, 5);
        assert_eq!(counts.look(at(40)).slowest[0].microseconds, 5000, "now it is the slowest");
        put(100, 1);
        assert!(!counts.are_wanted(), "nobody has looked for a minute");
        assert_eq!(counts.look(at(101)).counted_ms, 0);
    }
}
