//! Calls that stay open until the server, or what they wait for, ends them.

use crate::calls::{ask, watch_request};
use crate::wait::{such_that, until};
use keel_wire::messages::pb::grpc::health::v1::HealthCheckRequest;
use keel_wire::messages::pb::grpc::health::v1::health_client::HealthClient;
use keel_wire::messages::pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tokio::task::{JoinHandle, spawn_local};
use tokio_stream::{Stream, StreamExt, once, pending};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status, Streaming};

/// The lease that holds the lock `l` and the leadership of the election `e`.
const HOLDER: i64 = 1;

/// Takes the lock and wins the election that the calls below wait for, and grants their leases.
pub async fn hold(addr: &str) {
    for id in HOLDER..HOLDER + 5 {
        let grant = pb::LeaseGrantRequest { ttl: 600, id };
        ask(addr, &grant).await;
    }
    ask(addr, &wanted(HOLDER)).await;
    ask(addr, &stands(HOLDER)).await;
}

/// All keys.
pub async fn keys(addr: &str) -> Vec<String> {
    let all = pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..<_>::default() };
    let range = ask(addr, &all).await;
    range.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect()
}

/// Waits until there is this number of keys.
///
/// # Panics
///
/// If that takes too long.
pub async fn wait_for_keys(addr: &str, count: usize) -> Vec<String> {
    let has_count = async || such_that(keys(addr).await, |keys| keys.len() == count);
    until(&format!("there are {count} keys"), has_count).await
}

/// Waits for the lock `l`.
fn wanted(lease: i64) -> lock::LockRequest {
    lock::LockRequest { name: "l".into(), lease }
}

/// Stands for the election `e`.
fn stands(lease: i64) -> election::CampaignRequest {
    election::CampaignRequest { name: "e".into(), lease, value: "v".into() }
}

/// A client's stream with one message, which stays open.
fn says<T: Send + 'static>(message: T) -> impl Stream<Item = T> + Send + 'static {
    once(message).chain(pending())
}

/// The status with which a stream ends.
async fn end<T>(begun: Result<Response<Streaming<T>>, Status>) -> Status {
    let mut stream = match begun {
        Ok(response) => response.into_inner(),
        Err(status) => return status,
    };
    loop {
        match stream.message().await {
            Ok(Some(_)) => {}
            Ok(None) => return Status::ok("all was said"),
            Err(status) => return status,
        }
    }
}

/// The status of a unary call.
fn outcome<T>(answered: Result<Response<T>, Status>) -> Status {
    answered.map_or_else(|status| status, |_| Status::ok("answered"))
}

/// Calls by name, and the status with which each ends.
pub type Calls = Vec<(&'static str, JoinHandle<Status>)>;

macro_rules! call {
    ($client:path, $channel:expr, $method:ident($request:expr), $end:expr) => {{
        let (mut client, request) = (<$client>::new($channel.clone()), $request);
        spawn_local(async move { $end(client.$method(request).await).await })
    }};
}

/// Streams that last until the server or the client ends them.
pub fn open_streams(to: &Channel) -> Calls {
    let watch = watch_request("k");
    let alive = pb::LeaseKeepAliveRequest { id: HOLDER };
    let election = |name: &str| election::LeaderRequest { name: name.to_owned().into() };
    type Watch = pb::watch_client::WatchClient<Channel>;
    type Lease = pb::lease_client::LeaseClient<Channel>;
    type Election = election::election_client::ElectionClient<Channel>;
    type Health = HealthClient<Channel>;
    vec![
        ("a watch", call!(Watch, to, watch(says(watch)), end)),
        ("renewals", call!(Lease, to, lease_keep_alive(says(alive)), end)),
        ("an observer", call!(Election, to, observe(election("e")), end)),
        ("an observer of nobody", call!(Election, to, observe(election("nobody")), end)),
        ("a watch of the health", call!(Health, to, watch(HealthCheckRequest::default()), end)),
    ]
}

/// Calls that wait for the holder of a lock or a leadership.
pub fn waiting_calls(to: &Channel) -> Calls {
    type Lock = lock::lock_client::LockClient<Channel>;
    type Election = election::election_client::ElectionClient<Channel>;
    let lock = |answered| async move { outcome(answered) };
    let election = |answered| async move { outcome(answered) };
    vec![
        ("a lock", call!(Lock, to, lock(wanted(2)), lock)),
        ("a lock without a lease", call!(Lock, to, lock(wanted(0)), lock)),
        ("a campaign", call!(Election, to, campaign(stands(3)), election)),
        ("a campaign without a lease", call!(Election, to, campaign(stands(0)), election)),
    ]
}

/// A connection to a server or proxy.
///
/// # Panics
///
/// If nobody listens.
pub async fn channel(addr: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("a URI");
    endpoint.connect().await.expect("it listens")
}
