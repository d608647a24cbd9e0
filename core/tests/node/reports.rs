//! Three monitored nodes, in situations that the simulator's scenarios cannot describe.

use crate::compact_at_quota::put;
use crate::{ELECTION, boot, config};
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::node::{Config, Node};
use keel_core::raft::Message;
use keel_core::{
    Input, Instant, Mark, MemberHealth, NodeId, Order, Output, Proposal, Resources, Ticket,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FIRST: NodeId = IDS[0];
const SECOND: NodeId = IDS[1];
const THIRD: NodeId = IDS[2];

/// The time that a message takes.
const TURN: Duration = Duration::from_millis(5);

struct Trio {
    nodes: BTreeMap<NodeId, Node>,
    now: Instant,
    network: Vec<(NodeId, NodeId, Message)>,
    /// Whether a message from one member to another is lost.
    loses: fn(NodeId, NodeId, &Message) -> bool,
    /// The last write of the first member, while its disk hangs.
    hung_write: Option<Mark>,
}

impl Trio {
    fn alike() -> Trio {
        Trio::new(0, [(50, ELECTION); 3])
    }

    /// Members with these priorities and election timeouts, of which the first leads.
    fn new(seed: u64, settings: [(u8, Duration); 3]) -> Trio {
        Trio::with_quotas(seed, settings, [0; 3])
    }

    /// The same with quotas, at which they compact.
    fn with_quotas(seed: u64, settings: [(u8, Duration); 3], quotas: [i64; 3]) -> Trio {
        let configs = std::array::from_fn(|at| {
            let (priority, election) = settings[at];
            (priority, Config { election, quota_bytes: quotas[at], ..config() })
        });
        Trio::with_configs(seed, configs)
    }

    fn with_configs(seed: u64, configs: [(u8, Config); 3]) -> Trio {
        let now = Instant(0);
        let node = |(id, (priority, config)): (NodeId, _)| {
            let resources =
                Resources::default().with_leader_priority(priority).compacting_at_quota(true);
            let config = Config { id, ..config };
            let mut node = Node::with_resources(config, boot(3), seed * 3 + id.0, now, resources);
            for peer in IDS.into_iter().filter(|peer| *peer != id) {
                node.step(now, Input::PeerTakesExtensions { peer, takes: true });
                node.step(now, Input::LinkUp { peer, version: "3.7.0".into() });
            }
            (id, node)
        };
        let nodes = IDS.into_iter().zip(configs).map(node).collect();
        let mut trio =
            Trio { nodes, now, network: Vec::new(), loses: |_, _, _| false, hung_write: None };
        trio.run(ELECTION * 4);
        trio.order(Order::MoveLeader { to: FIRST });
        assert_eq!(trio.leader(), FIRST);
        trio
    }

    fn leader(&self) -> NodeId {
        self.nodes[&THIRD].status().leader
    }

    fn order(&mut self, order: Order) {
        self.step(self.leader(), Input::Admin { ticket: Ticket(self.now.0), order });
        self.run(ELECTION);
    }

    fn kill(&mut self, peer: NodeId) {
        self.nodes.remove(&peer);
        self.run(TURN);
        IDS.into_iter().for_each(|id| self.step(id, Input::Gone { peer }));
    }

    fn pause(&mut self, id: NodeId, span: Duration) {
        let (node, until) = (self.nodes.remove(&id).expect("it runs"), self.now.after(span));
        let mut waiting = Vec::new();
        while self.now < until {
            waiting.extend(self.network.extract_if(.., |(_, to, _)| *to == id));
            self.run(TURN);
        }
        self.network.splice(..0, waiting);
        self.nodes.insert(id, node);
    }

    fn run(&mut self, span: Duration) {
        let until = self.now.after(span);
        while self.now < until {
            self.now = self.now.after(TURN);
            for (from, to, message) in std::mem::take(&mut self.network) {
                if !(self.loses)(from, to, &message) {
                    self.step(to, Input::Peer { from, message });
                }
            }
            IDS.into_iter().for_each(|id| self.step(id, Input::Tick));
        }
    }

    fn step(&mut self, id: NodeId, input: Input) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.step(self.now, input);
        while let Some(output) = node.poll() {
            match (output, self.hung_write.as_mut().filter(|_| id == FIRST)) {
                (Output::Persist { mark, .. }, Some(hung)) => *hung = mark,
                (Output::Persist { mark, .. }, None) => {
                    node.step(self.now, Input::Persisted { mark })
                }
                (Output::Store { mark, .. }, _) => {
                    node.step(self.now, Input::Stored { mark, chunks: Vec::new() })
                }
                (Output::Send { to, message }, _) => self.network.push((id, to, message)),
                _ => {}
            }
        }
    }
}

/// A member that cannot dial out, or be dialled, has streams in one direction only. Raft posts its messages.
#[test]
fn members_are_healthy_while_raft_works_without_reports() {
    let losses: [fn(NodeId, NodeId, &Message) -> bool; 4] = [
        |_, to, message| to == THIRD && message.is_extension(),
        |from, _, message| from == THIRD && message.is_extension(),
        |_, to, message| to == FIRST && message.is_extension(),
        |from, _, message| from == FIRST && message.is_extension(),
    ];
    for (nth, loses) in losses.into_iter().enumerate() {
        let mut trio = Trio { loses, ..Trio::alike() };
        trio.run(ELECTION * 10);
        assert_eq!(IDS.map(|id| trio.nodes[&id].health()), [MemberHealth::default(); 3], "{nth}");
        assert_eq!(trio.leader(), FIRST, "{nth}");
    }
}

#[test]
fn a_follower_that_nobody_hears_redirects() {
    let mut trio = Trio { loses: |from, _, _| from == THIRD, ..Trio::alike() };
    trio.run(ELECTION * 2);
    assert!(!trio.nodes[&THIRD].health().is_serving());
}

#[test]
fn a_member_without_cpu_time_redirects_but_not_after_one_burst_of_work() {
    for (pauses, redirects) in [(2, false), (6, true)] {
        let mut trio = Trio::alike();
        for _ in 0..pauses {
            trio.pause(THIRD, ELECTION * 6 / 10);
            trio.run(ELECTION / 20);
        }
        trio.run(ELECTION);
        assert_eq!(trio.nodes[&THIRD].health().redirects, redirects, "{pauses} pauses");
    }
}

#[test]
fn a_member_redirects_to_silent_peers_but_not_to_dead_ones() {
    for (silence, redirects) in [(Duration::ZERO, false), (ELECTION * 5, true)] {
        let mut trio = Trio { loses: |_, _, _| true, ..Trio::alike() };
        trio.run(silence);
        trio.kill(FIRST);
        trio.kill(SECOND);
        trio.run(ELECTION * 5);
        assert_eq!(trio.nodes[&THIRD].health().redirects, redirects, "refused after {silence:?}");
    }
}

#[test]
fn a_low_priority_or_a_long_timeout_lets_another_member_lead() {
    let ends: [fn(&mut Trio); 3] = [
        |trio| trio.order(Order::HandOver),
        |trio| trio.kill(FIRST),
        |trio| drop(trio.nodes.remove(&FIRST)),
    ];
    for reluctant in [(10, ELECTION), (50, ELECTION * 5)] {
        for (seed, end) in (0..18).zip(ends.iter().cycle()) {
            let mut trio = Trio::new(seed, [(50, ELECTION), reluctant, (50, ELECTION)]);
            end(&mut trio);
            // As in etcd, a voter ignores campaigns until its own timeout has passed.
            trio.run(reluctant.1 + ELECTION * 3);
            assert_eq!(trio.leader(), THIRD, "{reluctant:?}, seed {seed}");
        }
    }
}

#[test]
fn the_leadership_returns_to_a_preferred_member_unless_that_is_stopping() {
    for (order, returns) in [(Order::MoveLeader { to: THIRD }, true), (Order::HandOver, false)] {
        let mut trio = Trio::new(0, [(100, ELECTION), (50, ELECTION), (50, ELECTION)]);
        trio.order(order);
        trio.run(ELECTION * 8);
        assert_ne!(trio.leader(), FIRST);
        trio.run(ELECTION * 3);
        assert_eq!(trio.leader() == FIRST, returns);
    }
}

#[test]
fn the_leadership_does_not_return_to_a_preferred_member_that_has_left_it_for_being_corrupt() {
    let short_log = || Config { snapshot_count: 1, catch_up_entries: 1, ..config() };
    let mut trio = Trio::with_configs(0, [100, 50, 50].map(|priority| (priority, short_log())));
    trio.loses = |_, to, _| to == THIRD;
    trio.run(ELECTION * 2);
    // The repetitions push what the third member lacks out of the log.
    for ticket in (1..=20).map(Ticket) {
        let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::Corrupt));
        let command = Arc::new(Command::Alarm { action, member: FIRST, kind });
        let proposal = Proposal { bytes: Default::default(), ticket, command, by: None };
        trio.step(FIRST, Input::Propose { proposal });
        trio.run(ELECTION / 10);
    }
    trio.loses = |_, _, _| false;
    for _ in 0..8 {
        trio.run(ELECTION * 5);
        assert_eq!(trio.leader(), SECOND);
    }
}

#[test]
fn a_former_leader_with_a_hung_disk_holds_no_response_for_each_heartbeat() {
    let held_after = |span| {
        let mut trio = Trio { hung_write: Some(Mark(0)), ..Trio::alike() };
        trio.order(Order::MoveLeader { to: SECOND });
        trio.run(span);
        trio.network.clear();
        let mark = trio.hung_write.take().expect("the disk hangs");
        trio.step(FIRST, Input::Persisted { mark });
        trio.network.len()
    };
    assert_eq!(held_after(ELECTION * 50), held_after(ELECTION * 5));
}

#[test]
fn a_follower_with_a_smaller_quota_than_its_leader_compacts() {
    let mut trio = Trio::with_quotas(0, [(50, ELECTION); 3], [0, 0, 50_000]);
    for nth in 1..=100 {
        let (ticket, command) = (Ticket(nth), put("key", 2000).into());
        let proposal = Proposal { bytes: "put".into(), ticket, command, by: None };
        trio.step(THIRD, Input::Propose { proposal });
        trio.run(TURN);
    }
    trio.run(ELECTION);
    let kv = trio.nodes[&FIRST].view().kv;
    assert_eq!(kv.revision(), 101);
    assert!((35_000..50_000).contains(&kv.usage().in_use), "{:?}", kv.usage());
}
