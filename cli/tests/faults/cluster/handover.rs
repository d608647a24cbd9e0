//! Leaders are restarted, as in an upgrade: clients that write at the other members do not notice.

use keel_testing::calls::{ask, call_within, put_request, range_request};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::files::temp_dir;
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{block_on, ours};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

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
        while !self.stop.get() {
            match call_within(TIMEOUT, &addr, &put_request(&name(writer), "v")).await {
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
        until("clients are answered", async || answered() >= wanted).await;
    }

    async fn end(&self) {
        self.stop.set(true);
        until("the last writes are answered", async || self.busy.get() == 0).await;
    }
}

fn name(writer: usize) -> String {
    format!("writer-{writer:02}")
}

/// The election timeout is long so that requests have enough time on a slow machine: no election
/// here waits for it.
#[test]
fn no_write_fails_at_the_members_that_stay_when_leaders_are_restarted() {
    with_cluster(3, &["--election-timeout=3000"], async |cluster| {
        let writers = Writers::default();
        for _ in 0..4 {
            let stopped = cluster.leader().await;
            let mut others = cluster.addrs();
            others.remove(stopped);
            writers.begin(&others);
            writers.go_on().await;
            let member = &mut cluster.members[stopped];
            member.terminate().await;
            writers.go_on().await;
            member.revive().await;
            writers.go_on().await;
            writers.end().await;
        }
        assert_eq!(*writers.failed.borrow(), [""; 0]);
        cluster.wait_until_equal().await;
        // Each write was applied once.
        let keys = range_request(&name(0), &name(WRITERS));
        let range = ask(cluster.addr(0), &keys).await;
        let versions: Vec<i64> = range.kvs.iter().map(|kv| kv.version).collect();
        assert_eq!(versions, *writers.answered.borrow());
    });
}

#[test]
fn the_leadership_goes_back_to_the_member_of_the_highest_priority() {
    let dir = temp_dir();
    block_on(async {
        let binaries = vec![ours(); 3];
        let mut plan = Cluster::plan(dir.path(), &binaries, &[]);
        for (launch, priority) in plan.iter_mut().zip([0, 0, 100]) {
            launch.extra.push(format!("--leader-priority={priority}"));
        }
        let cluster = Cluster::launch(dir.path(), plan).await;
        cluster.move_leader(0).await;
        until("the preferred member leads", async || cluster.leader().await == 2).await;
    });
}
