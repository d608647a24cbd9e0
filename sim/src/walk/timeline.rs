//! The timeline of a run for `keel-sim trace`. It is recorded only on request, and does not change
//! the run.

use super::Walk;
use super::bus::NetworkEvent;
use super::environment::Environment;
use super::members::Members;
use crate::explore::panic_message;
use crate::faults::ResolvedAction;
use crate::history::Operation;
use crate::invariants::Violation;
use crate::report::Report;
use crate::scenario::Scenario;
use keel_core::raft::Message;
use keel_core::{Instant, NodeId};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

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

/// Runs a scenario and records its timeline, until the end or a failed assertion.
pub(crate) fn run_with_timeline(scenario: &Scenario) -> (Report, Timeline) {
    let mut world = Walk::new(scenario.clone());
    world.env.start_timeline();
    let lived = catch_unwind(AssertUnwindSafe(|| world.run()));
    let report = lived.unwrap_or_else(|panic| {
        world.env.report(Some(Violation::new("assertion", panic_message(&*panic))))
    });
    let mut film = world.env.timeline().map(std::mem::take).unwrap_or_default();
    film.operations = world.clients.into_history().0;
    (report, film)
}

/// Records the members whose state has changed.
pub(super) fn record_states(members: &Members, env: &mut Environment) {
    let now = env.now();
    let Some(film) = env.timeline() else { return };
    for (member, one) in members.iter().enumerate() {
        let status = one.running_process.as_ref().map(|life| life.node.status());
        let role = match status {
            None => Role::Down,
            Some(_) if one.suspended_until > now => Role::Suspended,
            Some(status) if status.leader == status.id => Role::Leads,
            Some(status) if status.leader == NodeId::NONE => Role::WithoutLeader,
            Some(status) => Role::Follows(status.leader),
        };
        film.record_state(now, member, role, status.map(|status| (status.term.0, status.commit.0)));
    }
}

/// Records a message.
pub(super) fn record_sent(
    from: usize,
    to: usize,
    what: &NetworkEvent,
    fate: Delivery,
    env: &mut Environment,
) {
    let now = env.now();
    let Some(film) = env.timeline() else { return };
    let what = match what {
        NetworkEvent::Message { message, .. } => MessageContent::Message(message.clone()),
        NetworkEvent::State { term, .. } => MessageContent::State(term.0),
        // Notifications from a runtime to its own node are no messages.
        NetworkEvent::StateSent { .. }
        | NetworkEvent::Progress { .. }
        | NetworkEvent::Lost { .. }
        | NetworkEvent::Up { .. }
        | NetworkEvent::Down { .. }
        | NetworkEvent::Gone { .. } => return,
    };
    film.sent_messages.push(SentMessage { at: now, from, to, what, fate });
}
