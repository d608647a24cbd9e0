//! Three nodes with a budget of memory, whose clients write faster than some of their disks.

use crate::{ELECTION, boot, config};
use bytes::Bytes;
use keel_core::command::{Command, Op, Put, Txn};
use keel_core::limits::PROPOSED_BYTES_LAGGING;
use keel_core::node::{Config, Node};
use keel_core::raft::{Body, Message};
use keel_core::{
    Entry, Index, Input, Instant, Mark, NodeId, Order, Output, Payload, Proposal, Refusal,
    Resources, Term, Ticket,
};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const BUDGET: usize = 4 << 20;
const VALUE: usize = 100_000;
static ZEROS: [u8; VALUE] = [0; VALUE];

/// The time that a message takes.
const TURN: Duration = Duration::from_millis(10);
const RUN: Duration = Duration::from_secs(10);

/// The speeds of disks, in values a second. The clients of one member alone would write 70 to 100.
const FAST: usize = 1000;
const SLOW: usize = 55;
const CRAWLS: usize = 15;

/// One lane of a disk, which writes one thing after the other.
struct Lane {
    speed: usize,
    /// The marks, the bytes, and how many of them are not written yet.
    queue: VecDeque<(Mark, usize, usize)>,
}

impl Lane {
    fn bytes(&self) -> usize {
        self.queue.iter().map(|(_, bytes, _)| bytes).sum()
    }

    /// Writes for one turn, and returns the last mark that is complete.
    fn write(&mut self) -> Option<Mark> {
        let (mut time_for, mut done) = (self.speed * VALUE / 100, None);
        while let Some((mark, _, left)) = self.queue.front_mut() {
            if *left > time_for {
                *left -= time_for;
                break;
            }
            (time_for, done) = (time_for - *left, Some(*mark));
            self.queue.pop_front();
        }
        done
    }
}

struct Member {
    node: Node,
    has_budget: bool,
    log: Lane,
    checkpoints: Lane,
    /// The bytes of changes since the last checkpoint began.
    changes: usize,
    in_flight: BTreeSet<Ticket>,
    answered: usize,
    failed: usize,
    needs_snapshot: bool,
}

impl Member {
    fn new(id: NodeId, resources: Resources) -> Member {
        let lane = || Lane { speed: FAST, queue: VecDeque::new() };
        let config = Config { id, ..config() };
        Member {
            node: Node::with_resources(config, boot(3), id.0, Instant(0), resources),
            has_budget: resources != Resources::default(),
            log: lane(),
            checkpoints: lane(),
            changes: 0,
            in_flight: BTreeSet::new(),
            answered: 0,
            failed: 0,
            needs_snapshot: false,
        }
    }

    /// The bytes that wait for its disk.
    fn unwritten(&self) -> usize {
        self.log.bytes() + self.checkpoints.bytes() + self.changes
    }
}

/// The first member leads.
struct Cluster {
    members: Vec<Member>,
    now: Instant,
    network: Vec<(NodeId, NodeId, Message)>,
    tickets: u64,
    /// The values that were sent to followers.
    sent: usize,
    /// The third member's process is suspended, and this many values wait in the queue for it.
    queued: Option<usize>,
    /// Whether the acknowledgements of appends are lost.
    loses_acks: bool,
    /// Whether all messages from and to the first member are lost.
    is_first_cut_off: bool,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster::led_with(Resources::new(BUDGET, false))
    }

    fn led_with(leader: Resources) -> Cluster {
        let resources = [leader, Resources::new(BUDGET, false), Resources::new(BUDGET, false)];
        let members = (1..).zip(resources).map(|(id, it)| Member::new(NodeId(id), it)).collect();
        let mut cluster = Cluster {
            members,
            now: Instant(0),
            network: Vec::new(),
            tickets: 0,
            sent: 0,
            queued: None,
            loses_acks: false,
            is_first_cut_off: false,
        };
        cluster.run(ELECTION * 3, &[]);
        let leader = cluster.leader();
        let input = Input::Admin { ticket: Ticket(0), order: Order::MoveLeader { to: NodeId(1) } };
        cluster.members[leader].node.step(cluster.now, input);
        cluster.run(ELECTION, &[]);
        assert_eq!(cluster.leader(), 0);
        cluster
    }

    fn leader(&self) -> usize {
        position(self.members[1].node.status().leader)
    }

    /// Lets time pass while the clients of some members write as much as they are allowed.
    fn run(&mut self, span: Duration, writers: &[usize]) {
        let until = self.now.after(span);
        while self.now < until {
            self.now = self.now.after(TURN);
            for (from, to, message) in std::mem::take(&mut self.network) {
                self.members[position(to)].node.step(self.now, Input::Peer { from, message });
            }
            for at in 0..if self.queued.is_some() { 2 } else { 3 } {
                self.turn(at, writers.contains(&at));
            }
        }
    }

    /// Proposes a value at the first member in each turn, whatever its allowance. None of them is committed.
    fn flood_without_acks(&mut self, writes: u64) {
        self.loses_acks = true;
        for ticket in 1..=writes {
            self.members[0].node.step(self.now, Input::Propose { proposal: put(ticket, VALUE) });
            self.run(TURN, &[]);
        }
        self.loses_acks = false;
    }

    fn turn(&mut self, at: usize, writes: bool) {
        let (now, member) = (self.now, &mut self.members[at]);
        member.node.step(now, Input::Tick);
        if let Some(mark) = member.log.write() {
            member.node.step(now, Input::Persisted { mark });
        }
        if let Some(mark) = member.checkpoints.write() {
            member.node.step(now, Input::Stored { mark, chunks: Vec::new() });
        }
        self.drain(at);
        let member = &mut self.members[at];
        while writes && (member.in_flight.len() + 1) * VALUE <= member.node.proposal_allowance() {
            self.tickets += 1;
            member.in_flight.insert(Ticket(self.tickets));
            member.node.step(now, Input::Propose { proposal: put(self.tickets, VALUE) });
        }
        self.drain(at);
        while self.members[at].node.deadline().is_some_and(|due| due <= now) {
            self.members[at].node.step(now, Input::Tick);
            self.drain(at);
        }
        let member = &self.members[at];
        if !member.has_budget {
            return;
        }
        assert!(member.unwritten() <= BUDGET, "{at} has {} to write", member.unwritten());
        let entries = usize::try_from(member.node.log_entries()).expect("they are in memory");
        assert!(entries <= BUDGET / 2 / VALUE + 10, "{at} keeps {entries} entries");
    }

    fn drain(&mut self, at: usize) {
        while let Some(output) = self.members[at].node.poll() {
            let member = &mut self.members[at];
            match output {
                Output::Persist { mark, write } => {
                    let bytes = write.entries.iter().map(|it| it.payload.bytes().len()).sum();
                    member.log.queue.push_back((mark, bytes, bytes));
                }
                Output::Store { mark, .. } => {
                    let bytes = std::mem::take(&mut member.changes);
                    member.checkpoints.queue.push_back((mark, bytes, bytes));
                }
                Output::Applied(batch) => {
                    member.changes += batch.events.iter().map(|it| it.record.len()).sum::<usize>();
                }
                Output::Reply { ticket, reply } if member.in_flight.remove(&ticket) => {
                    *if reply.is_ok() { &mut member.answered } else { &mut member.failed } += 1;
                }
                Output::SendState { to, .. } => self.members[position(to)].needs_snapshot = true,
                Output::Send { to, message } => self.send(at, to, message),
                Output::Spill(batch) => member.node.step(self.now, Input::Spilled(batch)),
                _ => {}
            }
        }
    }

    fn send(&mut self, at: usize, to: NodeId, message: Message) {
        let values =
            if let Body::Append { entries, .. } = &message.body { entries.len() } else { 0 };
        self.sent += values;
        let is_ack = matches!(message.body, Body::AppendAck { .. });
        if self.loses_acks && is_ack || self.is_first_cut_off && (at == 0 || to == NodeId(1)) {
            return;
        }
        match &mut self.queued {
            Some(queued) if to == NodeId(3) => *queued += values,
            _ => self.network.push((self.members[at].node.status().id, to, message)),
        }
    }

    fn answered(&self) -> usize {
        self.members.iter().map(|member| member.answered).sum()
    }
}

fn position(id: NodeId) -> usize {
    usize::try_from(id.0 - 1).expect("there are three")
}

fn put(ticket: u64, bytes: usize) -> Proposal {
    let value = Bytes::from_static(&ZEROS[..bytes]);
    let put = Put { key: "key".into(), value: value.clone(), ..Put::default() };
    Proposal {
        bytes: value,
        ticket: Ticket(ticket),
        command: Arc::new(Command::Put(put)),
        by: None,
    }
}

/// Each turn checks the memory.
#[test]
fn the_slowest_disk_sets_the_pace_and_nobody_needs_a_snapshot() {
    // The speeds of each member's log and checkpoints, and whose clients write.
    let table: [([usize; 3], [usize; 3], &[usize]); 7] = [
        ([FAST; 3], [SLOW; 3], &[0]),
        ([FAST; 3], [SLOW; 3], &[0, 1, 2]),
        ([FAST; 3], [FAST, FAST, SLOW], &[0]),
        ([FAST; 3], [FAST, SLOW, SLOW], &[0]),
        ([FAST; 3], [SLOW, FAST, FAST], &[1, 2]),
        ([FAST, FAST, SLOW], [FAST; 3], &[0]),
        ([SLOW, FAST, FAST], [FAST; 3], &[1, 2]),
    ];
    for (nth, (logs, checkpoints, writers)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::new();
        for (at, member) in cluster.members.iter_mut().enumerate() {
            (member.log.speed, member.checkpoints.speed) = (logs[at], checkpoints[at]);
        }
        cluster.run(RUN, writers);
        let answered = cluster.answered();
        assert!((8 * SLOW..12 * SLOW).contains(&answered), "row {nth}: {answered} writes");
        assert!(cluster.sent < 3 * answered, "row {nth}: {} were sent", cluster.sent);
        assert_eq!(cluster.leader(), 0, "row {nth}");
        for (at, member) in cluster.members.iter().enumerate() {
            assert!(!member.needs_snapshot && member.failed == 0, "row {nth}, member {at}");
            let is_starved = writers.contains(&at) && member.answered < answered / 6;
            assert!(!is_starved, "row {nth}: member {at} has {} of {answered}", member.answered);
        }
    }
}

#[test]
fn a_follower_that_crawls_is_left_behind() {
    for (log, checkpoints) in [(CRAWLS, FAST), (FAST, CRAWLS)] {
        let mut cluster = Cluster::new();
        let slow = &mut cluster.members[2];
        (slow.log.speed, slow.checkpoints.speed) = (log, checkpoints);
        cluster.run(RUN, &[0]);
        assert!(cluster.answered() > 8 * SLOW, "{} writes", cluster.answered());
        assert_eq!(cluster.members[0].failed, 0);
    }
}

#[test]
fn a_follower_that_reads_nothing_costs_its_window() {
    let mut cluster = Cluster::new();
    cluster.queued = Some(0);
    cluster.run(RUN / 2, &[0]);
    assert!(cluster.answered() > 4 * SLOW, "{} writes", cluster.answered());
    assert!(cluster.queued <= Some(BUDGET / 4 / VALUE), "{:?} values wait", cluster.queued);
}

/// A leader of etcd sends whatever its clients write. Each turn checks the memory of the followers.
#[test]
fn a_follower_takes_few_entries_that_wait_for_a_quorum() {
    const WRITES: u64 = 100;
    let mut cluster = Cluster::led_with(Resources::default());
    let before = cluster.members[0].node.status().applied;
    cluster.flood_without_acks(WRITES);
    // The followers have to repeat their acknowledgements, although they ignore appends.
    cluster.run(RUN / 2, &[]);
    for member in &cluster.members {
        assert_eq!(member.node.status().applied, Index(before.0 + WRITES));
    }
}

/// Only an entry of the new term commits those of the old one.
#[test]
fn a_follower_that_is_full_of_an_old_terms_entries_takes_those_of_a_new_leader() {
    let mut cluster = Cluster::led_with(Resources::default());
    let before = cluster.members[0].node.status().applied;
    cluster.flood_without_acks(100);
    cluster.is_first_cut_off = true;
    cluster.run(RUN, &[]);
    for member in &cluster.members[1..] {
        assert!(member.node.status().applied.0 > before.0 + (BUDGET / 4 / VALUE) as u64);
    }
}

/// The leader of a later term may have other entries at those indexes.
#[test]
fn a_full_follower_takes_the_commit_index_only_from_the_leader_of_its_entries() {
    const LAST: Index = Index(3 + (BUDGET / 3 / VALUE) as u64);
    let append = |term, (prev, prev_term): (Index, Term), last: Index, commit| {
        let entry =
            |nth| Entry { term, index: Index(nth), payload: Payload::Command(put(nth, VALUE)) };
        let entries = (prev.0 + 1..=last.0).map(entry).collect();
        let message = Message { term, body: Body::Append { prev, prev_term, entries, commit } };
        Input::Peer { from: NodeId(2), message }
    };
    for (term, committed) in [(Term(2), LAST), (Term(3), Index(3))] {
        // Its disk writes nothing, so it stays full.
        let mut node = Member::new(NodeId(1), Resources::new(BUDGET, false)).node;
        node.step(Instant(0), append(Term(2), (Index(3), Term(1)), LAST, Index(3)));
        node.step(Instant(0), append(term, (LAST, term), LAST.next(), LAST.next()));
        while node.poll().is_some() {}
        assert_eq!(node.status().commit, committed, "{term:?}");
    }
}

#[test]
fn small_writes_pass_while_the_leader_waits_for_a_follower() {
    let mut cluster = Cluster::new();
    cluster.members[2].log.speed = 0;
    cluster.run(ELECTION, &[0, 1]);
    assert_eq!(cluster.members[0].node.proposal_allowance(), PROPOSED_BYTES_LAGGING);
    let (before, member) = (cluster.answered(), &mut cluster.members[1]);
    member.in_flight.insert(Ticket(0));
    member.node.step(cluster.now, Input::Propose { proposal: put(0, 100) });
    cluster.run(10 * TURN, &[0, 1]);
    assert_eq!(cluster.answered(), before + 1);
}

#[test]
fn a_budget_that_shrinks_under_load_takes_effect_and_writes_go_on() {
    let mut cluster = Cluster::new();
    cluster.run(ELECTION / 4, &[0]);
    cluster.members[0].node.step(cluster.now, Input::MemoryBudget { bytes: BUDGET / 2 });
    let before = cluster.answered();
    cluster.run(ELECTION / 4, &[0]);
    assert!(cluster.answered() > before);
    cluster.run(ELECTION, &[]);
    let allowance = |nth: usize| cluster.members[nth].node.proposal_allowance();
    assert_eq!(2 * allowance(0), allowance(1));
}

#[test]
fn a_leader_whose_checkpoint_stalls_hands_over() {
    let mut cluster = Cluster::new();
    cluster.members[0].checkpoints.speed = 0;
    cluster.run(RUN * 3 / 2, &[1]);
    assert_ne!(cluster.leader(), 0);
    assert!(cluster.answered() > 4 * SLOW, "{} writes", cluster.answered());
}

/// Puts that keep a value are small entries with large changes.
#[test]
fn a_replay_waits_for_checkpoints_unless_the_disk_is_full() {
    const PUTS: u64 = 100;
    for (is_disk_full, is_complete) in [(false, false), (true, true)] {
        let keep = Put { key: "key".into(), ignore_value: true, ..Put::default() };
        let keep = Proposal { command: Arc::new(Command::Put(keep)), ..put(0, 10) };
        let mut boot = boot(3);
        for (nth, proposal) in
            (1..=PUTS).zip(std::iter::once(put(0, VALUE)).chain(std::iter::repeat(keep)))
        {
            let (term, index, payload) = (Term(1), Index(3 + nth), Payload::Command(proposal));
            boot.entries.push(Entry { term, index, payload });
        }
        boot.hard.commit = Index(3 + PUTS);
        let resources = Resources::new(BUDGET, is_disk_full);
        let mut node = Node::with_resources(config(), boot, 1, Instant(0), resources);
        let settle = |node: &mut Node| {
            let mut marks = Vec::new();
            loop {
                let outputs = std::iter::from_fn(|| node.poll());
                marks.extend(outputs.filter_map(|output| match output {
                    Output::Store { mark, .. } => Some(mark),
                    _ => None,
                }));
                if node.deadline() != Some(Instant(0)) {
                    return marks.pop();
                }
                node.step(Instant(0), Input::Tick);
            }
        };
        let mut under_way = settle(&mut node);
        assert_eq!(node.status().applied == Index(3 + PUTS), is_complete);
        assert!(node.proposal_allowance() > 0 || !is_disk_full, "deletions can make room");
        while let Some(mark) = under_way {
            node.step(Instant(0), Input::Stored { mark, chunks: Vec::new() });
            under_way = settle(&mut node);
        }
        assert_eq!(node.status().applied, Index(3 + PUTS));
    }
}

#[test]
fn a_transaction_that_would_copy_more_than_the_budget_is_refused() {
    let mut cluster = Cluster::new();
    cluster.run(10 * TURN, &[0]);
    cluster.run(10 * TURN, &[]);
    for (puts, is_refused) in [(120, false), (130, true)] {
        let keep = Op::Put(Put { key: "key".into(), ignore_value: true, ..Put::default() });
        let inner = Txn { failure: vec![keep; puts], ..Txn::default() };
        let command = Command::Txn(Txn { success: vec![Op::Txn(inner)], ..Txn::default() });
        let proposal = Proposal { command: Arc::new(command), ..put(1000 + puts as u64, 10) };
        let node = &mut cluster.members[0].node;
        node.step(cluster.now, Input::Propose { proposal });
        let is_refusal =
            |it: &Output| matches!(it, Output::Reply { reply: Err(Refusal::TooLarge), .. });
        assert_eq!(
            std::iter::from_fn(|| node.poll()).filter(is_refusal).count(),
            usize::from(is_refused)
        );
    }
}
