//! Changes of the membership, as entries of the log.

use super::Member;
use crate::basics::{NodeId, Ticket};
use alloc::vec::Vec;

/// A membership change as an entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Whether it is encoded as a `ConfChangeV2`.
    pub v2: bool,
    /// Whether to use a joint configuration even if a simple change would suffice.
    pub explicit: bool,
    /// Whether the joint configuration is left automatically.
    pub auto_leave: bool,
    /// The pending request on the member that proposed the change.
    pub ticket: Ticket,
    /// Whether the change promotes a learner.
    pub promote: bool,
    /// The steps of the change.
    pub steps: Vec<ChangeStep>,
    /// The member that is added or updated, from the JSON in the change's context.
    pub member: Option<Member>,
}

code!(struct Change {
    v2,
    explicit,
    auto_leave,
    ticket,
    promote,
    steps,
    member,
});

/// One step of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeStep {
    /// Add a voter, or promote a learner.
    AddVoter(NodeId),
    /// Add a learner.
    AddLearner(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Update a member's addresses.
    Update(NodeId),
}

code!(enum ChangeStep {
    1 AddVoter(id),
    2 AddLearner(id),
    3 Remove(id),
    4 Update(id),
});
