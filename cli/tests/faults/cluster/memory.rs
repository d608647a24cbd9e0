//! Clients write many times what the members may hold, and every member's heap stays within its budget.

use crate::with_cluster;
use keel_load::cluster::{Cluster, leader};
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, call, retry, wait_until_equal};
use keel_wire::messages::pb::etcdserverpb as pb;

const PUT: &str = "/etcdserverpb.KV/Put";

const BUDGET: u64 = 16 << 20;
pub(crate) const FLAGS: [&str; 1] = ["--client-memory-bytes=16777216"];

/// Clients get the budget, and so do entries and changes. The allocator keeps some of what they free.
const GROWTH_MAX: u64 = 4 * BUDGET;

fn put(key: String, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; bytes].into(), ..Default::default() }
}

/// Runs writers, and checks the heaps meanwhile.
pub(crate) async fn assert_within_budget(
    cluster: &Cluster,
    writers: impl Iterator<Item = impl Future>,
) {
    let heap = |member: &Server| member.usage().expect("it lives").anonymous;
    let before: Vec<u64> = cluster.members.iter().map(heap).collect();
    let check = async {
        loop {
            for (member, before) in cluster.members.iter().zip(&before) {
                let grown = heap(member).saturating_sub(*before);
                assert!(grown < GROWTH_MAX, "the heap of {} has grown by {grown}", member.name);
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
        let _: pb::PutResponse = retry(addr, PUT, &put(format!("/{writer}/{nth}"), bytes)).await;
    }
}

#[test]
fn the_largest_values_through_all_members_stay_within_the_budget() {
    with_cluster(3, &FLAGS, async |cluster| {
        let addrs = cluster.addrs();
        assert_within_budget(cluster, (0..6).map(|nth| fill(&addrs[nth % 3], nth, 1_400_000)))
            .await;
        wait_until_equal(cluster).await;
    });
}

#[test]
fn a_follower_that_reads_nothing_does_not_fill_its_leader() {
    with_cluster(3, &FLAGS, async |cluster| {
        let leads = leader(cluster).await.expect("somebody leads");
        let (addr, stopped) = (&cluster.members[leads].addr, &cluster.members[(leads + 1) % 3]);
        stopped.signal("STOP").expect("it lives");
        assert_within_budget(cluster, (0..6).map(|nth| fill(addr, nth, 250_000))).await;
        stopped.signal("CONT").expect("it lives");
        wait_until_equal(cluster).await;
    });
}

#[test]
fn small_puts_that_copy_a_large_value_wait_for_checkpoints() {
    with_cluster(3, &FLAGS, async |cluster| {
        let addr = &cluster.members[0].addr;
        let _: pb::PutResponse = retry(addr, PUT, &put("/large".into(), 100_000)).await;
        let keep = pb::PutRequest { ignore_value: true, ..put("/large".into(), 0) };
        let copies = async |_| {
            for _ in 0..15 {
                // On a slow machine some are refused.
                let _: Result<pb::PutResponse, _> = call(addr, PUT, &keep).await;
            }
        };
        assert_within_budget(cluster, (0..100).map(copies)).await;
        wait_until_equal(cluster).await;
    });
}
