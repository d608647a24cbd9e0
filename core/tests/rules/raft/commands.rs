//! The commands of raft's test scripts.
//!
//! ```text
//! members 1 2 3                        also: learners 4; no-pre-vote; window=2; bytes=8
//! log 1 1 1 2                          member 1's log has durable entries of terms 1, 1, 2
//! campaign 1                           immediately; `wait 2 1500` lets that much time pass instead
//! propose 1 x y                        entries x and y; `change 1 +4 -3 ~5 joint` the members
//! read 1 r1                            request a read index
//! transfer 1 2                         transfer the leadership
//! slow 1, sync 1                       the disk of 1 completes no writes until `sync`
//! cut 1, join 1                        disconnect member 1 until `join`
//! deliver                              all messages; `deliver 1>2` only those, `2*1>2` two of them
//! drop 1>2                             lose messages in transit
//! gone 2 1                             2 receives the report that the process of 1 has ended
//! crash 1                              restart with the durable state
//! compact 1 3                          compact the log up to 3, keeping no entries before
//! took 2 / lost 2                      report to the leader whether 2 received the snapshot
//! show, logs, peers 1                  print the state of the members
//! ```
//!
//! Each message is printed when it is delivered, and each note when it occurs.

use bytes::Bytes;
use keel_core::command::Command;
use keel_core::raft::{
    Body, Change, ChangeStep, Configuration, Message, Raft, RaftOptions, Ready, Start,
};
use keel_core::{
    Entry, HardState, Index, Instant, Mark, NodeId, Note, Payload, Proposal, Term, Ticket, Write,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION: Duration = Duration::from_millis(1000);

struct Member {
    raft: Raft,
    hard: HardState,
    /// The index and term of the entry before the durable log.
    base: (Index, Term),
    log: Vec<Entry>,
    config: Configuration,
    writing: Vec<(Mark, Write)>,
    slow: bool,
    applied: Index,
}

pub(crate) struct State {
    now: Instant,
    members: BTreeMap<NodeId, Member>,
    config: Configuration,
    pre_vote: bool,
    window: usize,
    bytes: usize,
    flying: Vec<(NodeId, NodeId, Message)>,
    cut: BTreeSet<NodeId>,
    reads: Vec<String>,
    output: Vec<String>,
}

impl State {
    pub(crate) fn new() -> State {
        State {
            now: Instant(0),
            members: BTreeMap::new(),
            config: Configuration::default(),
            pre_vote: true,
            window: 64,
            bytes: 1024,
            flying: Vec::new(),
            cut: BTreeSet::new(),
            reads: Vec::new(),
            output: Vec::new(),
        }
    }

    fn options(&self, id: NodeId) -> RaftOptions {
        RaftOptions {
            id,
            heartbeat: HEARTBEAT,
            election: ELECTION,
            pre_vote: self.pre_vote,
            check_quorum: true,
            window: self.window,
            append_bytes: self.bytes,
        }
    }

    fn boot(&mut self, id: NodeId, hard: HardState, base: (Index, Term), log: Vec<Entry>) {
        let config = self.members.get(&id).map_or(&self.config, |member| &member.config).clone();
        let start = Start {
            hard,
            config: config.clone(),
            snapshot: base,
            entries: log.clone(),
            applied: base.0,
        };
        let raft = Raft::new(self.options(id), start, id.0, self.now);
        let writing = Vec::new();
        let applied = base.0;
        self.members
            .insert(id, Member { raft, hard, base, log, config, writing, slow: false, applied });
        self.settle(id);
    }

    fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("a member of the state")
    }

    /// Polls all outputs of a member, and completes its disk writes unless the disk is slow.
    fn settle(&mut self, id: NodeId) {
        loop {
            let now = self.now;
            let mut more = false;
            while let Some(ready) = self.member(id).raft.poll() {
                more = true;
                match ready {
                    Ready::Send { to, message } => self.flying.push((id, to, message)),
                    Ready::Persist { mark, write } => self.member(id).writing.push((mark, write)),
                    Ready::Read { context, index } => {
                        self.reads.push(format!("{id}: read {context} at {}", index.0));
                    }
                    Ready::Restore { from, index, term, config } => {
                        self.output
                            .push(format!("{id}: takes the state up to {} of {from}", index.0));
                        let member = self.member(id);
                        member.raft.restored(index, term, (*config).clone());
                        member.raft.acknowledge(now, index);
                        (member.base, member.applied) = ((index, term), index);
                        member.log.clear();
                        member.config = *config;
                    }
                    Ready::Note(note) => self.output.extend(format_note(id, &note)),
                }
            }
            let member = self.member(id);
            if !member.slow {
                more |= member.sync(now);
            }
            more |= member.apply();
            if !more {
                break;
            }
        }
        self.output.append(&mut self.reads);
    }

    /// Delivers up to `most` messages, oldest first: those from one member to another, or all.
    fn deliver(&mut self, from: Option<(NodeId, NodeId)>, most: usize) -> Vec<String> {
        let mut output = Vec::new();
        for _ in 0..most {
            let wanted = |one: &(NodeId, NodeId, Message)| {
                from.is_none_or(|(from, to)| (one.0, one.1) == (from, to))
            };
            let Some(at) = self.flying.iter().position(wanted) else { break };
            let (from, to, message) = self.flying.remove(at);
            let text = format!("{from}>{to} {}", format_message(&message));
            if self.cut.contains(&from) || self.cut.contains(&to) || !self.members.contains_key(&to)
            {
                output.push(format!("{text} - lost"));
                continue;
            }
            output.push(text);
            let now = self.now;
            self.member(to).raft.step(now, from, message);
            self.settle(to);
            output.append(&mut self.output);
            assert!(output.len() < 500, "the state does not come to rest");
        }
        output
    }
}

impl Member {
    /// Completes the disk writes.
    fn sync(&mut self, now: Instant) -> bool {
        let mut last = None;
        for (mark, write) in self.writing.drain(..) {
            last = Some(mark);
            self.hard = write.hard.unwrap_or(self.hard);
            if let Some(cut) = write.cut_from {
                self.log.retain(|entry| entry.index < cut);
            }
            self.log.extend(write.entries);
        }
        if let Some(mark) = last {
            self.raft.persisted(now, mark);
        }
        last.is_some()
    }

    fn apply(&mut self) -> bool {
        let entries = self.raft.next_committed(usize::MAX);
        for entry in &entries {
            if let Payload::Change { change, .. } = &entry.payload {
                self.raft.apply_change(change);
                self.config = self.raft.config().clone();
            }
            self.applied = entry.index;
        }
        if entries.is_empty() {
            return false;
        }
        self.raft.applied(self.applied);
        true
    }
}

pub(crate) fn run(state: &mut State, words: &[&str]) -> Vec<String> {
    let now = state.now;
    match *words {
        ["members", ref rest @ ..] => {
            let mut learners = false;
            let mut ids = Vec::new();
            for word in rest {
                match word.split_once('=') {
                    Some(("window", number)) => state.window = number.parse().expect("a number"),
                    Some(("bytes", number)) => state.bytes = number.parse().expect("a number"),
                    _ if *word == "no-pre-vote" => state.pre_vote = false,
                    _ if *word == "learners" => learners = true,
                    _ => {
                        let config = &mut state.config;
                        let set = if learners { &mut config.learners } else { &mut config.voters };
                        set.insert(id(word));
                        ids.push(id(word));
                    }
                }
            }
            for one in ids {
                state.boot(one, HardState::default(), (Index(0), Term(0)), Vec::new());
            }
        }
        ["newcomer", one] => {
            state.boot(id(one), HardState::default(), (Index(0), Term(0)), Vec::new());
        }
        ["log", one, ref terms @ ..] => {
            let entries = terms.iter().zip(1..).map(|(term, index)| Entry {
                term: Term(term.parse().expect("a term")),
                index: Index(index),
                payload: command(&format!("{term}.{index}")),
            });
            let log: Vec<Entry> = entries.collect();
            let term = log.last().map_or(Term(0), |entry| entry.term);
            let hard = HardState { term, ..HardState::default() };
            state.boot(id(one), hard, (Index(0), Term(0)), log);
        }
        ["campaign", one] => {
            state.member(id(one)).raft.campaign(now);
            state.settle(id(one));
        }
        ["wait", one, millis] => {
            let later = now.after(Duration::from_millis(millis.parse().expect("milliseconds")));
            state.now = later;
            state.member(id(one)).raft.tick(later);
            state.settle(id(one));
        }
        ["propose", one, ref rest @ ..] => {
            for text in rest {
                let proposed = state.member(id(one)).raft.propose(now, command(text));
                if let Err(refusal) = proposed {
                    state.output.push(format!("{text}: {refusal:?}"));
                }
                state.settle(id(one));
            }
        }
        ["change", one, ref rest @ ..] => {
            let proposed = state.member(id(one)).raft.propose(now, change(rest));
            if let Err(refusal) = proposed {
                state.output.push(format!("{refusal:?}"));
            }
            state.settle(id(one));
        }
        ["read", one, context] => {
            let context = context.parse().expect("a number");
            state.member(id(one)).raft.read_index(now, context);
            state.settle(id(one));
        }
        ["transfer", one, to] => {
            state.member(id(one)).raft.transfer_leader(now, id(to));
            state.settle(id(one));
        }
        ["slow", one] => state.member(id(one)).slow = true,
        ["sync", one] => {
            state.member(id(one)).slow = false;
            state.settle(id(one));
        }
        ["cut", one] => {
            state.cut.insert(id(one));
        }
        ["join", one] => {
            state.cut.remove(&id(one));
        }
        ["link-down", one, peer] => {
            state.member(id(one)).raft.link_down(id(peer));
            state.settle(id(one));
        }
        ["gone", one, peer] => {
            state.member(id(one)).raft.peer_gone(now, id(peer));
            state.settle(id(one));
        }
        ["deliver"] => return state.deliver(None, usize::MAX),
        ["deliver", which] => {
            let (many, which) = match which.split_once('*') {
                Some((many, which)) => (many.parse().expect("a number"), which),
                None => (usize::MAX, which),
            };
            return state.deliver(Some(pair(which)), many);
        }
        ["drop", which] => {
            let which = pair(which);
            state.flying.retain(|(from, to, _)| (*from, *to) != which);
        }
        ["crash", one] => {
            let one = id(one);
            let member = state.members.remove(&one).expect("a member of the state");
            let (hard, base, log) = (member.hard, member.base, member.log.clone());
            let config = member.config.clone();
            state.flying.retain(|(from, _, _)| *from != one);
            let before = std::mem::replace(&mut state.config, config);
            state.boot(one, hard, base, log);
            state.config = before;
        }
        ["compact", one, index] => {
            let index = Index(index.parse().expect("an index"));
            let raft = &mut state.member(id(one)).raft;
            raft.compact(index, 0, 0);
            raft.rest();
        }
        [how @ ("took" | "lost"), peer] => {
            let leads: Vec<NodeId> = state
                .members
                .iter()
                .filter(|(_, member)| member.raft.leads())
                .map(|(id, _)| *id)
                .collect();
            for leader in leads {
                state.member(leader).raft.snapshot_ended(id(peer), how == "took");
                state.settle(leader);
            }
        }
        ["show"] => {
            return state.members.iter().map(|(id, member)| show(*id, member)).collect();
        }
        ["logs"] => {
            return state.members.iter().map(|(id, member)| show_log(*id, member)).collect();
        }
        ["flying"] => {
            let format_flying = |(from, to, message): &(NodeId, NodeId, Message)| {
                format!("{from}>{to} {}", format_message(message))
            };
            return state.flying.iter().map(format_flying).collect();
        }
        ref other => panic!("no command of these scripts: {other:?}"),
    }
    std::mem::take(&mut state.output)
}

fn id(text: &str) -> NodeId {
    NodeId(text.parse().expect("a member's number"))
}

fn pair(text: &str) -> (NodeId, NodeId) {
    let (from, to) = text.split_once('>').expect("from>to");
    (id(from), id(to))
}

fn command(text: &str) -> Payload {
    Payload::Command(Proposal {
        bytes: Bytes::copy_from_slice(text.as_bytes()),
        ticket: Ticket(0),
        command: Arc::new(Command::ClusterVersion(String::new())),
        by: None,
    })
}

fn change(words: &[&str]) -> Payload {
    let mut change = Change::default();
    for word in words {
        let step: fn(NodeId) -> ChangeStep = match word.as_bytes()[0] {
            b'+' => ChangeStep::AddVoter,
            b'~' => ChangeStep::AddLearner,
            b'-' => ChangeStep::Remove,
            _ if *word == "joint" => {
                (change.v2, change.auto_leave) = (true, true);
                continue;
            }
            _ if *word == "stay" => {
                (change.v2, change.explicit) = (true, true);
                continue;
            }
            _ if *word == "leave" => {
                change.v2 = true;
                continue;
            }
            _ => panic!("no change: {word}"),
        };
        change.steps.push(step(id(&word[1..])));
    }
    let bytes = Bytes::from(words.join(" "));
    Payload::Change { bytes, change: Arc::new(change) }
}

fn format_payload(payload: &Payload) -> String {
    match payload {
        Payload::Empty => String::from("-"),
        Payload::Command(proposal) => String::from_utf8_lossy(&proposal.bytes).into_owned(),
        Payload::Change { bytes, .. } => format!("({})", String::from_utf8_lossy(bytes)),
    }
}

fn format_message(message: &Message) -> String {
    let body = match &message.body {
        Body::Append { prev, prev_term, entries, commit } => {
            let entries: Vec<String> = entries
                .iter()
                .map(|entry| {
                    format!("{}/{} {}", entry.index.0, entry.term.0, format_payload(&entry.payload))
                })
                .collect();
            let entries = entries.join(", ");
            format!("append after {}/{} [{entries}] commit {}", prev.0, prev_term.0, commit.0)
        }
        Body::AppendAck { index, reject: None } => format!("holds up to {}", index.0),
        Body::AppendAck { index, reject: Some(hint) } => {
            format!("refuses after {}, may agree at {}/{}", index.0, hint.index.0, hint.term.0)
        }
        Body::Vote { pre, last, last_term, transfer } => {
            let what = if *pre { "would vote?" } else { "vote?" };
            let why = if *transfer { " told to" } else { "" };
            format!("{what} log ends {}/{}{why}", last.0, last_term.0)
        }
        Body::VoteReply { pre, reject } => {
            let what = if *pre { "would vote" } else { "votes" };
            format!("{what} {}", if *reject { "no" } else { "yes" })
        }
        Body::Heartbeat { commit, context } => {
            let asks = if names_read(context) { " asks" } else { "" };
            format!("heartbeat commit {}{asks}", commit.0)
        }
        Body::HeartbeatAck { context } => {
            format!("lives{}", if names_read(context) { " confirms" } else { "" })
        }
        Body::Snapshot { index, term, .. } => format!("state up to {}/{}", index.0, term.0),
        Body::Propose { payloads } => {
            let payloads: Vec<String> = payloads.iter().map(format_payload).collect();
            format!("proposes {}", payloads.join(" "))
        }
        Body::ReadIndex { .. } => String::from("asks for a read point"),
        Body::ReadReply { index, .. } => format!("read at {}", index.0),
        Body::Transfer { to } => format!("wants {to} to lead"),
        Body::TimeoutNow => String::from("campaign now"),
    };
    match message.term.0 {
        0 => body,
        term => format!("t{term} {body}"),
    }
}

fn format_note(id: NodeId, note: &Note) -> Option<String> {
    Some(match note {
        Note::BecameFollower { term, leader: NodeId::NONE } => {
            format!("{id}: follows nobody in t{}", term.0)
        }
        Note::BecameFollower { term, leader } => format!("{id}: follows {leader} in t{}", term.0),
        Note::BecamePreCandidate { term } => format!("{id}: asks around in t{}", term.0),
        Note::BecameCandidate { term } => format!("{id}: campaigns in t{}", term.0),
        Note::BecameLeader { term } => format!("{id}: leads t{}", term.0),
        Note::Committed { index } => format!("{id}: committed {}", index.0),
        Note::LeaderGone { leader } => format!("{id}: its leader {leader} is gone"),
        Note::DiskStalls { heir } => format!("{id}: its disk stalls, {heir} is to lead"),
        Note::LogDiverged { .. } => format!("{id}: its log has diverged"),
        Note::ProposalDropped => format!("{id}: drops a proposal"),
        Note::PeerRefused { peer, why } => format!("{id}: refuses {peer}: {why}"),
        _ => return None,
    })
}

fn show(id: NodeId, member: &Member) -> String {
    let raft = &member.raft;
    let role = match (raft.leads(), raft.leader()) {
        (true, _) => String::from("leads"),
        (false, NodeId::NONE) => String::from("no leader"),
        (false, leader) => format!("follows {leader}"),
    };
    let config = raft.config();
    let ids =
        |set: &BTreeSet<NodeId>| set.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
    let mut voters = format!("voters {}", ids(&config.voters));
    for (name, set) in [
        ("outgoing", &config.outgoing),
        ("learners", &config.learners),
        ("learners to be", &config.learners_next),
    ] {
        if !set.is_empty() {
            voters.push_str(&format!("; {name} {}", ids(set)));
        }
    }
    format!(
        "{id}: t{} {role}, last {}, commit {}, applied {}; {voters}",
        raft.term().0,
        raft.last().0,
        raft.commit().0,
        member.applied.0
    )
}

fn show_log(id: NodeId, member: &Member) -> String {
    let entries: Vec<String> = member
        .log
        .iter()
        .map(|entry| {
            format!("{}/{} {}", entry.index.0, entry.term.0, format_payload(&entry.payload))
        })
        .collect();
    let base = match member.base.0.0 {
        0 => String::new(),
        index => format!("state up to {index}/{}; ", member.base.1.0),
    };
    format!("{id}: {base}[{}]", entries.join(", "))
}

/// Whether a heartbeat's context has the number of a read behind its time.
fn names_read(context: &[u8]) -> bool {
    context.len() > size_of::<u64>()
}
