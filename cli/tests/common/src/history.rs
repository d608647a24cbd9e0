//! The operations of clients, and a check that they are linearizable.
//!
//! etcd reveals the order: each write has a revision, and each read returns the revision that it
//! saw. So there is no search for an order: the given one is checked against the values and against
//! real time. The simulator's search, which does not know of revisions, gives a second opinion.

use crate::calls::{CALL_TIMEOUT, POLL_INTERVAL, TIMEOUT, call, put_request, retry};
use keel_core::LeaseId;
use keel_sim::history::{self as simulated, Call, Outcome};
use keel_sim::invariants;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// An operation that got a response.
#[derive(Clone, Debug)]
pub struct Completed {
    /// When its request was sent.
    pub begun: Instant,
    /// When its response came.
    pub ended: Instant,
    /// The number of its key.
    pub key: usize,
    /// The revision of the write, or the newest one that the read could see.
    pub revision: i64,
    /// What it did.
    pub effect: Effect,
}

/// What an operation wrote or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The value that was written.
    Write(String),
    /// The value that was read, and its revision.
    Read(Option<(String, i64)>),
}

/// A write without a response: it may have been applied.
#[derive(Clone, Copy, Debug)]
pub struct Unanswered {
    /// When its request was sent.
    pub begun: Instant,
    /// The number of its key.
    pub key: usize,
}

/// The operations of clients, which continue until they are stopped.
#[derive(Clone, Default)]
pub struct History {
    completed: Rc<RefCell<Vec<Completed>>>,
    /// By the value of the write.
    unanswered: Rc<RefCell<BTreeMap<String, Unanswered>>>,
    stop: Rc<Cell<bool>>,
    /// Until when clients do not pause between their operations.
    hurry_until: Rc<Cell<Option<Instant>>>,
    addrs: Rc<RefCell<Vec<String>>>,
}

/// Number of keys that clients share.
const KEYS: usize = 5;
/// How long clients stay at full speed after a test has waited for them: through its next fault and the election.
const HURRY: Duration = Duration::from_secs(2);
/// Their pause at other times, which leaves the cores to other tests.
const PAUSE: Duration = Duration::from_millis(100);

impl History {
    /// Starts a number of clients on these members.
    pub fn begin(addrs: Vec<String>, clients: usize) -> History {
        let history = History::default();
        history.move_to(addrs);
        for client in 0..clients {
            tokio::task::spawn_local(history.clone().client(client));
        }
        history
    }

    /// From now on clients use these members.
    pub fn move_to(&self, addrs: Vec<String>) {
        *self.addrs.borrow_mut() = addrs;
    }

    async fn client(self, client: usize) {
        for turn in 0.. {
            if self.stop.get() {
                return;
            }
            if self.hurry_until.get().is_none_or(|until| until < Instant::now()) {
                tokio::time::sleep(PAUSE).await;
            }
            let addr = {
                let addrs = self.addrs.borrow();
                addrs[(client + turn) % addrs.len()].clone()
            };
            let key = (client * 3 + turn) % KEYS;
            if turn % 3 == 0 {
                self.read(&addr, key).await;
            } else {
                self.write(&addr, key, format!("{client}-{turn}")).await;
            }
        }
    }

    async fn write(&self, addr: &str, key: usize, value: String) {
        let begun = Instant::now();
        let request = put_request(&name(key), &value);
        match call::<pb::PutResponse>(addr, "/etcdserverpb.KV/Put", &request).await {
            Ok(put) => self.complete(begun, key, put.header, Effect::Write(value)),
            Err(_) => {
                self.unanswered.borrow_mut().insert(value, Unanswered { begun, key });
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn read(&self, addr: &str, key: usize) {
        let begun = Instant::now();
        let request = pb::RangeRequest { key: name(key).into(), ..Default::default() };
        let Ok(range) = call::<pb::RangeResponse>(addr, "/etcdserverpb.KV/Range", &request).await
        else {
            return tokio::time::sleep(POLL_INTERVAL).await;
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let read = range.kvs.first().map(|kv| (text(&kv.value), kv.mod_revision));
        self.complete(begun, key, range.header, Effect::Read(read));
    }

    fn complete(
        &self,
        begun: Instant,
        key: usize,
        header: Option<pb::ResponseHeader>,
        effect: Effect,
    ) {
        let revision = header.expect("a response has a header").revision;
        let ended = Instant::now();
        self.completed.borrow_mut().push(Completed { begun, ended, key, revision, effect });
    }

    /// Waits for a number of further responses.
    pub async fn wait_for_more(&self, responses: usize) {
        let wanted = self.completed.borrow().len() + responses;
        let begun = Instant::now();
        while self.completed.borrow().len() < wanted {
            assert!(begun.elapsed() < TIMEOUT, "clients get no responses any more");
            self.hurry_until.set(Some(Instant::now() + HURRY));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Lets time pass in which nothing happens to the cluster. Clients are back at full speed on return.
    pub async fn let_pass(&self, span: Duration) {
        self.hurry_until.set(None);
        tokio::time::sleep(span).await;
        self.wait_for_more(20).await;
    }

    /// Stops the clients, and checks their operations against the final state.
    pub async fn check(self, addr: &str) {
        self.stop.set(true);
        tokio::time::sleep(CALL_TIMEOUT).await;
        let writes = check(self.completed.borrow().clone(), &self.unanswered.borrow());
        for ((key, at), value) in writes {
            let request =
                pb::RangeRequest { key: name(key).into(), revision: at, ..Default::default() };
            let range: pb::RangeResponse = retry(addr, "/etcdserverpb.KV/Range", &request).await;
            let kv = range.kvs.first().unwrap_or_else(|| panic!("{value} at {at} is lost"));
            assert_eq!((&kv.value[..], kv.mod_revision), (value.as_bytes(), at), "is lost");
        }
    }
}

/// Checks the operations against the order of their revisions; returns the writes that were
/// applied, by key and revision.
pub fn check(
    mut completed: Vec<Completed>,
    unanswered: &BTreeMap<String, Unanswered>,
) -> BTreeMap<(usize, i64), String> {
    let mut writes: BTreeMap<(usize, i64), String> = BTreeMap::new();
    let mut revisions = BTreeSet::new();
    for one in &completed {
        if let Effect::Write(value) = &one.effect {
            assert!(revisions.insert(one.revision), "two writes at {}", one.revision);
            writes.insert((one.key, one.revision), value.clone());
        }
    }
    // If a read shows a write without a response, the write was applied.
    for one in &completed {
        if let Effect::Read(Some((value, at))) = &one.effect {
            let known = writes.entry((one.key, *at)).or_insert_with(|| value.clone());
            assert_eq!(known, value, "key {} at revision {at}", one.key);
            assert!(
                revisions.contains(at) || unanswered.contains_key(value),
                "{value} was read and never written"
            );
        }
    }
    for one in &completed {
        let Effect::Read(read) = &one.effect else { continue };
        let mut before = writes.range((one.key, 0)..=(one.key, one.revision));
        let newest = before.next_back().map(|((_, at), value)| (value.clone(), *at));
        assert_eq!(*read, newest, "key {} read at revision {}", one.key, one.revision);
    }
    check_real_time(&mut completed);
    search_for_order(&completed, unanswered);
    writes
}

/// An operation that began after another had ended must have seen at least as much; a write, more.
fn check_real_time(completed: &mut [Completed]) {
    completed.sort_by_key(|one| one.begun);
    let mut ends: Vec<(Instant, i64)> =
        completed.iter().map(|one| (one.ended, one.revision)).collect();
    ends.sort();
    let (mut ended, mut highest) = (0, 0);
    for one in completed.iter() {
        while ends.get(ended).is_some_and(|(end, _)| *end < one.begun) {
            highest = highest.max(ends[ended].1);
            ended += 1;
        }
        let fits = match one.effect {
            Effect::Write(_) => one.revision > highest,
            Effect::Read(_) => one.revision >= highest,
        };
        assert!(fits, "{one:?} began after revision {highest} was acknowledged");
    }
}

/// Fails if no order explains the operations, whatever their revisions are.
pub fn search_for_order(completed: &[Completed], unanswered: &BTreeMap<String, Unanswered>) {
    let Some(zero) = completed.iter().map(|one| one.begun).min() else { return };
    let at = |time: Instant| {
        let nanos = time.saturating_duration_since(zero).as_nanos();
        keel_core::Instant(u64::try_from(nanos).expect("a test ends some day"))
    };
    let put = |key, value: &String| Call::Put {
        key: name(key),
        value: value.clone(),
        lease: LeaseId::NONE,
    };
    let mut history = simulated::History::default();
    for one in completed {
        let revision = one.revision;
        let (call, outcome) = match &one.effect {
            Effect::Write(value) => {
                (put(one.key, value), Outcome::Wrote { revision, changed: true })
            }
            Effect::Read(found) => {
                (Call::Get { key: name(one.key) }, Outcome::Read { revision, found: found.clone() })
            }
        };
        let operation = history.begin(0, call, at(one.begun));
        history.end(operation, at(one.ended), outcome);
    }
    for (value, write) in unanswered {
        history.begin(0, put(write.key, value), at(write.begun));
    }
    if let Err(violation) = invariants::search::check(&history) {
        panic!("{violation}");
    }
}

fn name(key: usize) -> String {
    format!("/history/{key}")
}
