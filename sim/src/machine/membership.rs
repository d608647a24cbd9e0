//! A member's place in its cluster, and the changes that an operator asks for.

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
