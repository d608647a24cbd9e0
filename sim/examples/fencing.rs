//! Finds a lost update in an application that trusts its lock: `cargo run --example fencing`.
//!
//! Two workers add their names to a list, each while it holds a lock. The first one loses its connection
//! for longer than its lease lives, and then writes as if the lock were still its own. The fix is a
//! fencing check: the write is a transaction that compares the lock's revision.

use keel_sim::{Report, Scenario, SimulatedCluster};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::compare::{CompareTarget, TargetUnion};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use std::time::Duration;
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::Channel;

const SCENARIO: &str = "
    clients 0
    run 10s
    at 4500ms block-clients n1
    at 10s heal
";
const LOCK: &str = "lock";
const LIST: &str = "list";
const BACKOFF: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fencing {
    Off,
    On,
}

fn main() {
    for fencing in [Fencing::Off, Fencing::On] {
        let (list, _) = simulate(1, fencing);
        println!("fencing {fencing:?}: both workers report success, and the list is {list:?}");
    }
}

/// Returns the final list.
fn simulate(seed: u64, fencing: Fencing) -> (String, Report) {
    let mut scenario = Scenario::parse(SCENARIO).expect("the scenario is valid");
    scenario.knobs.seed = seed;
    scenario.run_application(move |cluster: SimulatedCluster| async move {
        sleep(Duration::from_secs(4)).await;
        let alice = tokio::spawn(append(cluster.channel_to("n1"), "alice", fencing));
        sleep(Duration::from_secs(1)).await;
        append(cluster.channel_to("n2"), "bob", fencing).await;
        alice.await.expect("a worker does not panic");
        read_list(&cluster.channel()).await
    })
}

/// Adds a name to the list, under the lock.
async fn append(channel: Channel, name: &'static str, fencing: Fencing) {
    loop {
        let token = lock(&channel).await;
        let list = read_list(&channel).await;
        // A write may have been applied although its response was lost.
        if list.contains(name) {
            return;
        }
        // The work that the lock protects.
        sleep(Duration::from_secs(1)).await;
        let write = pb::TxnRequest {
            compare: match fencing {
                Fencing::Off => Vec::new(),
                Fencing::On => vec![lock_created_at(token)],
            },
            success: vec![put(LIST, format!("{list}{name};"), 0)],
            failure: Vec::new(),
        };
        if transact(&channel, write).await.succeeded {
            return;
        }
    }
}

/// Takes the lock for two seconds, and returns its revision: the fencing token.
async fn lock(channel: &Channel) -> i64 {
    loop {
        let grant = pb::LeaseGrantRequest { id: 0, ttl: 2 };
        let lease =
            retry(|| async { LeaseClient::new(channel.clone()).lease_grant(grant).await }).await;
        let take = pb::TxnRequest {
            compare: vec![lock_created_at(0)],
            success: vec![put(LOCK, String::new(), lease.id)],
            failure: Vec::new(),
        };
        match KvClient::new(channel.clone()).txn(take).await.map(tonic::Response::into_inner) {
            Ok(pb::TxnResponse { succeeded: true, header: Some(header), .. }) => {
                return header.revision;
            }
            _ => sleep(BACKOFF).await,
        }
    }
}

async fn read_list(channel: &Channel) -> String {
    let range = pb::RangeRequest { key: LIST.into(), ..Default::default() };
    let found = retry(|| async { KvClient::new(channel.clone()).range(range.clone()).await }).await;
    found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect()
}

async fn transact(channel: &Channel, txn: pb::TxnRequest) -> pb::TxnResponse {
    retry(|| async { KvClient::new(channel.clone()).txn(txn.clone()).await }).await
}

async fn retry<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    call: impl Fn() -> F,
) -> T {
    loop {
        if let Ok(response) = call().await {
            return response.into_inner();
        }
        sleep(BACKOFF).await;
    }
}

/// With zero: the lock is free.
fn lock_created_at(revision: i64) -> pb::Compare {
    pb::Compare {
        key: LOCK.into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn put(key: &'static str, value: String, lease: i64) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

#[test]
fn only_fencing_keeps_both_updates() {
    for (fencing, expected) in [(Fencing::Off, "alice;"), (Fencing::On, "bob;alice;")] {
        let (list, report) = simulate(1, fencing);
        assert_eq!((list.as_str(), report.violation), (expected, None), "{fencing:?}");
    }
}

#[test]
fn the_seed_determines_every_byte() {
    let [first, again, other] = [2, 2, 3].map(|seed| simulate(seed, Fencing::On).1.trace);
    assert_eq!(first, again);
    assert_ne!(first, other);
}
