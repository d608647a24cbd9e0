//! A state that is larger than what a member may hold in memory while it receives it.

use crate::calls::{POLL_INTERVAL, retry, wait_until_equal};
use keel_load::cluster::Cluster;
use keel_load::process::Server;
use keel_wire::messages::pb::etcdserverpb as pb;

/// Size of a value, in bytes.
const VALUE: usize = 16 * 1024;
/// Number of values in a transaction: below the maximum request size.
const VALUES: usize = 60;
const TXNS: usize = 200;

/// Total size of the values that [`write()`] writes, in bytes.
pub const BYTES: u64 = (VALUE * VALUES * TXNS) as u64;

/// Kills the last member and writes more than the log keeps for it.
pub async fn write(cluster: &mut Cluster) {
    let last = cluster.members.len() - 1;
    cluster.members[last].kill().expect("it lives");
    let addr = cluster.addrs()[0].clone();
    for nth in 0..TXNS {
        let success = (0..VALUES).map(|key| put(format!("/large/{nth}/{key}"))).collect();
        let txn = pb::TxnRequest { success, ..Default::default() };
        let _: pb::TxnResponse = retry(&addr, "/etcdserverpb.KV/Txn", &txn).await;
    }
}

/// Starts the last member, which receives a snapshot. Returns its peak memory use until it is up to
/// date, and by how much the use of another grew meanwhile, since one of them sends the snapshot; in
/// bytes, without pages of files.
pub async fn receive(cluster: &mut Cluster) -> (u64, u64) {
    let last = cluster.members.len() - 1;
    cluster.members[last].relaunch().expect("it starts again");
    let cluster = &*cluster;
    let held = |member: &Server| member.usage().expect("it lives").anonymous;
    let before: Vec<u64> = cluster.members[..last].iter().map(held).collect();
    let (mut peak, mut growth) = (0, 0);
    let measure = async {
        loop {
            peak = peak.max(held(&cluster.members[last]));
            for (member, before) in cluster.members.iter().zip(&before) {
                growth = growth.max(held(member).saturating_sub(*before));
            }
            tokio::time::sleep(POLL_INTERVAL / 4).await;
        }
    };
    tokio::select! {
        biased;
        () = measure => {}
        _ = wait_until_equal(cluster) => {}
    }
    (peak, growth)
}

fn put(key: String) -> pb::RequestOp {
    let put =
        pb::PutRequest { key: key.into(), value: vec![b'v'; VALUE].into(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}
