//! A watcher and a client that keeps a lease alive, while members are added and removed.

use keel_load::http2::{Conn, ConnectionEvent};
use keel_testing::calls::{CALL_TIMEOUT, Rpc, ask, call, put, put_request};
use keel_testing::wait::{POLL_INTERVAL, such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

const LEASE: i64 = 4711;
/// TTL in seconds: without renewals the lease ends before the test does.
const TTL: i64 = 10;
const KEY: &str = "/beside";

/// A watcher, a writer for it, and a task that renews a lease; they end with `finish`.
#[derive(Clone)]
pub(crate) struct Beside {
    addrs: Rc<RefCell<Vec<String>>>,
    stop: Rc<Cell<bool>>,
    /// Revisions that were acknowledged, and those that the watch has seen.
    written: Rc<RefCell<Vec<i64>>>,
    seen: Rc<RefCell<Vec<i64>>>,
}

impl Beside {
    pub(crate) async fn begin(addrs: Vec<String>) -> Beside {
        let grant = pb::LeaseGrantRequest { ttl: TTL, id: LEASE };
        ask(&addrs[0], &grant).await;
        let first = put(&addrs[0], KEY, "first").await;
        let beside = Beside {
            addrs: Rc::new(RefCell::new(addrs)),
            stop: Rc::default(),
            written: Rc::new(RefCell::new(vec![first])),
            seen: Rc::default(),
        };
        tokio::task::spawn_local(beside.clone().write());
        tokio::task::spawn_local(beside.clone().keep());
        tokio::task::spawn_local(beside.clone().watch(first));
        beside
    }

    /// Uses these members from now on.
    pub(crate) fn move_to(&self, addrs: Vec<String>) {
        *self.addrs.borrow_mut() = addrs;
    }

    fn addr(&self, turn: usize) -> String {
        let addrs = self.addrs.borrow();
        addrs[turn % addrs.len()].clone()
    }

    async fn write(self) {
        for turn in 0.. {
            if self.stop.get() {
                return;
            }
            let put = put_request(KEY, &turn.to_string());
            let put = call(&self.addr(turn), &put).await;
            if let Ok(put) = put {
                self.written
                    .borrow_mut()
                    .push(put.header.expect("a response has a header").revision);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn keep(self) {
        for turn in 0.. {
            if self.stop.get() {
                return;
            }
            let request = pb::LeaseKeepAliveRequest { id: LEASE };
            let alive = call(&self.addr(turn), &request).await;
            if let Ok(alive) = alive {
                assert_eq!(alive.ttl, TTL, "the lease was lost");
            }
            tokio::time::sleep(POLL_INTERVAL * 10).await;
        }
    }

    /// Watches at one member until it is gone, then continues at the next one.
    async fn watch(self, first: i64) {
        let mut next = first;
        for turn in 0.. {
            // A member that is about to be removed, or was just added, may return an error.
            let _ = self.watch_at(&self.addr(turn), &mut next).await;
            if self.stop.get() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn watch_at(&self, addr: &str, next: &mut i64) -> io::Result<()> {
        let create =
            pb::WatchCreateRequest { key: KEY.into(), start_revision: *next, ..Default::default() };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let create = pb::WatchRequest { request_union: Some(create) };
        let mut conn = Conn::connect(addr).await?;
        let stream = conn.open(&pb::WatchRequest::method());
        conn.send(stream, &create.encode_to_vec());
        while !self.stop.get() {
            // There are events all the time: a member that sends none is gone.
            let received = tokio::time::timeout(CALL_TIMEOUT, conn.next()).await;
            let ConnectionEvent::Message(_, message) =
                received.map_err(|_| io::ErrorKind::TimedOut)??
            else {
                return Ok(());
            };
            let response = pb::WatchResponse::decode(message).map_err(io::Error::other)?;
            for event in response.events {
                let revision = event.kv.expect("an event has a key and value").mod_revision;
                assert!(revision >= *next, "{revision} is told again, after {next}");
                *next = revision + 1;
                self.seen.borrow_mut().push(revision);
            }
        }
        Ok(())
    }

    /// The acknowledged revisions up to `last` that the watch has not seen.
    fn missed(&self, last: i64) -> Vec<i64> {
        let (written, seen) = (self.written.borrow(), self.seen.borrow());
        let missed = |revision: &i64| *revision <= last && seen.binary_search(revision).is_err();
        written.iter().copied().filter(missed).collect()
    }

    /// Waits until the watch has seen everything that was acknowledged, and ends all tasks.
    pub(crate) async fn finish(self) {
        let last = *self.written.borrow().last().expect("the first put was recorded");
        let has_seen_all =
            async || such_that(self.seen.borrow().last().copied(), |seen| *seen >= Some(last));
        until(&format!("the watch reaches revision {last}"), has_seen_all).await;
        self.stop.set(true);
        let missed = self.missed(last);
        assert!(missed.is_empty(), "the watch missed {missed:?}");
        let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
        let life = ask(&self.addr(0), &request).await;
        assert_eq!(life.granted_ttl, TTL, "the lease lives");
    }
}
