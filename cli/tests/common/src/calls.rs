//! Calls to members that may be down, and checks of what members have to agree on.

use keel_load::cluster::Cluster;
use keel_load::http2::{Method, once};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::io;
use std::time::{Duration, Instant};

/// Timeout for everything that is not measured.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout of one attempt: a call that was forwarded to a dead leader never gets a response.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes a call once; there may be no response.
pub async fn call<R: Message + Default>(
    addr: &str,
    path: &str,
    request: &impl Message,
) -> io::Result<R> {
    call_for(CALL_TIMEOUT, addr, path, request).await
}

async fn call_for<R: Message + Default>(
    attempt: Duration,
    addr: &str,
    path: &str,
    request: &impl Message,
) -> io::Result<R> {
    let method = Method::new(path);
    let request = request.encode_to_vec();
    let response = tokio::time::timeout(attempt, once(addr, &method, &request)).await;
    let response = response.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    R::decode(response).map_err(io::Error::other)
}

/// Repeats a call until it succeeds.
pub async fn retry<R: Message + Default>(addr: &str, path: &str, request: &impl Message) -> R {
    retry_for(CALL_TIMEOUT, addr, path, request).await
}

async fn retry_for<R: Message + Default>(
    attempt: Duration,
    addr: &str,
    path: &str,
    request: &impl Message,
) -> R {
    let begun = Instant::now();
    loop {
        match call_for(attempt, addr, path, request).await {
            Ok(response) => return response,
            Err(error) => assert!(begun.elapsed() < TIMEOUT, "{path} at {addr}: {error}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until something is so.
pub async fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < TIMEOUT, "it never happens that {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A request that puts a text.
pub fn put_request(key: &str, value: &str) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    pb::PutRequest { key, value, ..Default::default() }
}

/// Checks that all members have the same history up to the first one's current revision, while
/// clients write.
pub async fn equal_meanwhile(cluster: &Cluster) {
    let addrs = cluster.addrs();
    let request = pb::StatusRequest {};
    let now: pb::StatusResponse =
        retry(&addrs[0], "/etcdserverpb.Maintenance/Status", &request).await;
    let revision = now.header.expect("a header").revision;
    let mut hashes = Vec::new();
    for addr in &addrs {
        // A member that has not reached the revision returns an error, and is asked again.
        let request = pb::HashKvRequest { revision };
        let hash: pb::HashKvResponse =
            retry(addr, "/etcdserverpb.Maintenance/HashKV", &request).await;
        hashes.push((hash.hash, hash.compact_revision));
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "at {revision}: {hashes:?}");
}

/// Waits until all members have the same revision and the same history; returns the revision.
pub async fn wait_until_equal(cluster: &Cluster) -> i64 {
    let begun = Instant::now();
    loop {
        let mut hashes = Vec::new();
        for addr in cluster.addrs() {
            // This call is not forwarded, and takes time on a large state.
            let request = pb::HashKvRequest { revision: 0 };
            let path = "/etcdserverpb.Maintenance/HashKV";
            let hash: pb::HashKvResponse = retry_for(TIMEOUT, &addr, path, &request).await;
            // Before 3.6 the revision is only in the response's header.
            let revision = hash.header.expect("a header").revision;
            hashes.push((revision, hash.hash, hash.compact_revision));
        }
        if hashes.iter().all(|hash| *hash == hashes[0]) {
            return hashes[0].0;
        }
        assert!(begun.elapsed() < TIMEOUT, "members differ: {hashes:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
