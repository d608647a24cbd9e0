//! Tests of a shadow, whose leader is played by the test.

use crate::{boot, config};
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::entry::{Entry, Payload, Proposal};
use keel_core::node::{Config, Node};
use keel_core::raft::{Body, Change, ChangeStep, Message};
use keel_core::shadow::{snapshot_delay, transfer_timeout};
use keel_core::{Index, Input, Instant, Mark, NodeId, Output, Resources, Term, Ticket};
use std::sync::Arc;

const SHADOW: NodeId = NodeId(2);

struct World {
    node: Node,
    written: Mark,
}

impl World {
    /// A shadow that has applied its own addition.
    fn new() -> World {
        let (config, resources) =
            (Config { id: SHADOW, ..config() }, Resources::default().shadowing(true));
        let node = Node::with_resources(config, boot(1), 7, Instant(0), resources);
        let mut world = World { node, written: Mark(0) };
        let sent = [world.append(change(ChangeStep::AddLearner(SHADOW))), world.sync()].concat();
        assert_eq!(sent, [Body::AppendAck { index: Index(2), reject: None }]);
        world
    }

    /// Returns what it sends.
    fn step(&mut self, input: Input) -> Vec<Body> {
        self.node.step(Instant(0), input);
        let mut sent = Vec::new();
        while let Some(output) = self.node.poll() {
            match output {
                Output::Persist { mark, .. } => self.written = mark,
                Output::Send { message, .. } => sent.push(message.body),
                _ => {}
            }
        }
        sent
    }

    fn sync(&mut self) -> Vec<Body> {
        self.step(Input::Persisted { mark: self.written })
    }

    fn receive(&mut self, body: Body) -> Vec<Body> {
        self.step(Input::Peer { from: NodeId(1), message: Message { term: Term(2), body } })
    }

    fn append(&mut self, payload: Payload) -> Vec<Body> {
        let (prev_term, prev) = self.node.last_entry();
        let entries = vec![Entry { term: Term(2), index: prev.next(), payload }];
        self.receive(Body::Append { prev, prev_term, entries, commit: prev.next() })
    }

    fn heartbeat(&mut self) -> Vec<Body> {
        self.receive(Body::Heartbeat { commit: Index(2), context: Default::default() })
    }
}

fn change(step: ChangeStep) -> Payload {
    let promote = matches!(step, ChangeStep::AddVoter(_));
    let change = Arc::new(Change { steps: vec![step], promote, ..Change::default() });
    Payload::Change { bytes: Default::default(), change }
}

fn alarm() -> Proposal {
    let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::Corrupt));
    let command = Arc::new(Command::Alarm { action, member: SHADOW, kind });
    Proposal { bytes: vec![0; 1000].into(), ticket: Ticket(1), command, by: None }
}

#[test]
fn a_shadow_proposes_nothing_until_it_is_promoted() {
    let mut world = World::new();
    assert_eq!(world.step(Input::Propose { proposal: alarm() }), []);
    let sent = [world.append(change(ChangeStep::AddVoter(SHADOW))), world.sync()].concat();
    let proposed = sent.iter().flat_map(|body| match body {
        Body::Propose { payloads } => &payloads[..],
        _ => &[],
    });
    let [Payload::Command(only)] = proposed.collect::<Vec<_>>()[..] else { panic!("{sent:?}") };
    assert!(matches!(*only.command, Command::Publish { member: SHADOW, .. }));
    assert!(!world.node.is_shadow());
}

#[test]
fn a_shadow_is_silent_while_its_disk_is_busy() {
    let mut world = World::new();
    let response = Body::HeartbeatAck { context: Default::default() };
    assert_eq!([world.append(Payload::Empty), world.heartbeat(), world.heartbeat()].concat(), []);
    assert_eq!(world.sync(), [Body::AppendAck { index: Index(3), reject: None }, response.clone()]);
    assert_eq!(world.heartbeat(), [response]);
}

#[test]
fn a_shadow_is_silent_while_it_has_no_room() {
    let mut world = World::new();
    world.step(Input::MemoryBudget { bytes: 1000 });
    // From now on its entries stay unapplied.
    world.step(Input::StoreDamaged);
    for _ in 0..2 {
        world.append(Payload::Command(alarm()));
        world.sync();
    }
    assert_eq!(world.heartbeat(), []);
}

#[test]
fn snapshots_are_limited_in_number_and_time() {
    for (begun, now, seconds) in [
        (&[100, 101][..], 102, 0),
        (&[100, 101, 102], 160, 3540),
        (&[100, 3000, 3001], 3700, 0),
        (&[90_000, 90_001, 90_002], 100, 0),
    ] {
        assert_eq!(snapshot_delay(begun, now).as_secs(), seconds, "{begun:?} at {now}");
    }
    assert_eq!([0, 2_000_000_000].map(|bytes| transfer_timeout(bytes).as_secs()), [30, 430]);
}
