//! The row `no-leader`: how long a cluster has no leader after the leader was killed.

use super::rows::{Figure, put_request};
use keel_load::cluster::{Cluster, leader};
use keel_load::deadline::Deadline;
use keel_load::rpc::call;
use std::io;
use std::time::{Duration, Instant};

/// Delay between two attempts.
const PAUSE: Duration = Duration::from_millis(5);
/// Timeout of an attempt: a request that was forwarded to the dead leader gets no response.
const ATTEMPT: Duration = Duration::from_millis(100);
/// Timeout for an election, after which the cluster counts as broken.
const PATIENCE: Duration = Duration::from_secs(30);

/// Kills the leader, waits until another member accepts a put, and restarts the old leader.
pub(crate) async fn run(cluster: &mut Cluster) -> io::Result<Vec<Figure>> {
    let leader = leader(cluster).await?;
    let other = (leader + 1) % cluster.members.len();
    let addr = cluster.members[other].addr.clone();
    let put = put_request(String::from("/bench/failover"), 16);
    cluster.members[leader].kill()?;
    let begun = Instant::now();
    let deadline = Deadline::new(PATIENCE, PAUSE);
    while !matches!(tokio::time::timeout(ATTEMPT, call(&addr, &put)).await, Ok(Ok(_))) {
        if !deadline.tick().await {
            return Err(io::Error::other("no new leader was elected"));
        }
    }
    let took = begun.elapsed().as_secs_f64();
    cluster.members[leader].revive().await?;
    Ok(vec![Figure { name: "until a put s", value: took, more_is_better: false }])
}
