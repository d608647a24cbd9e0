//! A cluster of one node, whose runtime the test is: it decides when writes are durable and when
//! time passes.

use bytes::Bytes;
use keel_core::command::{Command, Keys, Put, Range};
use keel_core::members::Member;
use keel_core::node::{Boot, Config, Node};
use keel_core::raft::{Change, ChangeStep};
use keel_core::store::auth::Token;
use keel_core::{
    Checkpoint, Entry, HardState, Index, Input, Instant, LeaseId, Mark, NodeId, Note, Order,
    Output, Payload, Proposal, Refusal, Reply, Resources, Term, Ticket, Write,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const ME: NodeId = NodeId(0x8e9e_05c5_2164_694d);

pub(crate) fn config() -> Config {
    Config {
        id: ME,
        name: "default".into(),
        snapshot_count: 10_000,
        catch_up_entries: 5_000,
        quota_bytes: 2 * 1024 * 1024 * 1024,
        ..crate::config()
    }
}

/// The initial state of a cluster with one member.
pub(crate) fn bootstrap() -> Boot {
    let steps = vec![ChangeStep::AddVoter(ME)];
    let change = Change { steps, member: Some(Member::default()), ..Change::default() };
    let payload = Payload::Change { bytes: Bytes::from_static(b"me"), change: Arc::new(change) };
    let hard = HardState { term: Term(1), vote: NodeId::NONE, commit: Index(1) };
    let entries = vec![Entry { term: Term(1), index: Index(1), payload }];
    let write = Write { hard: Some(hard), cut_from: None, entries: entries.clone() };
    Boot { hard, checkpoint: None, entries, unwritten: Some(write) }
}

/// A node with its disk and its outputs.
pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) now: Instant,
    pub(crate) config: Config,
    /// Writes that are not durable yet.
    pub(crate) writing: Vec<(Mark, keel_core::Write)>,
    pub(crate) hard: HardState,
    pub(crate) log: Vec<Entry>,
    pub(crate) replies: BTreeMap<Ticket, Result<Reply, Refusal>>,
    pub(crate) notes: Vec<Note>,
    pub(crate) events: Vec<keel_core::Event>,
    pub(crate) tokens: Vec<Token>,
    /// The newest checkpoint.
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
    /// All outputs as text, to compare runs. Only on request: a checkpoint prints the whole store.
    pub(crate) trace: Option<String>,
    next_ticket: u64,
}

impl World {
    pub(crate) fn start(config: Config) -> World {
        World::with_resources(config, Resources::default())
    }

    pub(crate) fn with_resources(config: Config, resources: Resources) -> World {
        let now = Instant(0);
        let node = Node::with_resources(config.clone(), bootstrap(), 7, now, resources);
        let mut world = World {
            node,
            now,
            config,
            writing: Vec::new(),
            hard: HardState::default(),
            log: Vec::new(),
            replies: BTreeMap::new(),
            notes: Vec::new(),
            events: Vec::new(),
            tokens: Vec::new(),
            checkpoint: None,
            trace: None,
            next_ticket: 1,
        };
        world.settle();
        world
    }

    /// Drops everything that is not durable and restarts the node from its log.
    pub(crate) fn crash(&mut self) {
        self.crash_to_first_write();
        self.settle();
    }

    /// Like [`crash`](World::crash), but stops when the restarted node hands out its first write.
    pub(crate) fn crash_to_first_write(&mut self) {
        self.writing.clear();
        let boot =
            Boot { hard: self.hard, checkpoint: None, entries: self.log.clone(), unwritten: None };
        self.node =
            Node::with_resources(self.config.clone(), boot, 8, self.now, Resources::default());
        self.drain();
    }

    pub(crate) fn step(&mut self, input: Input) {
        self.node.step(self.now, input);
        self.drain();
    }

    pub(crate) fn drain(&mut self) {
        while let Some(output) = self.node.poll() {
            if let Some(trace) = &mut self.trace {
                trace.push_str(&format!("{output:?}\n"));
            }
            match output {
                Output::Persist { mark, write } => self.writing.push((mark, write)),
                Output::Reply { ticket, reply } => {
                    let before = self.replies.insert(ticket, reply);
                    assert!(before.is_none(), "{ticket:?} is answered twice");
                }
                Output::Applied(batch) => self.events.extend(batch.events.iter().cloned()),
                Output::Note(note) => self.notes.push(note),
                Output::Store { mark, checkpoint } => {
                    self.checkpoint = Some(checkpoint);
                    self.node.step(self.now, Input::Stored { mark, chunks: Vec::new() });
                }
                Output::Members(_)
                | Output::Leave
                | Output::Defragment
                | Output::Spill(_)
                | Output::SendState { .. } => {}
                Output::Token(token) => self.tokens.push(token),
                // Learners never answer.
                Output::Send { to, .. } => assert!(to != ME, "a node sends nothing to itself"),
            }
        }
    }

    /// Makes all writes durable until there are no more outputs.
    pub(crate) fn settle(&mut self) {
        self.drain();
        while !self.writing.is_empty() {
            self.sync();
        }
        while self.node.deadline().is_some_and(|due| due <= self.now) {
            self.step(Input::Tick);
        }
    }

    /// Makes all current writes durable.
    pub(crate) fn sync(&mut self) {
        let mut last = Mark(0);
        for (mark, write) in std::mem::take(&mut self.writing) {
            last = mark;
            self.hard = write.hard.unwrap_or(self.hard);
            if let Some(cut) = write.cut_from {
                self.log.retain(|entry| entry.index < cut);
            }
            self.log.extend(write.entries);
        }
        self.step(Input::Persisted { mark: last });
    }

    /// Lets time pass and runs the node's timers.
    pub(crate) fn pass(&mut self, span: Duration) {
        let until = self.now.after(span);
        while let Some(due) = self.node.deadline().filter(|due| *due <= until) {
            self.now = due.max(self.now);
            self.step(Input::Tick);
            self.settle();
        }
        self.now = until;
        self.step(Input::Tick);
        self.settle();
    }

    pub(crate) fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    pub(crate) fn propose(&mut self, command: Command) -> Ticket {
        let ticket = self.ticket();
        let bytes = Bytes::from(format!("{command:?}"));
        let proposal = Proposal { bytes, ticket, command: Arc::new(command), by: None };
        self.step(Input::Propose { proposal });
        ticket
    }

    /// Proposes a command, makes it durable and returns the reply.
    pub(crate) fn ask(&mut self, command: Command) -> Result<Reply, Refusal> {
        let ticket = self.propose(command);
        self.settle();
        self.replies.remove(&ticket).expect("every ticket is answered")
    }

    pub(crate) fn defragment(&mut self) {
        let ticket = self.ticket();
        self.step(Input::Defragment { ticket });
        self.settle();
        assert_eq!(self.replies.remove(&ticket), Some(Ok(Reply::Done)));
    }

    pub(crate) fn order(&mut self, order: Order) -> Result<Reply, Refusal> {
        let ticket = self.ticket();
        self.step(Input::Admin { ticket, order });
        self.settle();
        self.replies.remove(&ticket).expect("every ticket is answered")
    }

    pub(crate) fn put(&mut self, key: &str, lease: i64) -> Result<i64, Refusal> {
        let put = Put {
            key: Bytes::from(key.to_owned()),
            value: Bytes::from_static(b"v"),
            lease: LeaseId(lease),
            ..Put::default()
        };
        match self.ask(Command::Put(put))? {
            Reply::Put(put) => Ok(put.revision),
            other => panic!("{other:?} answers no put"),
        }
    }

    pub(crate) fn keys(&self) -> i64 {
        let range = Range { count_only: true, ..Range::of(Keys::All) };
        self.node.view().kv.range(&range).expect("a count of now").count
    }

    pub(crate) fn grant(&mut self, id: i64, ttl: i64) -> Result<Reply, Refusal> {
        self.ask(Command::Grant { lease: LeaseId(id), ttl })
    }

    pub(crate) fn renew(&mut self, id: i64) -> Ticket {
        let ticket = self.ticket();
        self.step(Input::Renew { ticket, lease: LeaseId(id) });
        ticket
    }
}
