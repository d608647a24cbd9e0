//! The timeline of a run, for its page. It is recorded only on request, and does not change the run.

use crate::language::Action;
use crate::machine::faults::ResolvedAction;
use crate::run::Clue;
use crate::run::history::Operation;
use keel_core::raft::Message;
use keel_core::{Instant, NodeId};
use std::collections::BTreeMap;
use std::ops::Range;
use tonic::Code;

/// Everything that the page of a run shows.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The members' states by time: one entry for each change.
    pub member_states: Vec<MemberState>,
    /// The messages by time.
    pub sent_messages: Vec<SentMessage>,
    /// Client operations, in the order in which they began.
    pub operations: Vec<Operation>,
    /// The member that each operation reached, by the operation's number.
    pub reached: BTreeMap<usize, usize>,
    /// The actions of the scenario, as they were executed.
    pub(crate) actions: Vec<(Instant, ResolvedAction)>,
    /// When a member has answered the request of an action.
    pub(crate) answers: Vec<(Instant, usize, Action)>,
    /// When the run has ended.
    pub(crate) end: Instant,
    /// When the faults have ended, unless the run has ended before.
    pub(crate) quiet: Option<Instant>,
    /// The figures leave out the calls that were due before this time.
    pub(crate) measured_from: Instant,
    /// The calls that were due during the faults.
    pub(crate) calls: Vec<MeasuredCall>,
    /// The time of [`Availability::longest_gap`](crate::Availability::longest_gap).
    pub(crate) longest_gap: Option<Range<Instant>>,
    /// What the members have logged, with the time and the member of each line.
    pub(crate) log_lines: Vec<(Instant, usize, String)>,
    /// What bare cores, which have no log, have said about their roles.
    pub(crate) clues: Vec<(Instant, usize, Clue)>,
    /// Each change of a process, from a driver that cannot look into members. Their logs then tell the roles.
    pub(crate) processes: Vec<(Instant, usize, ProcessState)>,
    /// The events of a run that has no [`Report`](crate::Report).
    pub(crate) events: Vec<(Instant, String)>,
    /// The last state of each member.
    last: BTreeMap<usize, MemberState>,
}

impl Timeline {
    /// Records a member's state if it has changed. `known` is its term and its commit index, if it
    /// runs.
    pub(crate) fn record_state(
        &mut self,
        at: Instant,
        member: usize,
        role: Role,
        known: Option<(u64, u64)>,
    ) {
        let last = self.last.get(&member).copied();
        let before = last.map_or((0, 0), |last| (last.term, last.commit));
        let (term, commit) = known.unwrap_or(before);
        let stand = MemberState { at, member, role, term, commit };
        if last.is_none_or(|last| MemberState { at, ..last } != stand) {
            self.member_states.push(stand);
            self.last.insert(member, stand);
        }
    }

    /// Records the state of a member's process if it has changed.
    pub(crate) fn record_process(&mut self, at: Instant, member: usize, state: ProcessState) {
        let last = self.processes.iter().rfind(|(_, of, _)| *of == member);
        if last.map_or(ProcessState::Down, |(.., last)| *last) != state {
            self.processes.push((at, member, state));
        }
    }
}

/// What can be seen of a member from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Down,
    Suspended,
    Runs,
}

/// A call of a scenario's client, from when it was due until the client had a response or gave up.
#[derive(Clone, Debug)]
pub(crate) struct MeasuredCall {
    /// Its number in the history, if that has it.
    pub(crate) operation: Option<usize>,
    /// The member to which it was sent last, if that is known.
    pub(crate) member: Option<usize>,
    pub(crate) time: Range<Instant>,
    pub(crate) code: Code,
}

/// A member's state from a given time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// When the state began.
    pub at: Instant,
    /// The member, counted from zero.
    pub member: usize,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// Its commit index.
    pub commit: u64,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The process does not run.
    Down,
    /// The process is suspended.
    Suspended,
    /// It knows no leader.
    WithoutLeader,
    /// It follows this leader.
    Follows(NodeId),
    /// It is the leader, or believes so.
    Leads,
}

/// A message from one member to another.
#[derive(Clone, Debug)]
pub struct SentMessage {
    /// When it was sent.
    pub at: Instant,
    /// The sender, counted from zero.
    pub from: usize,
    /// The receiver, counted from zero.
    pub to: usize,
    /// The content.
    pub what: MessageContent,
    /// Whether it was delivered.
    pub fate: Delivery,
}

/// The content of a message.
#[derive(Clone, Debug)]
pub enum MessageContent {
    /// A raft message.
    Message(Message),
    /// A snapshot, with the sender's term.
    State(u64),
}

/// What the network does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It arrives at this time, if the receiver runs.
    Arrives(Instant),
    /// It is held back, and sent again when it is released.
    Held,
    /// The connection is cut.
    Cut,
    /// It is lost at random.
    Lost,
}
