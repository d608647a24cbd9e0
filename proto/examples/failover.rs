//! Three members in one process, without sockets, files or a clock: a put, the loss of the leader,
//! and another put. Every run prints the same.
//!
//! `cargo run --example failover`

use keel_core::command::Range;
use keel_core::members::{Cluster, Member};
use keel_core::{Config, Input, Instant, Keys, Node, NodeId, Output, Resources, Ticket};
use keel_proto::messages::convert::{bootstrap, propose_request};
use keel_proto::messages::pb::etcdserverpb::{InternalRaftRequest, PutRequest};
use std::collections::{BTreeMap, VecDeque};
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
        let put = PutRequest { key: key.into(), value: "hello".into(), ..PutRequest::default() };
        let request = InternalRaftRequest { put: Some(put), ..Default::default() };
        let proposal = propose_request(ticket, request).expect("it is valid");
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
                    // `threads` beside this file shows what a driver does with the others.
                    _ => {}
                }
            }
        }
    }
}

fn new_member(id: NodeId, now: Instant) -> Node {
    let members = (1..=SIZE).map(|id| (NodeId(id), Member::default())).collect();
    let cluster = Cluster { id: 1, members, ..Cluster::default() };
    // Election timeouts are drawn from the seed, so each member needs its own.
    let seed = id.0;
    let config = Config::new(id, cluster.id);
    Node::with_resources(config, bootstrap(&cluster), seed, now, Resources::default())
}
