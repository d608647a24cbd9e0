//! Clients write many times what the members may hold, and every member's heap stays within its budget.

use keel_testing::calls::{ask, call, sized_put_request};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::server::{Server, Signal};
use keel_testing::wait::POLL_INTERVAL;
use keel_wire::messages::pb::etcdserverpb as pb;

const BUDGET: u64 = 16 << 20;
pub(crate) const FLAGS: [&str; 1] = ["--client-memory-bytes=16777216"];

/// Clients get the budget, and so do entries and changes. The allocator keeps some of what they free.
const GROWTH_MAX: u64 = 4 * BUDGET;

/// Runs writers, and checks the heaps meanwhile.
pub(crate) async fn assert_within_budget(
    cluster: &Cluster,
    writers: impl Iterator<Item = impl Future>,
) {
    let heap = |member: &Server| member.usage().anonymous;
    let before: Vec<u64> = cluster.members.iter().map(heap).collect();
    let check = async {
        loop {
            for (member, before) in cluster.members.iter().zip(&before) {
                let grown = heap(member).saturating_sub(*before);
                assert!(
                    grown < GROWTH_MAX,
                    "the heap of {} has grown by {grown}",
                    member.launch.name
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        _ = futures_util::future::join_all(writers) => {}
        () = check => {}
    }
}

/// Puts 25 MB in values of this size.
async fn fill(addr: &str, writer: usize, bytes: usize) {
    for nth in 0..25_000_000 / bytes {
        ask(addr, &sized_put_request(&format!("/{writer}/{nth}"), bytes)).await;
    }
}

#[test]
fn the_largest_values_through_all_members_stay_within_the_budget() {
    with_cluster(3, &FLAGS, async |cluster| {
        let addrs = cluster.addrs();
        assert_within_budget(cluster, (0..6).map(|nth| fill(&addrs[nth % 3], nth, 1_400_000)))
            .await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_follower_that_reads_nothing_does_not_fill_its_leader() {
    with_cluster(3, &FLAGS, async |cluster| {
        let leads = cluster.leader().await;
        let (addr, stopped) =
            (cluster.members[leads].endpoint(), &cluster.members[(leads + 1) % 3]);
        stopped.signal(Signal::STOP);
        assert_within_budget(cluster, (0..6).map(|nth| fill(addr, nth, 250_000))).await;
        stopped.signal(Signal::CONT);
        cluster.wait_until_equal().await;
    });
}

#[test]
fn small_puts_that_copy_a_large_value_wait_for_checkpoints() {
    with_cluster(3, &FLAGS, async |cluster| {
        let addr = cluster.members[0].endpoint();
        ask(addr, &sized_put_request("/large", 100_000)).await;
        let keep = pb::PutRequest { ignore_value: true, ..sized_put_request("/large", 0) };
        let copies = async |_| {
            for _ in 0..15 {
                // On a slow machine some are refused.
                let _ = call(addr, &keep).await;
            }
        };
        assert_within_budget(cluster, (0..100).map(copies)).await;
        cluster.wait_until_equal().await;
    });
}
