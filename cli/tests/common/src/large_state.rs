//! A state that is larger than what a member may hold in memory while it receives it.

use crate::calls::{ask, sized_put_request, txn_request};
use crate::cluster::Cluster;
use crate::server::Server;
use crate::wait::POLL_INTERVAL;
use std::fs;
use std::path::{Path, PathBuf};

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
    cluster.members[last].kill();
    let addr = cluster.addrs()[0].clone();
    for nth in 0..TXNS {
        let put = |key| sized_put_request(&format!("/large/{nth}/{key}"), VALUE);
        ask(&addr, &txn_request((0..VALUES).map(put).collect())).await;
    }
}

/// Starts the last member, which receives a snapshot. Returns its peak memory use until it is up to
/// date, and by how much the use of another grew meanwhile, since one of them sends the snapshot; in
/// bytes, without pages of files.
pub async fn receive(cluster: &mut Cluster) -> (u64, u64) {
    let last = cluster.members.len() - 1;
    cluster.members[last].respawn();
    let cluster = &*cluster;
    let held = |member: &Server| member.usage().anonymous;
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
        _ = cluster.wait_until_equal() => {}
    }
    assert_normal_priority(&cluster.members[last]);
    (peak, growth)
}

/// On a busy host a thread with a low priority would keep the member out of service.
fn assert_normal_priority(member: &Server) {
    let process = PathBuf::from(format!("/proc/{}", member.pid()));
    let (_, normal) = name_and_niceness(&process).expect("the member still runs");
    let threads = fs::read_dir(process.join("task")).expect("the member still runs").flatten();
    for (name, niceness) in threads.filter_map(|thread| name_and_niceness(&thread.path())) {
        assert!(niceness == normal || name == "keel-scrub", "{name} has niceness {niceness}");
    }
}

/// `None` if the thread has ended.
fn name_and_niceness(thread: &Path) -> Option<(String, i32)> {
    let stat = fs::read_to_string(thread.join("stat")).ok()?;
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    Some((name.to_owned(), fields.split(' ').nth(16)?.parse().ok()?))
}
