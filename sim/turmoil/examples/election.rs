//! Finds a missing fencing token: `cargo run -p keel-turmoil --example election`.
//!
//! Three workers elect a leader, which writes to a storage host. The network holds one worker's packets for longer
//! than its lease lives, so a write of a deposed leader may arrive after those of its successor. No check in the
//! worker can prevent that. The storage must refuse a write whose token is lower than the last one.

use keel_turmoil::Cluster;
use keel_turmoil::pb::etcdserverpb::lease_client::LeaseClient;
use keel_turmoil::pb::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use keel_turmoil::pb::v3electionpb::CampaignRequest;
use keel_turmoil::pb::v3electionpb::election_client::ElectionClient;
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::{Channel, Endpoint};
use turmoil::net::UdpSocket;

const MEMBERS: [&str; 3] = ["keel-1", "keel-2", "keel-3"];
const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
const STORAGE: &str = "storage";
const STORAGE_PORT: u16 = 9000;
const LEASE_TTL: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(250);
const SEEDS: RangeInclusive<u64> = 1..=10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fencing {
    Off,
    On,
}

/// The token of each write that the storage has taken.
type Writes = Rc<RefCell<Vec<i64>>>;

fn main() {
    for fencing in [Fencing::Off, Fencing::On] {
        match failing_seed(fencing) {
            Some(seed) => println!("fencing {fencing:?}: seed {seed} lets a deposed leader write"),
            None => println!("fencing {fencing:?}: the seeds {SEEDS:?} pass"),
        }
    }
}

fn failing_seed(fencing: Fencing) -> Option<u64> {
    SEEDS.into_iter().find(|seed| !simulate(*seed, fencing).is_sorted())
}

fn simulate(seed: u64, fencing: Fencing) -> Vec<i64> {
    let mut sim =
        turmoil::Builder::new().rng_seed(seed).simulation_duration(Duration::from_secs(60)).build();
    let cluster = Cluster::builder(MEMBERS).seed(seed).add_to(&mut sim);
    for name in WORKERS {
        let cluster = cluster.clone();
        sim.host(name, move || work(cluster.connect(endpoint())));
    }
    let writes = Writes::default();
    let stored = Rc::clone(&writes);
    sim.host(STORAGE, move || store(Rc::clone(&stored), fencing));
    sim.client("network", async move {
        cluster.ready().await;
        let others = || MEMBERS.into_iter().chain([STORAGE]);
        sleep(LEASE_TTL / 2).await;
        others().for_each(|host| turmoil::hold(WORKERS[0], host));
        sleep(LEASE_TTL * 2).await;
        others().for_each(|host| turmoil::release(WORKERS[0], host));
        sleep(PAUSE).await;
        Ok(())
    });
    sim.run().expect("no host fails");
    assert!(!writes.borrow().is_empty(), "seed {seed}: nobody has led");
    writes.take()
}

async fn store(writes: Writes, fencing: Fencing) -> turmoil::Result {
    let socket = UdpSocket::bind(("0.0.0.0", STORAGE_PORT)).await?;
    loop {
        let mut token = [0; 8];
        socket.recv_from(&mut token).await?;
        let (token, mut writes) = (i64::from_be_bytes(token), writes.borrow_mut());
        if fencing == Fencing::Off || writes.last().is_none_or(|last| token >= *last) {
            writes.push(token);
        }
    }
}

/// The settings that a worker has in production.
fn endpoint() -> Endpoint {
    let second = Duration::from_secs(1);
    let endpoint = Endpoint::from_static("http://any-member:2379").connect_timeout(second);
    endpoint.http2_keep_alive_interval(second).keep_alive_timeout(second)
}

async fn work(channel: Channel) -> turmoil::Result {
    loop {
        // However a session ends, the worker campaigns again.
        let _ = run_session(&channel).await;
        sleep(PAUSE).await;
    }
}

async fn run_session(channel: &Channel) -> turmoil::Result {
    let asked = Instant::now();
    let grant = LeaseGrantRequest { id: 0, ttl: LEASE_TTL.as_secs().try_into()? };
    let lease = LeaseClient::new(channel.clone()).lease_grant(grant).await?.into_inner().id;
    tokio::select! {
        biased;
        ended = keep_alive(channel, lease, asked) => ended,
        ended = lead(channel, lease) => ended,
    }
}

/// Ends before the lease may have expired.
async fn keep_alive(channel: &Channel, id: i64, mut renewed: Instant) -> turmoil::Result {
    let mut leases = LeaseClient::new(channel.clone());
    loop {
        let asked = Instant::now();
        let renewal = async {
            sleep(PAUSE).await;
            let request = tokio_stream::once(LeaseKeepAliveRequest { id });
            leases.lease_keep_alive(request).await?.into_inner().message().await
        };
        let response = timeout_at(renewed + LEASE_TTL, renewal).await??;
        response.filter(|response| response.ttl > 0).ok_or("the lease has expired")?;
        renewed = asked;
    }
}

async fn lead(channel: &Channel, lease: i64) -> turmoil::Result {
    let campaign = CampaignRequest { name: "leader".into(), lease, ..Default::default() };
    let won = ElectionClient::new(channel.clone()).campaign(campaign).await?.into_inner();
    // Each leader's key has a higher revision than those of all leaders before it.
    let token = won.leader.ok_or("the response names no leader")?.rev;
    let socket = UdpSocket::bind(("0.0.0.0", 0)).await?;
    loop {
        socket.send_to(&token.to_be_bytes(), (STORAGE, STORAGE_PORT)).await?;
        sleep(PAUSE).await;
    }
}

#[test]
fn a_seed_finds_the_missing_fence_and_passes_with_it() {
    let seed = failing_seed(Fencing::Off).expect("the first worker leads in some seed");
    let writes = simulate(seed, Fencing::On);
    assert!(writes.is_sorted() && writes.first() < writes.last(), "{writes:?}");
}
