//! Three members in one process, without sockets, files or a clock: a put, the loss of the leader,
//! and another put. Every run prints the same.
//!
//! `cargo run --example failover`

use bytes::Bytes;
use keel_core::command::{Put, Range};
use keel_core::members::Member;
use keel_core::node::AutoCompaction;
use keel_core::raft::{Change, ChangeStep};
use keel_core::{
    Boot, Command, Config, Entry, HardState, Index, Input, Instant, Keys, LeaseId, Node, NodeId,
    Output, Payload, Proposal, Resources, Term, Ticket, Write,
};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const SIZE: u64 = 3;
const HEARTBEAT: Duration = Duration::from_millis(100);

fn main() {
    let mut driver = Driver::default();
    for id in (1..=SIZE).map(NodeId) {
        driver.nodes.insert(id, new_member(id, driver.now));
    }

    let leader = driver.wait_for_leader();
    driver.put(leader, Ticket(1), "before");

    println!("member {leader} crashes");
    driver.nodes.remove(&leader);
    let leader = driver.wait_for_leader();
    driver.put(leader, Ticket(2), "after");

    for (id, node) in &driver.nodes {
        let found = node.view().kv.range(&Range::of(Keys::All)).expect("the newest revision");
        println!("member {id} has {} keys", found.count);
    }
}

/// Takes the place of a runtime: its clock is a number, its network and disks are one queue.
struct Driver {
    now: Instant,
    nodes: BTreeMap<NodeId, Node>,
    queue: VecDeque<(NodeId, Input)>,
}

impl Default for Driver {
    fn default() -> Driver {
        Driver { now: Instant(0), nodes: BTreeMap::new(), queue: VecDeque::new() }
    }
}

impl Driver {
    fn wait_for_leader(&mut self) -> NodeId {
        loop {
            self.advance(HEARTBEAT);
            if let Some((&id, _)) = self.nodes.iter().find(|(id, n)| n.status().leader == **id) {
                println!("member {id} leads");
                return id;
            }
        }
    }

    fn put(&mut self, member: NodeId, ticket: Ticket, key: &'static str) {
        let command = Arc::new(Command::Put(Put {
            key: key.into(),
            value: "hello".into(),
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        }));
        // `bytes` is the command as a log file and a network would carry it. Here neither exists.
        let proposal = Proposal { ticket, command, bytes: key.into(), by: None };
        self.queue.push_back((member, Input::Propose { proposal }));
        self.advance(HEARTBEAT);
    }

    /// Moves the clock, then delivers inputs until none is left. A real driver sleeps until
    /// `Node::deadline` instead of ticking at a fixed interval.
    fn advance(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.queue.extend(self.nodes.keys().map(|&id| (id, Input::Tick)));
        while let Some((id, input)) = self.queue.pop_front() {
            // A message to a crashed member is lost.
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            node.step(self.now, input);
            while let Some(output) = node.poll() {
                match output {
                    Output::Send { to, message } => {
                        self.queue.push_back((to, Input::Peer { from: id, message }));
                    }
                    // A real driver reports these two only after it has synced the data.
                    Output::Persist { mark, .. } => {
                        self.queue.push_back((id, Input::Persisted { mark }));
                    }
                    Output::Store { mark, .. } => {
                        self.queue.push_back((id, Input::Stored { mark, chunks: Vec::new() }));
                    }
                    Output::Reply { ticket, reply: Ok(_) } => println!("{ticket:?} is committed"),
                    Output::Reply { ticket, reply: Err(why) } => println!("{ticket:?}: {why:?}"),
                    // Later versions may add outputs.
                    _ => {}
                }
            }
        }
    }
}

/// A member of a new cluster. All begin with the same committed log, which adds each as a voter.
fn new_member(id: NodeId, now: Instant) -> Node {
    let term = Term(1);
    let add_voter = |n| {
        let steps = vec![ChangeStep::AddVoter(NodeId(n))];
        let change = Change { steps, member: Some(Member::default()), ..Change::default() };
        let payload = Payload::Change { bytes: Bytes::from("add"), change: Arc::new(change) };
        Entry { term, index: Index(n), payload }
    };
    let entries: Vec<_> = (1..=SIZE).map(add_voter).collect();
    let hard = HardState { term, vote: NodeId::NONE, commit: Index(SIZE) };
    let unwritten = Some(Write { hard: Some(hard), cut_from: None, entries: entries.clone() });
    let config = Config {
        id,
        cluster_id: 1,
        name: format!("m{id}"),
        client_urls: Vec::new(),
        version: String::from("3.7.0"),
        heartbeat: HEARTBEAT,
        election: 10 * HEARTBEAT,
        pre_vote: true,
        snapshot_count: 10_000,
        catch_up_entries: 5000,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: false,
        quota_bytes: 64 << 20,
        strict_reconfig: true,
        learners_max: 1,
        auto_compaction: AutoCompaction::Off,
    };
    // Election timeouts are drawn from the seed, so each member needs its own.
    let seed = id.0;
    Node::with_resources(
        config,
        Boot { hard, checkpoint: None, entries, unwritten },
        seed,
        now,
        Resources::default(),
    )
}
