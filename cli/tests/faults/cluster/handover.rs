//! Leaders are restarted, as in an upgrade: clients that write at the other members do not notice.

use crate::with_cluster;
use keel_load::cluster::leader;
use keel_load::http2::{Method, once};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry, wait_until_equal};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

const WRITERS: usize = 12;
/// Number of writes between two events.
const MANY: i64 = 100;

/// Clients that each write a key of their own repeatedly, at members that stay.
#[derive(Clone, Default)]
struct Writers {
    /// Number of successful writes per client.
    answered: Rc<RefCell<[i64; WRITERS]>>,
    failed: Rc<RefCell<Vec<String>>>,
    /// Number of clients that still write.
    busy: Rc<Cell<usize>>,
    stop: Rc<Cell<bool>>,
}

impl Writers {
    fn begin(&self, addrs: &[String]) {
        self.stop.set(false);
        self.busy.set(WRITERS);
        for (writer, addr) in (0..WRITERS).zip(addrs.iter().cycle()) {
            tokio::task::spawn_local(self.clone().write(writer, addr.clone()));
        }
    }

    async fn write(self, writer: usize, addr: String) {
        let method = Method::new("/etcdserverpb.KV/Put");
        while !self.stop.get() {
            let put = put_request(&name(writer), "v").encode_to_vec();
            match once(&addr, &method, &put).await {
                Ok(_) => self.answered.borrow_mut()[writer] += 1,
                Err(error) => self.failed.borrow_mut().push(format!("{addr}: {error}")),
            }
        }
        self.busy.set(self.busy.get() - 1);
    }

    /// Waits for a number of further successful writes.
    async fn go_on(&self) {
        let answered = || self.answered.borrow().iter().sum::<i64>();
        let wanted = answered() + MANY;
        wait("clients are answered", || answered() >= wanted).await;
    }

    async fn end(&self) {
        self.stop.set(true);
        wait("the last writes are answered", || self.busy.get() == 0).await;
    }
}

fn name(writer: usize) -> String {
    format!("writer-{writer:02}")
}

async fn wait(what: &str, mut done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < TIMEOUT, "not within a minute: {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The election timeout is long so that requests have enough time on a slow machine: no election
/// here waits for it.
#[test]
fn no_write_fails_at_the_members_that_stay_when_leaders_are_restarted() {
    with_cluster(3, &["--election-timeout=3000"], async |cluster| {
        let writers = Writers::default();
        for _ in 0..4 {
            let stopped = leader(cluster).await.expect("somebody leads");
            let mut others = cluster.addrs();
            others.remove(stopped);
            writers.begin(&others);
            writers.go_on().await;
            let member = &mut cluster.members[stopped];
            member.signal("TERM").expect("it lives");
            wait("it stops", || member.has_ended().expect("it can be waited for")).await;
            writers.go_on().await;
            member.revive().await.expect("it starts again");
            writers.go_on().await;
            writers.end().await;
        }
        assert_eq!(*writers.failed.borrow(), [""; 0]);
        wait_until_equal(cluster).await;
        // Each write was applied once.
        let keys = pb::RangeRequest {
            key: name(0).into(),
            range_end: name(WRITERS).into(),
            ..Default::default()
        };
        let range: pb::RangeResponse =
            retry(&cluster.addrs()[0], "/etcdserverpb.KV/Range", &keys).await;
        let versions: Vec<i64> = range.kvs.iter().map(|kv| kv.version).collect();
        assert_eq!(versions, *writers.answered.borrow());
    });
}
