//! HashKV in states that a busy store never has: few keys, often none, and compactions at every
//! revision. In a cluster with etcd members a wrong hash would stop all writes.

use crate::Pair;
use crate::workload::{Both, Random};
use bytes::Bytes;
use keel_testing::calls::put;
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::http::http_exchange;
use keel_testing::releases::{self, Release};
use keel_testing::{block_on, in_parallel, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;

const SEEDS: [u64; 3] = [1, 2, 3];
const STEPS: u64 = 500;
const KEYS: u64 = 3;
const LEASES: u64 = 2;

type Answers<M> = [Option<M>; 2];

/// Both servers, and their revisions.
struct Walk {
    both: Both,
    random: Random,
    revision: i64,
    compacted: i64,
}

impl Walk {
    /// A random key. All are below `l`.
    fn key(&mut self) -> Bytes {
        format!("k{}", self.random.below(KEYS)).into()
    }

    fn lease(&mut self) -> i64 {
        self.random.below(LEASES + 1).cast_signed()
    }

    fn put(&mut self) -> pb::PutRequest {
        let lease = if self.random.chance(30) { self.lease() } else { 0 };
        pb::PutRequest { key: self.key(), value: "v".into(), lease, ..Default::default() }
    }

    /// Half of the deletes cover all keys.
    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let range_end = if self.random.chance(50) { Bytes::from("l") } else { Bytes::new() };
        let key = if range_end.is_empty() { self.key() } else { Bytes::from("k") };
        pb::DeleteRangeRequest { key, range_end, ..Default::default() }
    }

    fn txn(&mut self) -> pb::TxnRequest {
        let ops = [Request::RequestPut(self.put()), Request::RequestDeleteRange(self.delete())];
        let success = ops.map(|op| pb::RequestOp { request: Some(op) }).to_vec();
        pb::TxnRequest { success, ..Default::default() }
    }

    /// Makes one random operation; one that fails has to fail on both.
    async fn step(&mut self) {
        let headers = match self.random.below(20) {
            0..=7 => {
                let put = self.put();
                self.both.ask(&put).await.map(|answer| answer.map(|answer| answer.header))
            }
            8..=12 => {
                let delete = self.delete();
                self.both.ask(&delete).await.map(|answer| answer.map(|answer| answer.header))
            }
            13 | 14 => {
                let txn = self.txn();
                self.both.ask(&txn).await.map(|answer| answer.map(|answer| answer.header))
            }
            15 => {
                let grant = pb::LeaseGrantRequest { id: self.lease(), ttl: 10_000 };
                self.both.ask(&grant).await.map(|answer| answer.map(|answer| answer.header))
            }
            16 => {
                let revoke = pb::LeaseRevokeRequest { id: self.lease() };
                self.both.ask(&revoke).await.map(|answer| answer.map(|answer| answer.header))
            }
            _ => self.compact().await,
        };
        let [ours, theirs] = headers
            .map(|header| header.map(|header| header.expect("a response has a header").revision));
        assert_eq!(ours, theirs, "revisions after {}", self.revision);
        self.revision = ours.unwrap_or_default().max(self.revision);
    }

    /// Compacts to any revision, including those that are rejected.
    async fn compact(&mut self) -> Answers<Option<pb::ResponseHeader>> {
        let width = (self.revision - self.compacted + 3).cast_unsigned();
        let revision = self.compacted - 1 + self.random.below(width).cast_signed();
        let request = pb::CompactionRequest { revision, physical: true };
        let responses = self.both.ask(&request).await;
        if responses[0].is_some() {
            self.compacted = revision;
        }
        responses.map(|answer| answer.map(|answer| answer.header))
    }

    async fn compare(&mut self, revision: i64) {
        let request = pb::HashKvRequest { revision };
        let mut responses = self.both.ask(&request).await;
        // After a compaction at zero, etcd gives its newest hash only for the explicit revision.
        if revision == 0 && responses[1].as_ref().is_some_and(|it| it.hash_revision == 0) {
            responses = self.both.ask(&pb::HashKvRequest { revision: self.revision }).await;
        }
        let [ours, theirs] = responses.map(|answer| {
            answer.map(|answer| (answer.hash, answer.hash_revision, answer.compact_revision))
        });
        let Walk { revision: now, compacted, .. } = self;
        assert_eq!(ours, theirs, "HashKV at {revision} of {now}, compacted at {compacted}");
    }
}

#[test]
fn hashes_are_etcds_in_every_state_of_a_small_store() {
    let peers = releases::newest();
    in_parallel(&SEEDS, |seed| block_on(compare_after_each_step(peers, *seed)));
}

#[test]
fn after_a_compaction_at_zero_peers_get_the_answer_that_etcd_expects() {
    for program in [ours(), releases::newest().etcd.clone()] {
        block_on(async {
            let dir = temp_dir();
            let cluster = Cluster::start(dir.path(), &[program], &[]).await;
            let member = &cluster.members[0];
            put(member.endpoint(), "key", "value").await;
            member.ctl().ok("compact --physical 0");
            let request = "GET /members/hashkv HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}";
            let answer = http_exchange(&member.launch.peer, request).expect("the member answers");
            assert!(answer.contains(r#""compact_revision":-1"#), "{answer}");
        });
    }
}

async fn compare_after_each_step(peers: &Release, seed: u64) {
    let pair = Pair::start(peers).await;
    let both = Both::connect(&pair).await;
    let random = Random::new(seed);
    let mut walk = Walk { both, random, revision: 1, compacted: -1 };
    for _ in 0..STEPS {
        walk.step().await;
        let width = (walk.revision - walk.compacted + 3).cast_unsigned();
        let any = walk.compacted - 1 + walk.random.below(width).cast_signed();
        for revision in [0, any] {
            walk.compare(revision).await;
        }
    }
    assert!(walk.compacted > 100, "seed {seed} must go far");
}
