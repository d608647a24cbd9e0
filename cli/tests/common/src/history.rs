//! Clients for tests whose steps no scenario can describe, such as a change of a member's program. The
//! simulator's invariants check that their operations are linearizable.

use crate::calls::{ask, call, put_request};
use crate::wait::{POLL_INTERVAL, until};
use keel_core::LeaseId;
use keel_sim::internal::history::{self as simulated, Call, Outcome};
use keel_sim::internal::invariants::committed::{Change, CommittedHistory};
use keel_sim::internal::invariants::{linear, search, versions};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The operations of clients, which continue until they are stopped.
#[derive(Clone)]
pub struct History {
    zero: Instant,
    operations: Rc<RefCell<simulated::History>>,
    stop: Rc<Cell<bool>>,
    /// Number of clients that have not stopped yet.
    running: Rc<Cell<usize>>,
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
        let history = History {
            zero: Instant::now(),
            operations: Rc::default(),
            stop: Rc::default(),
            running: Rc::new(Cell::new(clients)),
            hurry_until: Rc::default(),
            addrs: Rc::new(RefCell::new(addrs)),
        };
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
            if self.hurry_until.get().is_none_or(|until| until < Instant::now()) {
                tokio::time::sleep(PAUSE).await;
            }
            if self.stop.get() {
                self.running.set(self.running.get() - 1);
                return;
            }
            let addr = {
                let addrs = self.addrs.borrow();
                addrs[(client + turn) % addrs.len()].clone()
            };
            let key = name((client * 3 + turn) % KEYS);
            let begin = |call| self.operations.borrow_mut().begin(client, call, self.now());
            let (operation, outcome) = if turn % 3 == 0 {
                (begin(Call::Get { key: key.clone() }), read(&addr, key).await)
            } else {
                let value = format!("{client}-{turn}");
                let request = put_request(&key, &value);
                (begin(Call::Put { key, value, lease: LeaseId::NONE }), write(&addr, request).await)
            };
            match outcome {
                Some(outcome) => self.operations.borrow_mut().end(operation, self.now(), outcome),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn now(&self) -> keel_core::Instant {
        keel_core::Instant(0).after(self.zero.elapsed())
    }

    /// Waits for a number of further responses. The timeout is for each few of them, so it demands no throughput.
    pub async fn wait_for_more(&self, responses: usize) {
        let successes = || self.operations.borrow().successes();
        let wanted = successes() + responses;
        while successes() < wanted {
            let next = wanted.min(successes() + 50);
            until(&format!("clients get {} more responses", next - successes()), async || {
                self.hurry_until.set(Some(Instant::now() + HURRY));
                successes() >= next
            })
            .await;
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
        until("the clients finish their last calls", async || self.running.get() == 0).await;
        let operations = self.operations.borrow().clone();
        let committed = committed_history(addr).await;
        linear::check(&operations, &committed)
            .and_then(|_| versions::check(committed.records()))
            .and_then(|()| search::check(&operations))
            .unwrap_or_else(|violation| panic!("{violation}"));
    }
}

async fn write(addr: &str, request: pb::PutRequest) -> Option<Outcome> {
    let put = call(addr, &request).await.ok()?;
    Some(Outcome::Wrote {
        revision: put.header.expect("a response has a header").revision,
        changed: true,
    })
}

async fn read(addr: &str, key: String) -> Option<Outcome> {
    let request = pb::RangeRequest { key: key.into(), ..Default::default() };
    let range = call(addr, &request).await.ok()?;
    let found = range.kvs.first().map(|kv| (text(&kv.value), kv.mod_revision));
    Some(Outcome::Read { revision: range.header.expect("a response has a header").revision, found })
}

/// Reads all versions of each key, from the newest back to its creation. Of two writes with one revision
/// only one is kept, so the other counts as lost.
async fn committed_history(addr: &str) -> CommittedHistory {
    let mut committed = CommittedHistory::default();
    for key in (0..KEYS).map(name) {
        let mut request = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
        loop {
            let range = ask(addr, &request).await;
            let Some(kv) = range.kvs.first() else { break };
            let change =
                Change { key: key.clone(), value: Some(text(&kv.value)), lease: LeaseId::NONE };
            let record = kv.encode_to_vec().into();
            committed.record_change((kv.mod_revision, 0), change, record, keel_core::Instant(0));
            if kv.version == 1 {
                break;
            }
            request.revision = kv.mod_revision - 1;
        }
    }
    committed
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn name(key: usize) -> String {
    format!("/history/{key}")
}
