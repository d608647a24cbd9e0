//! Tests of one node. They act as its runtime, and as its peers.

mod alone;
mod among_peers;
mod budget;
mod compact_at_quota;
mod corrupt_leader;
mod handover;
mod large;
mod lone_member;
mod long_work;
mod many_leases;
mod monitored;
mod replay;
mod reports;
mod shadow;

use keel_core::members::Member;
use keel_core::node::{AutoCompaction, Boot, Config};
use keel_core::raft::{Change, ChangeStep};
use keel_core::{Entry, HardState, Index, NodeId, Payload, Term};
use std::sync::Arc;
use std::time::Duration;

const ME: NodeId = NodeId(1);
const ELECTION: Duration = Duration::from_secs(1);

fn config() -> Config {
    Config {
        id: ME,
        cluster_id: 7,
        name: "one".into(),
        client_urls: vec!["http://localhost:2379".into()],
        version: "3.7.0".into(),
        heartbeat: ELECTION / 10,
        election: ELECTION,
        pre_vote: true,
        snapshot_count: 1000,
        catch_up_entries: 1000,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: false,
        quota_bytes: 0,
        strict_reconfig: true,
        learners_max: 1,
        auto_compaction: AutoCompaction::Off,
    }
}

/// The initial state of a cluster with a number of members.
fn boot(members: u64) -> Boot {
    let entry = |id: u64| {
        let change = Change {
            steps: vec![ChangeStep::AddVoter(NodeId(id))],
            // The member counts as started.
            member: Some(Member { name: id.to_string(), ..Member::default() }),
            ..Change::default()
        };
        let payload = Payload::Change { bytes: Default::default(), change: Arc::new(change) };
        Entry { term: Term(1), index: Index(id), payload }
    };
    let hard = HardState { term: Term(1), vote: NodeId::NONE, commit: Index(members) };
    Boot { hard, checkpoint: None, entries: (1..=members).map(entry).collect(), unwritten: None }
}
