//! Random walks of clusters with three, five and seven members, with an unreliable network, crashes
//! that lose all data that is not durable, and membership changes. After every step, the safety
//! properties of the Raft paper are checked (`safety.rs`).
//!
//! The test prints its speed (`pace.rs`), which should be at least a million steps per minute:
//!
//! ```sh
//! cargo test --profile sim -p keel-core --test walk -- --nocapture --test-threads 1
//! ```

mod pace;
mod safety;

use bytes::Bytes;
use keel_core::basics::Rng;
use keel_core::command::Command;
use keel_core::raft::{
    Body, Change, ChangeStep, Configuration, Message, Raft, RaftOptions, Ready, Start,
};
use keel_core::{Entry, HardState, Index, Instant, Mark, NodeId, Payload, Proposal, Ticket, Write};
use pace::Pace;
use safety::Safety;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_millis(100);

fn options(id: NodeId) -> RaftOptions {
    RaftOptions {
        id,
        heartbeat: HEARTBEAT,
        election: HEARTBEAT * 10,
        pre_vote: true,
        check_quorum: true,
        window: 4,
        append_bytes: 64,
    }
}

/// A member with its disk.
struct Member {
    id: NodeId,
    raft: Raft,
    /// The durable hard state. `log` is the durable log.
    hard: HardState,
    log: Vec<Entry>,
    /// Writes that are not durable yet.
    writing: Vec<(Mark, Write)>,
    /// The applied entries, by index.
    applied: Vec<Entry>,
}

impl Member {
    fn boot(id: NodeId, config: &Configuration, seed: u64, now: Instant) -> Member {
        let start = Start { config: config.clone(), ..Start::default() };
        let raft = Raft::new(options(id), start, seed, now);
        let (hard, log) = (HardState::default(), Vec::new());
        Member { id, raft, hard, log, writing: Vec::new(), applied: Vec::new() }
    }

    /// Restarts the member with only its durable state.
    fn crash(&mut self, config: &Configuration, seed: u64, now: Instant) {
        self.writing.clear();
        let start = Start {
            hard: self.hard,
            config: config.clone(),
            entries: self.log.clone(),
            ..Start::default()
        };
        self.raft = Raft::new(options(self.id), start, seed, now);
        self.applied.clear();
    }

    /// The log including entries that are not durable yet.
    fn whole_log(&self) -> Vec<Entry> {
        let mut log = self.log.clone();
        for (_, write) in &self.writing {
            if let Some(cut) = write.cut_from {
                log.retain(|entry| entry.index < cut);
            }
            log.extend(write.entries.iter().cloned());
        }
        log
    }

    /// Completes some of the disk writes, in order.
    fn finish(&mut self, many: usize, now: Instant) {
        let many = many.min(self.writing.len());
        let mut last = None;
        for (mark, write) in self.writing.drain(..many) {
            last = Some(mark);
            self.hard = write.hard.unwrap_or(self.hard);
            if let Some(cut) = write.cut_from {
                self.log.retain(|entry| entry.index < cut);
            }
            for entry in write.entries {
                assert_eq!(entry.index.0, self.log.len() as u64 + 1, "the disk gets no gap");
                self.log.push(entry);
            }
        }
        if let Some(mark) = last {
            self.raft.persisted(now, mark);
        }
    }
}

struct World {
    now: Instant,
    rng: Rng,
    config: Configuration,
    members: BTreeMap<NodeId, Member>,
    /// Messages in transit.
    flying: Vec<(NodeId, NodeId, Message)>,
    /// Members without network connection.
    cut_off: BTreeSet<NodeId>,
    // The safety properties.
    safety: Safety,
    /// Whether a disk may have changed since the disks were last compared.
    written: bool,
    /// The commit index at the time of each read request: a confirmed read must not be older.
    reads: BTreeMap<(NodeId, u64), Index>,
    proposed: u64,
    steps: u64,
    read_answers: u64,
    /// Whether the membership changes, and how often it did.
    changing: bool,
    changes: u64,
}

impl World {
    fn new(size: u64, seed: u64) -> World {
        let ids: BTreeSet<NodeId> = (1..=size).map(NodeId).collect();
        let config = Configuration { voters: ids.clone(), ..Configuration::default() };
        let mut rng = Rng::new(seed);
        let now = Instant(0);
        let members =
            ids.iter().map(|id| (*id, Member::boot(*id, &config, rng.next_u64(), now))).collect();
        World {
            now,
            rng,
            config,
            members,
            flying: Vec::new(),
            cut_off: BTreeSet::new(),
            safety: Safety::default(),
            written: false,
            reads: BTreeMap::new(),
            proposed: 0,
            steps: 0,
            read_answers: 0,
            changing: false,
            changes: 0,
        }
    }

    /// Like [`new`](World::new), with two more members that can be added and removed.
    fn changing(size: u64, seed: u64) -> World {
        let mut world = World::new(size, seed);
        world.changing = true;
        for id in (size + 1..=size + 2).map(NodeId) {
            let member = Member::boot(id, &world.config, world.rng.next_u64(), world.now);
            world.members.insert(id, member);
        }
        world
    }

    fn pick(&mut self) -> NodeId {
        let nth = self.rng.below(self.members.len() as u64);
        let nth = usize::try_from(nth).expect("few members");
        *self.members.keys().nth(nth).expect("one of them")
    }

    /// Executes one random action.
    fn step(&mut self, faults: bool) {
        self.steps += 1;
        match self.rng.below(100) {
            0..=54 => self.deliver(faults),
            55..=74 => {
                let id = self.pick();
                let many = usize::try_from(self.rng.below(3)).expect("few") + 1;
                let now = self.now;
                self.written = true;
                self.with(id, |member| member.finish(many, now));
            }
            75..=84 => self.pass(),
            // If the network is overloaded, messages arrive too late, whatever the members do.
            85..=92 if self.flying.len() < 500 => self.propose(),
            93..=95 if self.flying.len() < 500 => self.read(),
            96 if faults => {
                let id = self.pick();
                let (seed, now, config) = (self.rng.next_u64(), self.now, self.config.clone());
                self.reads.retain(|(asker, _), _| *asker != id);
                self.with(id, |member| member.crash(&config, seed, now));
            }
            97 if faults => {
                let id = self.pick();
                self.cut_off.insert(id);
                self.miss(id);
            }
            98 if faults => {
                self.cut_off.clear();
            }
            99 if faults && self.changing => self.change(),
            _ => {}
        }
    }

    /// Delivers a message: late, early, twice or never.
    fn deliver(&mut self, faults: bool) {
        if self.flying.is_empty() {
            return;
        }
        // Most messages arrive in order.
        let far = if faults && self.rng.below(5) == 0 { self.flying.len() as u64 } else { 1 };
        let nth = usize::try_from(self.rng.below(far)).expect("few");
        let (from, to, message) = self.flying[nth].clone();
        let fate = self.rng.below(20);
        if !(faults && fate == 0) {
            self.flying.remove(nth);
        }
        let lost = faults && fate == 1;
        if lost || self.cut_off.contains(&from) || self.cut_off.contains(&to) {
            return;
        }
        let now = self.now;
        self.with(to, |member| member.raft.step(now, from, message));
    }

    /// Some members receive the wrong report that the process of an unreachable member has ended.
    fn miss(&mut self, gone: NodeId) {
        let (now, ids) = (self.now, self.members.keys().copied().collect::<Vec<_>>());
        for id in ids {
            if self.rng.below(2) == 0 {
                self.with(id, |member| member.raft.peer_gone(now, gone));
            }
        }
    }

    fn pass(&mut self) {
        let span = Duration::from_millis(self.rng.below(120));
        self.now = self.now.after(span);
        let now = self.now;
        let ids: Vec<NodeId> = self.members.keys().copied().collect();
        for id in ids {
            self.with(id, |member| member.raft.tick(now));
        }
    }

    fn propose(&mut self) {
        let id = self.pick();
        self.proposed += 1;
        let ticket = Ticket(self.proposed);
        let bytes = Bytes::from(self.proposed.to_be_bytes().to_vec());
        let command = Arc::new(Command::ClusterVersion(String::new()));
        let payload = Payload::Command(Proposal { bytes, ticket, command, by: None });
        let now = self.now;
        // Without a leader, the proposal is refused.
        self.with(id, |member| {
            let _ = member.raft.propose(now, payload);
        });
    }

    /// The leader adds or removes members: one at a time, or several with a joint configuration.
    fn change(&mut self) {
        let Some(leader) = self.members.values().find(|member| member.raft.leads()) else { return };
        let (leader, config) = (leader.id, leader.raft.config().clone());
        let joint = self.rng.below(3) == 0;
        let mut steps = Vec::new();
        for _ in 0..=self.rng.below(if joint { 3 } else { 1 }) {
            let id = self.pick();
            steps.push(match self.rng.below(4) {
                0 if !config.votes(id) => ChangeStep::AddLearner(id),
                1 => ChangeStep::Remove(id),
                _ => ChangeStep::AddVoter(id),
            });
        }
        let change =
            Change { v2: joint, explicit: joint, auto_leave: joint, steps, ..Change::default() };
        // At least three voters must remain: with two, the cluster may wait forever for the vote of
        // a member that may not campaign itself.
        if config.after(&change).voters.len() < 3 {
            return;
        }
        self.proposed += 1;
        let bytes = Bytes::from(self.proposed.to_be_bytes().to_vec());
        let payload = Payload::Change { bytes, change: Arc::new(change) };
        let now = self.now;
        // A change that comes too early is replaced by an empty entry.
        self.with(leader, |member| {
            let _ = member.raft.propose(now, payload);
        });
    }

    /// Stops a removed leader once the remaining members know of its removal. Until then it leads
    /// on, to inform them.
    fn stop_the_removed(&mut self) {
        let removed = self.members.values().find(|member| {
            member.raft.leads() && !member.raft.config().everybody().contains(&member.id)
        });
        let Some(removed) = removed else { return };
        let knows = |id: &NodeId| self.members[id].applied.len() >= removed.applied.len();
        if removed.raft.config().voters.iter().all(knows) {
            self.cut_off.insert(removed.id);
        }
    }

    fn read(&mut self) {
        let id = self.pick();
        let context = self.rng.next_u64();
        let floor = self.safety.committed.keys().next_back().copied().unwrap_or_default();
        self.reads.insert((id, context), floor);
        let now = self.now;
        self.with(id, |member| member.raft.read_index(now, context));
    }

    /// Lets a member act, processes its outputs and checks the properties.
    fn with(&mut self, id: NodeId, act: impl FnOnce(&mut Member)) {
        let member = self.members.get_mut(&id).expect("a member");
        let led = member.raft.leads().then(|| member.raft.term());
        act(member);
        let leads = member.raft.leads().then(|| member.raft.term());
        while let Some(ready) = member.raft.poll() {
            match ready {
                Ready::Send { to, message } => {
                    if !matches!(
                        message.body,
                        Body::Vote { pre: true, .. } | Body::VoteReply { pre: true, .. }
                    ) {
                        // A member that has sent a message in a term must not forget that term.
                        assert!(member.hard.term >= message.term, "{id} speaks ahead of its disk");
                    }
                    self.flying.push((id, to, message));
                }
                Ready::Persist { mark, write } => {
                    if led.is_some() && led == leads {
                        self.safety.leader_writes(id, write.cut_from);
                    }
                    member.writing.push((mark, write));
                }
                Ready::Read { context, index } => {
                    if let Some(floor) = self.reads.remove(&(id, context)) {
                        assert!(index >= floor, "a read point goes back behind {floor:?}");
                        self.read_answers += 1;
                    }
                }
                Ready::Restore { .. } => panic!("nobody compacts"),
                Ready::Note(_) => {}
            }
        }
        let entries = member.raft.next_committed(8);
        for entry in entries {
            assert_eq!(entry.index.0, member.applied.len() as u64 + 1, "applied without a gap");
            self.safety.applies(member.raft.term(), &entry);
            if let Payload::Change { change, .. } = &entry.payload {
                member.raft.apply_change(change);
                self.changes += 1;
            }
            member.raft.applied(entry.index);
            member.applied.push(entry);
        }
        if member.raft.leads() {
            self.safety.leads(id, member.raft.term(), || member.whole_log());
        }
        self.flying.truncate(2000);
    }

    fn match_logs(&mut self) {
        let members: Vec<&Member> = self.members.values().collect();
        for (at, one) in members.iter().enumerate() {
            for other in &members[at + 1..] {
                self.safety.logs_match(&one.log, &other.log);
            }
        }
    }

    /// Checks that the logs match and that committed entries are on the disks of a quorum.
    fn check_disks(&mut self) {
        if !std::mem::take(&mut self.written) {
            return;
        }
        self.match_logs();
        let members: Vec<&Member> = self.members.values().collect();
        if self.changing {
            return; // During membership changes, it is not clear which quorum to check.
        }
        for (index, committed) in &self.safety.committed {
            let at = usize::try_from(index.0 - 1).expect("small");
            let holders = members.iter().filter(|member| {
                member.log.get(at).is_some_and(|entry| entry.term == committed.term)
            });
            assert!(holders.count() > members.len() / 2, "{index:?} is committed and lost");
        }
    }
}

fn walk(size: u64, seeds: std::ops::Range<u64>, steps: u64) {
    let pace = Pace::begin();
    let (mut committed, mut reads, mut taken) = (0, 0, 0);
    for seed in seeds {
        let mut world = World::new(size, seed);
        for _ in 0..steps {
            world.step(true);
            world.check_disks();
        }
        world.check_disks();
        // Without faults, the cluster must make progress again.
        world.cut_off.clear();
        let before = world.safety.committed.len();
        let mut quiet = 0;
        while world.safety.committed.len() < before + 3 {
            world.step(false);
            quiet += 1;
            assert!(quiet < 200_000, "seed {seed}: nothing moves any more");
        }
        committed += world.safety.committed.len();
        reads += world.read_answers;
        taken += world.steps;
    }
    pace.report(taken);
    assert!(committed > 100 && reads > 20, "the walk saw {committed} entries and {reads} reads");
}

#[test]
fn three_members_are_safe() {
    walk(3, 0..60, 6_000);
}

#[test]
fn five_members_are_safe() {
    walk(5, 1000..1040, 6_000);
}

#[test]
fn seven_members_are_safe() {
    walk(7, 2000..2020, 6_000);
}

#[test]
fn members_that_come_and_go_are_safe() {
    for (size, seeds) in [(3, 3000..3060_u64), (5, 4000..4030), (7, 7000..7015)] {
        let pace = Pace::begin();
        let (mut committed, mut changes, mut taken) = (0, 0, 0);
        for seed in seeds {
            let mut world = World::changing(size, seed);
            for _ in 0..6_000 {
                world.step(true);
                world.check_disks();
            }
            // Without faults, the current voters must make progress again.
            world.cut_off.clear();
            let before = world.safety.committed.len();
            let mut quiet = 0;
            while world.safety.committed.len() < before + 3 {
                world.stop_the_removed();
                world.step(false);
                quiet += 1;
                assert!(quiet < 200_000, "seed {seed}: nothing moves any more");
            }
            committed += world.safety.committed.len();
            changes += world.changes;
            taken += world.steps;
        }
        pace.report(taken);
        assert!(committed > 300 && changes > 80, "it saw {committed} entries, {changes} changes");
    }
}

/// Tests the checks themselves: a message that claims entries which are not on the member's disk
/// must be detected.
#[test]
fn the_walk_notices_a_lie() {
    let caught = std::panic::catch_unwind(|| {
        for seed in 0..40 {
            let mut world = World::new(3, seed);
            for _ in 0..4_000 {
                world.step(true);
                // Every append is acknowledged as if it were durable.
                let lies: Vec<_> = world
                    .flying
                    .iter()
                    .filter_map(|(from, to, message)| match &message.body {
                        Body::Append { entries, .. } => {
                            let index = entries.last()?.index;
                            let body = Body::AppendAck { index, reject: None };
                            Some((*to, *from, Message { term: message.term, body }))
                        }
                        _ => None,
                    })
                    .collect();
                world.flying.extend(lies.into_iter().take(1));
                world.check_disks();
            }
        }
    });
    assert!(caught.is_err(), "acknowledging what is not durable must be caught");
}
