//! Tests of a follower whose leader fails: it retries its clients' proposals if they can never be
//! committed any more, and in no other case. The test plays all other members.

use crate::{boot, config};
use keel_core::command::{Command, Put};
use keel_core::node::Node;
use keel_core::raft::{Body, Message};
use keel_core::{
    Entry, Index, Input, Instant, LeaseId, NodeId, Output, Payload, Proposal, Refusal, Reply,
    Resources, Term, Ticket,
};
use std::sync::Arc;

const OLD: NodeId = NodeId(2);
const NEW: NodeId = NodeId(3);
const TICKET: Ticket = Ticket(77);

fn put(ticket: Ticket) -> Proposal {
    let put = Put {
        key: "k".into(),
        value: "v".into(),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    let bytes = ticket.0.to_string().into();
    Proposal { bytes, ticket, command: Arc::new(Command::Put(put)), by: None }
}

/// The follower, and its replies to a client's put.
struct Follower {
    node: Node,
    now: Instant,
    /// The terms of the entries in its log.
    log: Vec<u64>,
    /// The receiver and the term of each forwarded proposal; zero means any term.
    forwarded: Vec<(NodeId, Term)>,
    replies: Vec<Result<Reply, Refusal>>,
}

impl Follower {
    /// A follower in term 2 whose leader is about to fail.
    fn new(checks: [bool; 2]) -> Follower {
        let now = Instant(0);
        let node = Node::with_resources(config(), boot(3), 7, now, Resources::default());
        let (forwarded, replies) = (Vec::new(), Vec::new());
        let mut follower = Follower { node, now, log: vec![1; 3], forwarded, replies };
        for (peer, checks) in [OLD, NEW].into_iter().zip(checks) {
            follower.step(Input::PeerChecksTerm { peer, checks });
        }
        follower.append(OLD, 2, 4, vec![Payload::Empty], 4);
        follower
    }

    fn step(&mut self, input: Input) {
        self.node.step(self.now, input);
        while let Some(output) = self.node.poll() {
            match output {
                Output::Persist { mark, .. } => self.node.step(self.now, Input::Persisted { mark }),
                Output::Send {
                    to,
                    message: Message { term, body: Body::Propose { payloads } },
                } => {
                    let ours = |payload: &Payload| *payload == Payload::Command(put(TICKET));
                    let ours = payloads.into_iter().filter(ours);
                    self.forwarded.extend(ours.map(|_| (to, term)));
                }
                Output::Reply { ticket: TICKET, reply } => self.replies.push(reply),
                _ => {}
            }
        }
    }

    /// A leader appends entries from index `at` on and has committed up to `commit`.
    fn append(&mut self, from: NodeId, term: u64, at: usize, payloads: Vec<Payload>, commit: u64) {
        self.log.truncate(at - 1);
        let (prev, prev_term) = (Index(at as u64 - 1), Term(self.log[at - 2]));
        self.log.resize(at - 1 + payloads.len(), term);
        let entry = |(index, payload)| Entry { term: Term(term), index: Index(index), payload };
        let entries: Vec<Entry> = (at as u64..).zip(payloads).map(entry).collect();
        let body = Body::Append { prev, prev_term, entries, commit: Index(commit) };
        self.step(Input::Peer { from, message: Message { term: Term(term), body } });
    }

    fn ask(&mut self) {
        self.step(Input::Propose { proposal: put(TICKET) });
    }
}

#[test]
fn a_write_that_went_away_with_its_leader_is_made_again_once() {
    let mut follower = Follower::new([true, true]);
    follower.ask();
    assert_eq!(follower.forwarded, [(OLD, Term(2))]);

    follower.append(NEW, 3, 5, vec![Payload::Empty], 4);
    assert_eq!(follower.forwarded.len(), 1, "it may be in the new leader's log yet");
    follower.append(NEW, 3, 6, vec![], 5);
    assert_eq!(follower.forwarded[1..], [(NEW, Term(3))], "it is not, and never will be");

    follower.append(NEW, 3, 6, vec![Payload::Command(put(TICKET))], 6);
    assert!(matches!(follower.replies[..], [Ok(Reply::Put(_))]), "{:?}", follower.replies);
    follower.append(OLD, 4, 7, vec![Payload::Empty], 7);
    assert_eq!(follower.forwarded.len(), 2, "it is done");
}

#[test]
fn a_write_that_may_have_happened_is_not_made_again() {
    let mut committed = Follower::new([true, true]);
    committed.ask();
    committed.append(OLD, 2, 5, vec![Payload::Command(put(TICKET))], 4);
    committed.append(NEW, 3, 6, vec![Payload::Empty], 6);
    assert_eq!(committed.forwarded.len(), 1, "the new leader had it");
    assert!(matches!(committed.replies[..], [Ok(_)]));

    // etcd's members forward proposals in any term.
    for checks in [[false, true], [true, false]] {
        let mut mixed = Follower::new(checks);
        mixed.ask();
        mixed.append(NEW, 3, 5, vec![Payload::Empty], 5);
        assert_eq!(mixed.forwarded, [(OLD, Term(0))], "{checks:?}");
    }

    let mut joined = Follower::new([true, true]);
    joined.ask();
    joined.step(Input::PeerChecksTerm { peer: NEW, checks: false });
    joined.append(NEW, 3, 5, vec![Payload::Empty], 5);
    assert_eq!(joined.forwarded.len(), 1, "the member came back as an older release");

    let mut gone = Follower::new([true, true]);
    gone.ask();
    gone.step(Input::Forget { ticket: TICKET });
    gone.append(NEW, 3, 5, vec![Payload::Empty], 5);
    assert_eq!(gone.forwarded.len(), 1, "nobody waits for it");
}

#[test]
fn what_was_forwarded_in_another_term_is_not_appended() {
    let mut follower = Follower::new([true, true]);
    let proposed = |term| {
        let body = Body::Propose { payloads: vec![Payload::Command(put(TICKET))] };
        Input::Peer { from: NEW, message: Message { term: Term(term), body } }
    };
    for term in [1, 2, 9] {
        follower.step(proposed(term));
        assert_eq!(follower.node.status().term, Term(2), "no term is learned from it");
    }
    assert!(follower.forwarded.is_empty(), "a follower does not pass it on");
    follower.step(proposed(0));
    assert_eq!(follower.forwarded, [(OLD, Term(0))], "but what names no term, as etcd does");
}
