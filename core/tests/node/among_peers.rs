//! Tests of one node whose peers are played by the test: they vote, answer heartbeats, and accept
//! entries or not.

use crate::{ELECTION, ME, boot, config};
use keel_core::command::Command;
use keel_core::members::Member;
use keel_core::node::{Config, Node};
use keel_core::raft::{Body, Change, ChangeStep, Configuration, Message};
use keel_core::store::auth::{Request, Token};
use keel_core::store::mvcc::Store;
use keel_core::{
    Entry, Index, Input, Instant, LeaseId, Mark, NodeId, Note, Order, Output, Payload, Proposal,
    Refusal, Reply, Resources, Restored, Term, Ticket,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const OTHER: NodeId = NodeId(2);

struct World {
    node: Node,
    now: Instant,
    /// Whether the peers accept entries.
    take: bool,
    /// Whether messages reach the peers.
    is_connected: bool,
    /// The writes that a stalled disk has not made durable.
    stalled: Option<Vec<Mark>>,
    replies: BTreeMap<Ticket, Result<Reply, Refusal>>,
    /// The last commit index that each peer received.
    committed: BTreeMap<NodeId, Index>,
}

impl World {
    fn new(members: u64, take: bool) -> World {
        World::speaking("3.7.0", members, take)
    }

    /// Like [`new`](World::new), with a node of another version.
    fn speaking(version: &str, members: u64, take: bool) -> World {
        let now = Instant(0);
        let config = Config { version: version.into(), ..config() };
        let node = Node::with_resources(config, boot(members), 7, now, Resources::default());
        World {
            node,
            now,
            take,
            is_connected: true,
            stalled: None,
            replies: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    /// Passes an input to the node, makes its writes durable and answers for its peers.
    fn step(&mut self, input: Input) {
        self.node.step(self.now, input);
        while let Some(output) = self.node.poll() {
            match output {
                Output::Persist { mark, .. } => match &mut self.stalled {
                    Some(marks) => marks.push(mark),
                    None => self.node.step(self.now, Input::Persisted { mark }),
                },
                Output::Reply { ticket, reply } => {
                    self.replies.insert(ticket, reply);
                }
                Output::Send { to, message: Message { term, body } } if self.is_connected => {
                    let body = match body {
                        Body::Vote { pre, .. } => Body::VoteReply { pre, reject: false },
                        Body::Heartbeat { context, .. } => Body::HeartbeatAck { context },
                        Body::Append { prev, entries, commit, .. } if self.take => {
                            self.committed.insert(to, commit);
                            let index = entries.last().map_or(prev, |entry| entry.index);
                            Body::AppendAck { index, reject: None }
                        }
                        _ => continue,
                    };
                    let message = Message { term, body };
                    self.node.step(self.now, Input::Peer { from: to, message });
                }
                _ => {}
            }
        }
    }

    fn pass(&mut self, span: Duration) {
        let until = self.now.after(span);
        while self.now < until {
            self.now = self.now.after(ELECTION / 20);
            self.step(Input::Tick);
        }
    }

    fn lead(&mut self) {
        while self.node.status().leader != ME {
            self.pass(ELECTION / 20);
        }
    }

    /// The link to a peer comes up, and the peer reports its version.
    fn receive_version(&mut self, peer: u64, version: &str) {
        self.step(Input::LinkUp { peer: NodeId(peer), version: version.into() });
    }

    /// The cluster version.
    fn version(&self) -> String {
        self.node.view().cluster.version.clone()
    }

    /// The operator starts a downgrade.
    fn go_back(&mut self, target: &str) {
        let command = Arc::new(Command::Downgrade { target: target.into() });
        let proposal = Proposal { bytes: Default::default(), ticket: Ticket(1), command, by: None };
        self.step(Input::Propose { proposal });
        assert!(matches!(self.replies.remove(&Ticket(1)), Some(Ok(_))), "it is written down");
    }

    /// The response to a membership change; `None` if there is none yet.
    fn change(&mut self, ticket: u64, step: ChangeStep) -> Option<Result<(), Refusal>> {
        let ticket = Ticket(ticket);
        let change = Arc::new(Change { ticket, steps: vec![step], ..Change::default() });
        self.step(Input::Reconfigure { ticket, bytes: Default::default(), change });
        self.replies.remove(&ticket).map(|reply| reply.map(|_| ()))
    }
}

/// A leader that transfers its leadership accepts no proposals, not even its own. Its own name and
/// URLs wait for the next leader or for the timeout.
#[test]
fn a_leader_that_hands_over_asks_itself_once_and_not_for_ever() {
    let mut world = World::new(2, false);
    world.lead();
    // The member has proposed its name and URLs, which cannot be committed, so that proposal times
    // out after seven seconds. Just before, the leadership transfer starts.
    world.pass(Duration::from_millis(6900));
    world.step(Input::Admin { ticket: Ticket(1), order: Order::MoveLeader { to: OTHER } });
    world.pass(ELECTION * 3);
    assert_eq!(world.node.status().leader, ME, "nobody took over");
}

/// A lease may expire while its leader hands over. The revocation waits in case the transfer fails,
/// but it is not for the next leader, which may have renewed the lease by then.
#[test]
fn a_leader_that_hands_over_leaves_its_leases_to_the_next() {
    for succeeds in [false, true] {
        let mut world = World::new(2, true);
        world.lead();
        // The minimum is two seconds.
        let command = Arc::new(Command::Grant { lease: LeaseId(5), ttl: 1 });
        let proposal = Proposal { bytes: Default::default(), ticket: Ticket(1), command, by: None };
        world.step(Input::Propose { proposal });
        world.pass(Duration::from_millis(1500));
        world.step(Input::Admin { ticket: Ticket(2), order: Order::MoveLeader { to: OTHER } });
        world.pass(Duration::from_millis(700));
        if succeeds {
            let term = Term(world.node.status().term.0 + 1);
            let body = Body::Heartbeat { commit: Index(0), context: Default::default() };
            let message = Message { term, body };
            world.node.step(world.now, Input::Peer { from: OTHER, message });
            let outputs: Vec<Output> = std::iter::from_fn(|| world.node.poll()).collect();
            let proposes = |output: &Output| match output {
                Output::Send { message, .. } => matches!(message.body, Body::Propose { .. }),
                _ => false,
            };
            assert!(!outputs.iter().any(proposes), "the lease is the next leader's");
        } else {
            world.pass(ELECTION);
            world.step(Input::Admin { ticket: Ticket(3), order: Order::Leases });
            let leases = world.replies.remove(&Ticket(3));
            assert!(matches!(leases, Some(Ok(Reply::Leases(leases))) if leases.is_empty()));
        }
    }
}

/// With strict checks, a connected voter can be removed only if enough others have been connected
/// for five seconds, however short its own connection is. A voter that is not connected can be
/// removed.
#[test]
fn a_voter_that_is_reached_goes_only_where_enough_others_are() {
    let mut world = World::new(3, true);
    for peer in [2, 3] {
        world.receive_version(peer, "3.7.0");
    }
    world.lead();
    assert_eq!(
        world.change(1, ChangeStep::Remove(OTHER)),
        Some(Err(Refusal::Unhealthy)),
        "nobody for long enough"
    );
    world.pass(Duration::from_secs(5));
    world.step(Input::LinkDown { peer: NodeId(3) });
    assert_eq!(
        world.change(2, ChangeStep::Remove(OTHER)),
        Some(Err(Refusal::Unhealthy)),
        "the majority would be gone"
    );
    assert_eq!(
        world.change(3, ChangeStep::Remove(NodeId(3))),
        Some(Ok(())),
        "it is not reached anyway"
    );
}

/// A member that has lost its files proposes that, and any peer may forward it.
#[test]
fn a_repair_does_not_remove_a_member_that_is_connected() {
    let mut world = World::new(3, true);
    world.receive_version(2, "3.7.0");
    world.lead();
    for (old, stays) in [(ME, true), (OTHER, true), (NodeId(3), false)] {
        let change = Arc::new(Change { steps: vec![ChangeStep::Remove(old)], ..Change::default() });
        let body =
            Body::Propose { payloads: vec![Payload::Change { bytes: Default::default(), change }] };
        world.step(Input::Peer {
            from: NodeId(3),
            message: Message { term: Term::default(), body },
        });
        assert_eq!(world.node.view().cluster.members.contains_key(&old), stays, "{old}");
    }
}

/// A script removes a member until it hears that there is no such member. Its link is still up then.
#[test]
fn a_member_that_is_gone_is_not_found_however_few_are_left() {
    let mut world = World::new(2, true);
    world.receive_version(2, "3.7.0");
    world.lead();
    world.pass(Duration::from_secs(5));
    let removal = ChangeStep::Remove(OTHER);
    assert_eq!(world.change(1, removal), Some(Ok(())));
    assert_eq!(world.change(2, removal), Some(Err(Refusal::MemberNotFound)));
}

/// A client may have sent the request to the very member that is removed. That member responds once
/// it has applied the change.
#[test]
fn a_member_that_is_removed_is_told_that_it_is() {
    let mut world = World::new(3, true);
    world.lead();
    assert_eq!(world.change(1, ChangeStep::Remove(OTHER)), Some(Ok(())));
    assert_eq!(world.committed.get(&OTHER), Some(&world.node.status().commit));
}

/// A new voter may never start, and then the others must still have a quorum. With strict checks,
/// enough of them must have started and have been connected for five seconds.
#[test]
fn a_member_comes_in_only_where_the_others_are_a_majority_without_it() {
    let mut world = World::new(2, true);
    world.receive_version(2, "3.7.0");
    world.lead();
    let (third, fourth) = (NodeId(3), NodeId(4));
    for step in [ChangeStep::AddVoter(third), ChangeStep::AddLearner(third)] {
        assert_eq!(world.change(1, step), Some(Err(Refusal::Unhealthy)), "nobody for long enough");
    }
    world.pass(Duration::from_secs(5));
    assert_eq!(world.change(2, ChangeStep::AddVoter(third)), Some(Ok(())));
    let one_more = ChangeStep::AddVoter(fourth);
    assert_eq!(world.change(3, one_more), Some(Err(Refusal::NotEnoughStarted)), "the third is new");
    world.step(Input::LinkDown { peer: OTHER });
    let learner = ChangeStep::AddLearner(fourth);
    assert_eq!(world.change(4, learner), Some(Err(Refusal::Unhealthy)), "nobody else is reached");
}

#[test]
fn a_learner_needs_only_the_present_quorum() {
    let mut world = World::new(3, true);
    world.receive_version(2, "3.7.0");
    world.lead();
    world.pass(Duration::from_secs(5));
    assert_eq!(world.change(1, ChangeStep::AddVoter(NodeId(4))), Some(Err(Refusal::Unhealthy)));
    assert_eq!(world.change(2, ChangeStep::AddLearner(NodeId(4))), Some(Ok(())));
}

/// A follower has told its client that the learner is added, while the leader still writes that entry.
#[test]
fn a_change_waits_until_the_leader_has_applied_the_last_one() {
    let learner = NodeId(4);
    let change = |ticket, step, promote: bool| {
        let member = Some(Member { learner: !promote, ..Member::default() });
        let (ticket, steps) = (Ticket(ticket), vec![step]);
        Arc::new(Change { ticket, steps, promote, member, ..Change::default() })
    };
    let forwarded = |change| {
        let payloads = vec![Payload::Change { bytes: Default::default(), change }];
        let message = Message { term: Term::default(), body: Body::Propose { payloads } };
        Input::Peer { from: OTHER, message }
    };
    let own = |change| Input::Reconfigure { ticket: Ticket(2), bytes: Default::default(), change };
    let removal = change(2, ChangeStep::Remove(learner), false);
    let promotion = change(2, ChangeStep::AddVoter(learner), true);
    let cases = [
        (own(promotion), Some(Err(Refusal::LearnerNotReady)), 4),
        (own(Arc::clone(&removal)), Some(Ok(())), 3),
        (forwarded(removal), None, 3),
    ];
    for (next, reply, members) in cases {
        let mut world = World::new(3, true);
        world.lead();
        world.stalled = Some(Vec::new());
        world.step(forwarded(change(1, ChangeStep::AddLearner(learner), false)));
        assert_eq!(world.committed[&OTHER], world.node.status().commit);
        assert_eq!(world.node.view().cluster.members.len(), 3);

        world.step(next);
        for mark in world.stalled.take().unwrap() {
            world.step(Input::Persisted { mark });
        }
        assert_eq!(world.replies.remove(&Ticket(2)).map(|it| it.map(drop)), reply);
        assert_eq!(world.node.view().cluster.members.len(), members);
    }
}

/// An operator changes the membership right after a failure, when raft would refuse or drop the change.
#[test]
fn a_change_waits_until_a_leader_can_take_it() {
    fn without_a_leader(_: &mut World) {}
    fn in_a_handover(world: &mut World) {
        world.lead();
        world.step(Input::Admin { ticket: Ticket(9), order: Order::MoveLeader { to: OTHER } });
    }
    fn with_entries_of_an_earlier_term(world: &mut World) {
        world.take = false;
        world.lead();
        let term = Term(world.node.status().term.0 + 1);
        let body = Body::HeartbeatAck { context: Default::default() };
        world.step(Input::Peer { from: OTHER, message: Message { term, body } });
        world.lead();
    }
    let peer_urls = vec![String::from("http://moved:2380")];
    let member = Some(Member { peer_urls: peer_urls.clone(), ..Member::default() });
    let (ticket, steps) = (Ticket(1), vec![ChangeStep::Update(OTHER)]);
    let change = Arc::new(Change { ticket, steps, member, ..Change::default() });
    let own = || Input::Reconfigure { ticket, bytes: Default::default(), change: change.clone() };
    let payloads = vec![Payload::Change { bytes: Default::default(), change: change.clone() }];
    let message = Message { term: Term::default(), body: Body::Propose { payloads } };
    let forwarded = Input::Peer { from: OTHER, message };
    let cases = [
        (without_a_leader as fn(&mut World), own()),
        (in_a_handover, own()),
        (with_entries_of_an_earlier_term, own()),
        (with_entries_of_an_earlier_term, forwarded),
    ];
    let is_applied = cases.map(|(prepare, input)| {
        let mut world = World::new(3, true);
        prepare(&mut world);
        world.step(input);
        world.take = true;
        world.pass(ELECTION * 3);
        world.node.view().cluster.members[&OTHER].peer_urls == peer_urls
    });
    assert_eq!(is_applied, [true; 4]);
}

/// Its client was told of a timeout, and may have done something else since.
#[test]
fn a_change_that_has_timed_out_without_a_leader_is_never_proposed() {
    let mut world = World::new(3, true);
    world.is_connected = false;
    assert_eq!(world.change(1, ChangeStep::Remove(OTHER)), None);
    world.pass(ELECTION * 10);
    assert!(world.replies[&Ticket(1)].is_err());
    assert_eq!(world.change(2, ChangeStep::Update(NodeId(9))), None, "the next one waits");
    world.is_connected = true;
    world.pass(ELECTION * 3);
    assert_eq!(world.replies[&Ticket(2)], Err(Refusal::MemberNotFound));
    assert_eq!(world.node.view().cluster.members.len(), 3);
}

/// Every member must support the cluster version.
#[test]
fn the_clusters_version_is_the_lowest_that_a_member_speaks() {
    let mut world = World::new(3, true);
    world.lead();
    assert_eq!(world.version(), "3.0.0", "nobody has said anything yet");
    world.receive_version(2, "3.6.4");
    assert_eq!(world.version(), "3.0.0", "one has not");
    world.receive_version(3, "3.7.4");
    assert_eq!(world.version(), "3.6.0");
    world.step(Input::LinkDown { peer: NodeId(3) });
    world.receive_version(2, "3.7.4");
    assert_eq!(world.version(), "3.6.0", "one that is down may come back with an older version");
    world.receive_version(3, "3.7.4");
    assert_eq!(world.version(), "3.7.0", "the last one was renewed");
    world.receive_version(3, "3.6.4");
    assert_eq!(world.version(), "3.7.0", "it goes back only where the operator says so");
}

/// The cluster version is lowered first, so that members of the previous version may join. Then the
/// members are replaced one by one, whichever of them leads last.
#[test]
fn a_downgrade_lasts_until_the_last_member_has_gone_back() {
    let mut world = World::new(3, true);
    world.receive_version(2, "3.7.4");
    world.receive_version(3, "3.7.4");
    world.lead();
    assert_eq!(world.version(), "3.7.0");
    world.go_back("3.6.0");
    assert_eq!(world.version(), "3.6.0");
    world.receive_version(2, "3.6.4");
    world.receive_version(3, "3.6.4");
    assert_eq!(world.node.view().cluster.target(), Some("3.6.0"), "the leader has not gone back");

    let mut world = World::speaking("3.6.0", 3, true);
    world.receive_version(2, "3.6.4");
    world.receive_version(3, "3.7.4");
    world.lead();
    world.go_back("3.6.0");
    assert_eq!(world.node.view().cluster.target(), Some("3.6.0"), "the third has not gone back");
    world.receive_version(3, "3.6.4");
    assert_eq!((world.node.view().cluster.target(), &*world.version()), (None, "3.6.0"));
}

/// A leader may send fewer entries than its log and the follower's have in common. The follower's
/// later entries may differ from the leader's, so they are neither acknowledged nor committed.
#[test]
fn what_an_append_does_not_hold_is_not_spoken_for() {
    let mut node = Node::with_resources(config(), boot(3), 7, Instant(0), Resources::default());
    let entry =
        |index, term| Entry { term: Term(term), index: Index(index), payload: Payload::Empty };
    let mut append = |from, term, entries: Vec<Entry>, commit| {
        let (prev, prev_term) = (Index(3), Term(1));
        let body = Body::Append { prev, prev_term, entries, commit: Index(commit) };
        node.step(Instant(1), Input::Peer { from, message: Message { term: Term(term), body } });
        let mut held = None;
        while let Some(output) = node.poll() {
            match output {
                Output::Persist { mark, .. } => node.step(Instant(1), Input::Persisted { mark }),
                Output::Send {
                    message: Message { body: Body::AppendAck { index, reject }, .. },
                    ..
                } => {
                    assert_eq!(reject, None);
                    held = Some(index);
                }
                _ => {}
            }
        }
        (held, node.status().commit)
    };
    let three = vec![entry(4, 2), entry(5, 2), entry(6, 2)];
    assert_eq!(append(OTHER, 2, three, 3), (Some(Index(6)), Index(3)));
    // The next leader has the first of them, and other entries after it.
    assert_eq!(append(NodeId(3), 3, vec![entry(4, 2)], 6), (Some(Index(4)), Index(4)));
}

/// A leader sends a follower no commit index above what that one has acknowledged. etcd's members
/// stop in this case, too.
#[test]
fn a_member_whose_log_has_lost_what_it_acknowledged_says_so() {
    let now = Instant(0);
    let mut node = Node::with_resources(config(), boot(2), 7, now, Resources::default());
    for (commit, lost) in [(2, false), (3, true)] {
        let body = Body::Heartbeat { commit: Index(commit), context: Default::default() };
        let message = Message { term: Term(2), body };
        node.step(now, Input::Peer { from: OTHER, message });
        let outputs: Vec<Output> = std::iter::from_fn(|| node.poll()).collect();
        let is_log_lost = |output: &Output| matches!(output, Output::Note(Note::LogLost { .. }));
        assert_eq!(outputs.iter().any(is_log_lost), lost, "up to {commit}");
    }
}

/// A member that stops writes a last checkpoint. The other members' writes continue meanwhile, and
/// it does not wait for them to pause.
#[test]
fn a_checkpoint_covers_what_was_applied_when_it_was_asked_for() {
    let now = Instant(0);
    let mut node = Node::with_resources(config(), boot(2), 7, now, Resources::default());
    let mut step = |input| {
        node.step(now, input);
        let (mut stores, mut done) = (None, false);
        while let Some(output) = node.poll() {
            match output {
                Output::Persist { mark, .. } => node.step(now, Input::Persisted { mark }),
                Output::Store { mark, .. } => stores = Some(mark),
                Output::Reply { ticket: Ticket(1), reply } => done = reply.is_ok(),
                _ => {}
            }
        }
        (stores, done)
    };
    let (stores, done) = step(Input::Admin { ticket: Ticket(1), order: Order::Checkpoint });
    assert!(!done, "it is not durable yet");
    let mark = stores.expect("a checkpoint");
    let entries = vec![Entry { term: Term(2), index: Index(3), payload: Payload::Empty }];
    let body = Body::Append { prev: Index(2), prev_term: Term(1), entries, commit: Index(3) };
    let message = Message { term: Term(2), body };
    assert_eq!(step(Input::Peer { from: OTHER, message }), (None, false));
    assert_eq!(step(Input::Stored { mark, chunks: Vec::new() }), (None, true));
}

/// The others may elect a leader as soon as they are cut off, and that gives leases only an election
/// timeout more than their time to live.
#[test]
fn a_leader_that_is_cut_off_stops_renewing_before_it_steps_down() {
    let mut world = World::new(3, true);
    world.lead();
    let lease = LeaseId(5);
    let command = Arc::new(Command::Grant { lease, ttl: 60 });
    let proposal = Proposal { bytes: Default::default(), ticket: Ticket(1), command, by: None };
    world.step(Input::Propose { proposal });
    world.pass(ELECTION);
    world.is_connected = false;
    let renews = |world: &mut World, ticket| {
        world.step(Input::Renew { ticket: Ticket(ticket), lease });
        world.step(Input::RenewAll { ticket: Ticket(ticket + 1), leases: vec![lease] });
        [ticket, ticket + 1].map(|ticket| matches!(world.replies.get(&Ticket(ticket)), Some(Ok(_))))
    };
    assert_eq!(renews(&mut world, 10), [true; 2]);
    world.pass(ELECTION * 6 / 10);
    assert_eq!(world.node.status().leader, ME);
    assert_eq!(renews(&mut world, 20), [false; 2]);
    world.is_connected = true;
    world.pass(ELECTION / 10);
    assert!(matches!(world.replies[&Ticket(20)], Ok(Reply::Renew { ttl: 60, .. })));
    assert_eq!(renews(&mut world, 30), [true; 2]);
}

/// An append of empty entries in the sender's term, after an entry of term 1.
fn append(from: u64, term: u64, indexes: std::ops::RangeInclusive<u64>, commit: u64) -> Input {
    let (term, prev) = (Term(term), Index(indexes.start() - 1));
    let entry = |index| Entry { term, index: Index(index), payload: Payload::Empty };
    let (entries, commit) = (indexes.map(entry).collect(), Index(commit));
    let body = Body::Append { prev, prev_term: Term(1), entries, commit };
    Input::Peer { from: NodeId(from), message: Message { term, body } }
}

/// A snapshot that ends with an entry of the sender's term.
fn snapshot(node: &Node, from: u64, term: u64, index: u64) -> Input {
    let (view, term) = (node.view(), Term(term));
    let voters = view.cluster.members.keys().copied().collect();
    let state = Restored {
        index: Index(index),
        term,
        store: Store::new(),
        leases: Vec::new(),
        alarms: Vec::new(),
        cluster: (*view.cluster).clone(),
        auth: Default::default(),
        config: Configuration { voters, ..Configuration::default() },
    };
    Input::State { from: NodeId(from), term, state: Box::new(state) }
}

/// A new member proposes its name and URLs as soon as it knows the leader, so its snapshot mostly has them.
#[test]
fn a_member_publishes_itself_again_after_a_snapshot() {
    let mut world = World::new(3, true);
    world.step(append(2, 2, 4..=4, 3));
    let World { mut node, now, .. } = world;
    node.step(now, snapshot(&node, 2, 2, 100));
    let proposals = std::iter::from_fn(|| node.poll()).filter(|output| {
        matches!(output, Output::Send { message: Message { body: Body::Propose { .. }, .. }, .. })
    });
    assert_eq!(proposals.count(), 1);
}

/// The driver passes many inputs before it polls.
#[test]
fn what_leaves_the_log_within_a_turn_is_not_acknowledged() {
    type Turn = fn(&Node) -> [Input; 2];
    let table: [(&str, Turn, &[u64]); 4] = [
        (
            "a snapshot, a late append",
            |it| [snapshot(it, 2, 2, 100), append(2, 2, 4..=120, 120)],
            &[100],
        ),
        ("an append, a snapshot", |it| [append(2, 2, 4..=120, 3), snapshot(it, 3, 3, 100)], &[100]),
        ("two snapshots", |it| [snapshot(it, 2, 2, 100), snapshot(it, 2, 2, 110)], &[110]),
        ("two leaders' appends", |_| [append(2, 2, 4..=120, 3), append(3, 3, 4..=5, 3)], &[5]),
    ];
    for (turn, inputs, expected) in table {
        let World { mut node, now, .. } = World::new(3, true);
        for input in inputs(&node) {
            node.step(now, input);
        }
        let mut acknowledged = Vec::new();
        while let Some(output) = node.poll() {
            match output {
                Output::Persist { mark, .. } => node.step(now, Input::Persisted { mark }),
                Output::Store { mark, .. } => {
                    node.step(now, Input::Stored { mark, chunks: Vec::new() })
                }
                Output::Send { message, .. } => {
                    if let Body::AppendAck { index, reject: None } = message.body {
                        acknowledged.push(index.0);
                    }
                }
                _ => {}
            }
        }
        assert_eq!(acknowledged, expected, "{turn}");
    }
}

/// A follower asks for its own removal while its leader is removed. Its request is in the log, or it is lost
/// and retried.
#[test]
fn the_only_voter_stays_whichever_removals_overlap() {
    for is_appended in [false, true] {
        let mut world = World::new(2, true);
        world.step(Input::PeerChecksTerm { peer: OTHER, checks: true });
        world.receive_version(2, "3.7.4");
        world.now = world.now.after(Duration::from_secs(6));
        let last = world.node.status().commit;
        world.step(append(2, 2, last.0 + 1..=last.0 + 1, last.0 + 1));
        assert_eq!(world.change(1, ChangeStep::Remove(ME)), None, "it is forwarded");

        let removals = [(Ticket(2), OTHER), (Ticket(1), ME)];
        let entries = (last.0 + 2..).zip(removals).map(|(index, (ticket, id))| {
            let change =
                Change { ticket, steps: vec![ChangeStep::Remove(id)], ..Change::default() };
            let payload = Payload::Change { bytes: Default::default(), change: Arc::new(change) };
            Entry { term: Term(2), index: Index(index), payload }
        });
        let entries = entries.take(1 + usize::from(is_appended)).collect();
        let (prev, commit) = (last.next(), Index(last.0 + 2));
        let body = Body::Append { prev, prev_term: Term(2), entries, commit };
        world.step(Input::Peer { from: OTHER, message: Message { term: Term(2), body } });
        world.lead();
        assert_eq!(world.replies[&Ticket(1)], Err(Refusal::NotEnoughStarted), "{is_appended}");
        assert!(world.node.view().cluster.members.contains_key(&ME));
    }
}

/// The second of two membership changes becomes an empty entry, as the first of a term is.
#[test]
fn overlapping_member_changes_revive_no_lease() {
    let mut world = World::new(3, true);
    world.lead();
    let lease = LeaseId(5);
    let command = Arc::new(Command::Grant { lease, ttl: 2 });
    let proposal = Proposal { bytes: Default::default(), ticket: Ticket(1), command, by: None };
    world.step(Input::Propose { proposal });
    world.pass(ELECTION * 3 / 2);
    for ticket in [2, 3].map(Ticket) {
        let change = Arc::new(Change {
            ticket,
            steps: vec![ChangeStep::Update(OTHER)],
            ..Change::default()
        });
        world
            .node
            .step(world.now, Input::Reconfigure { ticket, bytes: Default::default(), change });
    }
    world.pass(ELECTION);
    world.step(Input::Admin { ticket: Ticket(4), order: Order::Leases });
    assert_eq!(world.replies[&Ticket(4)], Ok(Reply::Leases(Vec::new())));
}

/// A member whose log ends with entries that were never committed starts, and a new leader with a
/// stale commit index sends it two logins: the first one is older than that leader.
#[test]
fn a_member_takes_the_tokens_of_this_term_and_no_older_ones() {
    let entry = |index, term, request: Option<Request>| {
        let payload = request.map_or(Payload::Empty, |request| {
            let command = Arc::new(Command::Auth(Box::new(request)));
            Payload::Command(Proposal {
                bytes: Default::default(),
                ticket: Ticket(index),
                command,
                by: None,
            })
        });
        Entry { term: Term(term), index: Index(index), payload }
    };
    let (user, role) = (String::from("root"), String::from("root"));
    let login =
        |prefix: &str| Some(Request::Authenticate { user: user.clone(), prefix: prefix.into() });
    let mut boot = boot(3);
    boot.entries.extend([
        entry(
            4,
            1,
            Some(Request::AddUser {
                user: user.clone(),
                hash: Some("h".into()),
                no_password: false,
            }),
        ),
        entry(5, 1, Some(Request::GrantRole { user: user.clone(), role })),
        entry(6, 1, Some(Request::Enable)),
    ]);
    boot.entries.extend((7..50).map(|index| entry(index, 1, None)));
    let mut node = Node::with_resources(config(), boot, 7, Instant(0), Resources::default());
    let mut issued = Vec::new();
    for (prev, prev_term, entries, commit) in [
        (6, 1, vec![entry(7, 2, login("old")), entry(8, 3, None)], 6),
        (8, 3, vec![], 8),
        (8, 3, vec![entry(9, 3, login("new"))], 9),
        (9, 3, vec![], 9),
    ] {
        let (prev, prev_term, commit) = (Index(prev), Term(prev_term), Index(commit));
        let message =
            Message { term: Term(3), body: Body::Append { prev, prev_term, entries, commit } };
        node.step(Instant(0), Input::Peer { from: OTHER, message });
        while let Some(output) = node.poll() {
            if let Output::Token(Token::Issued { token, .. }) = output {
                issued.push(token);
            }
        }
    }
    assert_eq!(issued, ["new.8".into()]);
}
