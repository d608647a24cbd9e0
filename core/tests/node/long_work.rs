//! A follower whose state is too large for one step: it has many leases, users or borrowed keys.

use crate::{boot, config};
use bytes::Bytes;
use keel_core::command::{Command, Delete, Keys, Put};
use keel_core::node::Node;
use keel_core::raft::{Body, Configuration, Message};
use keel_core::store::auth::{Auth, Request, Use, User};
use keel_core::store::lease::LeaseRecord;
use keel_core::store::mvcc::{Chunk, Store};
use keel_core::{
    Checkpoint, Entry, Index, Input, Instant, LeaseId, Mark, NodeId, Order, Output, Payload,
    Proposal, Reply, Resources, Restored, Term, Ticket, View,
};
use std::sync::Arc;

const LEADER: NodeId = NodeId(2);
const TERM: Term = Term(2);
/// The last entry in the snapshot.
const INSTALLED: Index = Index(100);

struct Follower {
    node: Node,
    published: View,
    stored: Option<(Mark, Arc<Checkpoint>)>,
    replies: Vec<Reply>,
}

impl Follower {
    /// After the step that installs a snapshot, which is empty before `fill`.
    fn installing(is_disk_full: bool, fill: impl FnOnce(&mut Restored)) -> Follower {
        let resources = Resources::new(1 << 30, is_disk_full);
        let node = Node::with_resources(config(), boot(3), 7, Instant(0), resources);
        let published = node.view();
        let voters = published.cluster.members.keys().copied().collect();
        let mut state = Box::new(Restored {
            index: INSTALLED,
            term: TERM,
            store: Store::new(),
            leases: Vec::new(),
            alarms: Vec::new(),
            cluster: (*published.cluster).clone(),
            auth: Auth::default(),
            config: Configuration { voters, ..Configuration::default() },
        });
        fill(&mut state);
        state.store.take_events();
        let mut follower = Follower { node, published, stored: None, replies: Vec::new() };
        follower.step(Input::State { from: LEADER, term: TERM, state });
        follower
    }

    fn step(&mut self, input: Input) {
        self.node.step(Instant(0), input);
        while let Some(output) = self.node.poll() {
            match output {
                Output::Persist { mark, .. } => {
                    self.node.step(Instant(0), Input::Persisted { mark })
                }
                Output::Applied(batch) => self.published = batch.view.clone(),
                Output::Store { mark, checkpoint } => self.stored = Some((mark, checkpoint)),
                Output::Reply { reply, .. } => self.replies.push(reply.expect("it succeeds")),
                _ => {}
            }
        }
    }

    /// Takes the committed entries that follow the snapshot.
    fn append(&mut self, commands: impl IntoIterator<Item = Command>) {
        let entry = |(command, index)| {
            let (bytes, ticket, command) = (Bytes::new(), Ticket(index), Arc::new(command));
            let payload = Payload::Command(Proposal { bytes, ticket, command, by: None });
            Entry { term: TERM, index: Index(index), payload }
        };
        let entries = Vec::from_iter(commands.into_iter().zip(INSTALLED.0 + 1..).map(entry));
        let commit = Index(INSTALLED.0 + entries.len() as u64);
        let body = Body::Append { prev: INSTALLED, prev_term: TERM, entries, commit };
        self.step(Input::Peer { from: LEADER, message: Message { term: TERM, body } });
    }

    /// Ticks while the node has work to do, and returns the number of steps.
    fn finish(&mut self) -> usize {
        let mut steps = 0;
        while self.node.deadline() == Some(Instant(0)) {
            self.step(Input::Tick);
            steps += 1;
        }
        steps
    }
}

fn put(store: &mut Store, nth: i64, lease: LeaseId) {
    let put = Put { key: format!("{nth:05}").into(), lease, ..Put::default() };
    store.put(&put, &|_| true).expect("a plain put");
}

#[test]
fn entries_and_questions_wait_for_the_many_leases_of_a_snapshot() {
    const LEASES: i64 = 10_000;
    let record = |id| LeaseRecord { lease: LeaseId(id), ttl: 60, remaining: id % 50 };
    let leases = Vec::from_iter((1..=LEASES).map(record));
    let mut follower = Follower::installing(false, |state| {
        // The last key names a lease that was revoked.
        (1..=LEASES + 1).for_each(|id| put(&mut state.store, id, LeaseId(id)));
        state.leases.clone_from(&leases);
    });
    assert!(follower.stored.take().is_some_and(|(_, state)| state.leases == leases));
    assert!(follower.node.checkpoint().leases == leases && !follower.node.is_at_rest());

    let (old, new) = (LeaseId(LEASES), LeaseId(LEASES + 1));
    let grant = Command::Grant { lease: new, ttl: 60 };
    follower.append([Command::Revoke { lease: old }, grant, Command::Revoke { lease: new }]);
    let orders = [Order::Leases, Order::Permit { by: None, what: Use::Renew(old) }];
    for (order, ticket) in orders.into_iter().zip(1..) {
        follower.step(Input::Admin { ticket: Ticket(ticket), order });
    }
    assert_eq!((follower.published.index, follower.replies.len()), (INSTALLED, 0));

    assert!(follower.finish() >= 4);
    let all = Reply::Leases((1..=LEASES).map(LeaseId).collect());
    assert!(follower.replies == [Reply::Done, all]);
    assert_eq!(follower.published.kv.usage().keys, LEASES as u64);
    assert!(follower.node.checkpoint().leases == leases[..leases.len() - 1]);
}

#[test]
fn changes_of_roles_among_many_users_share_no_step() {
    let mut follower = Follower::installing(false, |state| {
        let users = (0..5000).map(|nth| (nth.to_string(), User::default()));
        state.auth = Auth::new(None, 1, users.collect(), Default::default());
    });
    let add = |nth: usize| Command::Auth(Request::AddRole { role: nth.to_string() }.into());
    follower.append((0..20).map(add));
    assert!(follower.finish() >= 18);
    assert_eq!(follower.published.auth.roles().len(), 20);
}

/// Only a store in files lends its keys, and a replay has its store in the heap.
#[test]
fn a_long_release_of_lenders_frees_their_files_and_is_no_decision() {
    let copy = |chunk: Chunk| Chunk { bytes: chunk.bytes.to_vec().into(), ..chunk };
    let [lending, replay] = [true, false].map(|is_in_files| {
        let mut old_files = Vec::new();
        let mut follower = Follower::installing(true, |state| {
            (0..10_000).for_each(|nth| put(&mut state.store, nth, LeaseId::NONE));
            old_files.extend(state.store.view().chunks().filter(|_| is_in_files).map(copy));
            assert!(old_files.iter().all(|chunk| state.store.adopt(chunk)));
        });
        follower.append([Command::Delete(Delete { keys: Keys::All, prev_kv: false })]);
        follower.finish();
        let (mark, state) = follower.stored.take().expect("a snapshot is stored at once");
        let chunks = state.kv.chunks().map(copy).collect();
        drop(state);
        follower.step(Input::Stored { mark, chunks });
        assert_eq!(follower.node.deadline() == Some(Instant(0)), is_in_files);
        (0..10).for_each(|_| follower.step(Input::Tick));
        assert!(old_files.iter().all(|chunk| chunk.bytes.is_unique()));
        follower.node.digest()
    });
    assert_eq!(lending, replay);
}
