//! A member's place in its cluster, and the changes that an operator asks for.

use crate::language::Action;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    Add,
    AddLearner,
    Promote,
    Remove,
}

/// The state of a member, as its operator sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembershipState {
    /// It was never started.
    NeverStarted,
    /// It belongs to the cluster, and is started whenever it does not run.
    In,
    /// It was removed and knows it, so it never starts again.
    Out,
}

/// What a cluster would have left if it lost one of its members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Redundancy {
    /// The other voters that stay, according to the member that knows the fewest.
    pub(crate) other_voters: usize,
    /// Whether a disk is damaged or lost, or an operator is still trying to remove a member.
    pub(crate) is_unsettled: bool,
    /// Whether a member has no log yet. It may need every other member to get one.
    pub(crate) lacks_a_log: bool,
}

/// Decides, when an action is due, whether the driver carries it out. The redundancy is
/// that without the first member which the action names.
pub(crate) type Consent = Box<dyn FnMut(&Action, Redundancy) -> bool + Send>;
