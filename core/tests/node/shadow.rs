//! Tests of a shadow, beside a leader that is played by the test or restored from backups.

use crate::{ME, boot, config};
use keel_core::basics::Rng;
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::membership::shadow::{
    ClientAccess, Findings, Observations, ShadowTrial, TrialEvent, VoterFacts, check_voter,
    snapshot_delay, transfer_timeout,
};
use keel_core::node::{Boot, Config, Node};
use keel_core::raft::{Body, Change, ChangeStep, Message};
use keel_core::{
    Entry, HardState, Index, Input, Instant, Mark, NodeId, Output, Payload, Proposal, Resources,
    Term, Ticket,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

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

#[test]
fn a_shadow_tells_a_restored_leader_of_nothing_that_it_lacks() {
    // The leader's log ends with entry 3, in its own term. The shadow has committed 5, in term 2.
    for (term, expected) in [(1, None), (2, Some(3)), (3, None)] {
        let mut world = World::new();
        (3..=5).for_each(|_| drop(world.append(Payload::Empty)));
        world.sync();
        let entries = vec![Entry { term: Term(term), index: Index(3), payload: Payload::Empty }];
        let body = Body::Append {
            prev: Index(2),
            prev_term: Term(term.min(2)),
            entries,
            commit: Index(3),
        };
        let input = Input::Peer { from: NodeId(1), message: Message { term: Term(term), body } };
        let expected = expected.map(|index| Body::AppendAck { index: Index(index), reject: None });
        assert_eq!(
            [world.step(input), world.sync()].concat(),
            Vec::from_iter(expected),
            "term {term}"
        );
    }
}

fn voter(percent_in_use: i64) -> VoterFacts {
    VoterFacts {
        version: "3.5.0".into(),
        bytes_in_use: percent_in_use,
        quota: 100,
        ..VoterFacts::default()
    }
}

#[test]
fn it_joins_only_where_that_does_no_harm() {
    assert_eq!(check_voter(&voter(80), None), Ok(()));
    for (voter, promoter, why) in [
        (voter(81), None, "over 80% of its quota"),
        (voter(0), Some("k3s"), "would promote"),
        (VoterFacts { version: "3.4.0".into(), ..voter(0) }, None, "needs 3.5"),
        (VoterFacts { error: Some("NOSPACE".into()), ..voter(0) }, None, "NOSPACE"),
    ] {
        assert!(check_voter(&voter, promoter).is_err_and(|it| it.contains(why)), "{why}");
    }
}

#[test]
fn what_is_unknown_or_unchecked_is_not_ready() {
    let trial = ShadowTrial::new(Duration::from_secs(30));
    let found = Findings {
        has_compared_all_keys: true,
        has_compared_own_write: true,
        ..Findings::default()
    };
    let seen = Observations {
        has_leader: true,
        has_caught_up: true,
        voters_quota: Some(0),
        ..Observations::default()
    };
    let objections = |found, seen| {
        [trial.blockers(&found, &seen), trial.waits(Instant(0), &found, &seen)].concat()
    };
    assert!(objections(found, seen).is_empty());
    for (found, seen, why) in [
        (Findings { has_compared_own_write: false, ..found }, seen, "a write to the cluster"),
        (Findings { has_compared_all_keys: false, ..found }, seen, "the first pass"),
        (found, Observations { voters_quota: None, ..seen }, "does not tell its quota"),
        (found, Observations { voters_quota: Some(2), own_quota: 1, ..seen }, "a larger quota"),
        (found, Observations { voters_access: ClientAccess::Tls, ..seen }, "more open"),
        (found, Observations { has_caught_up: false, ..seen }, "catch up"),
    ] {
        assert!(matches!(&objections(found, seen)[..], [only] if only.contains(why)), "{why}");
    }
}

#[test]
fn in_any_order_of_offers_promotions_and_restores_it_spares_the_leader_and_the_quorum() {
    for seed in 0..200 {
        let (mut trial, mut rng) = (ShadowTrial::new(Duration::from_secs(30)), Rng::new(seed));
        let (mut stored, mut taken, mut date) = (Vec::new(), Vec::new(), 0);
        let (mut is_promoted, mut is_restored) = (false, false);
        for _ in 0..50 {
            date += 1 + rng.next_u64() % 900;
            let now = Instant(0).after(Duration::from_secs(date));
            match rng.next_u64() % 100 {
                0 | 1 => {
                    is_promoted = true;
                    trial.step(now, TrialEvent::Surveyed { lists_shadow_as_voter: true });
                }
                2 | 3 => {
                    is_restored = true;
                    trial.step(now, TrialEvent::AheadOfVoters);
                }
                used => {
                    trial.offer_snapshot(now, Some(&voter(used.cast_signed())), &mut stored, date);
                    if trial.silence(now).is_none() && !is_promoted {
                        taken.push(date);
                        let recent = taken.iter().filter(|at| date - **at < 3600).count();
                        assert!(used <= 80 && recent <= 3, "seed {seed}");
                    }
                }
            }
            if is_promoted || is_restored {
                assert_eq!(trial.silence(now).is_some(), is_restored, "seed {seed}");
            }
        }
    }
}

/// A sole voter and its shadow, whose messages and writes take no time.
struct ShadowedCluster {
    nodes: [Node; 2],
    /// What the voter has on its disk.
    disk: (HardState, Vec<Entry>),
    now: Instant,
}

impl ShadowedCluster {
    fn new() -> ShadowedCluster {
        let Boot { hard, mut entries, .. } = boot(1);
        entries.push(Entry {
            term: Term(1),
            index: Index(2),
            payload: change(ChangeStep::AddLearner(SHADOW)),
        });
        let disk = (HardState { commit: Index(2), ..hard }, entries);
        ShadowedCluster {
            nodes: [ME, SHADOW].map(|id| start(id, disk.clone(), Instant(0))),
            disk,
            now: Instant(0),
        }
    }

    fn restore_voter(&mut self, disk: (HardState, Vec<Entry>)) {
        (self.nodes[0], self.disk) = (start(ME, disk.clone(), self.now), disk);
    }

    /// Gives the voter an input after a heartbeat's time, and checks each message of the shadow that follows.
    fn step(&mut self, input: Input) {
        self.now = self.now.after(config().heartbeat);
        let mut inputs = VecDeque::from([(0, Input::Tick), (1, Input::Tick), (0, input)]);
        for _ in 0..1000 {
            let Some((at, input)) = inputs.pop_front() else { return };
            self.nodes[at].step(self.now, input);
            while let Some(output) = self.nodes[at].poll() {
                match output {
                    Output::Persist { mark, write } => {
                        if at == 0 {
                            self.disk.0 = write.hard.unwrap_or(self.disk.0);
                            self.disk.1.extend(write.entries);
                        }
                        inputs.push_back((at, Input::Persisted { mark }));
                    }
                    Output::Send { message, .. } => {
                        assert!(
                            at == 0 || self.is_harmless(&message),
                            "the shadow sends {message:?}"
                        );
                        inputs.push_back((1 - at, Input::Peer { from: [ME, SHADOW][at], message }));
                    }
                    _ => {}
                }
            }
        }
        panic!("the messages do not end");
    }

    /// Whether a message neither deposes the voter nor acknowledges what that lacks.
    fn is_harmless(&self, message: &Message) -> bool {
        let (_, last) = self.nodes[0].last_entry();
        message.term <= self.nodes[0].status().term
            && !matches!(message.body, Body::AppendAck { index, reject: None } if index > last)
    }
}

fn start(id: NodeId, (hard, entries): (HardState, Vec<Entry>), now: Instant) -> Node {
    let resources = Resources::default().shadowing(id == SHADOW);
    Node::with_resources(
        Config { id, ..config() },
        Boot { hard, entries, ..boot(1) },
        7,
        now,
        resources,
    )
}

#[test]
fn a_shadow_does_no_harm_whenever_its_cluster_is_restarted_or_restored() {
    let mut shadows_ahead = 0;
    for seed in 0..100 {
        let (mut cluster, mut rng) = (ShadowedCluster::new(), Rng::new(seed));
        let mut backup = cluster.disk.clone();
        for nth in 1..200 {
            match rng.below(30) {
                0 => backup = cluster.disk.clone(),
                1 => cluster.restore_voter(backup.clone()),
                2 => cluster.restore_voter(cluster.disk.clone()),
                _ => cluster
                    .step(Input::Propose { proposal: Proposal { ticket: Ticket(nth), ..alarm() } }),
            }
        }
        (0..30).for_each(|_| cluster.step(Input::Tick));
        let [voter, shadow] = cluster.nodes.each_ref().map(Node::status);
        assert_eq!(
            (voter.leader, voter.applied),
            (ME, cluster.nodes[0].last_entry().1),
            "seed {seed}"
        );
        shadows_ahead += usize::from(shadow.applied > voter.applied);
    }
    assert!(shadows_ahead > 0, "no restore has lost entries of a shadow");
}
