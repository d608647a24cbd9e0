//! The desired membership, which is no part of authentication, and only travels with it.
//!
//! Version 0.2.0 has published [`Auth::declaration`], and states whose fields are all public, so that none can
//! be added. The rest of this module cannot read it, and other code asks the state.

use super::Auth;
use crate::store::{DesiredMembership, Restored, View};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CarriedMembership(Option<DesiredMembership>);

code!(newtype CarriedMembership);

impl View {
    /// The peers that the autopilot admits as members. `None` without the autopilot, and in a state that has
    /// been etcd's database since they were set.
    #[must_use]
    #[doc(hidden)]
    pub fn desired_membership(&self) -> Option<&DesiredMembership> {
        self.auth.carried_membership()
    }
}

impl Restored {
    /// See [`View::desired_membership`].
    #[must_use]
    #[doc(hidden)]
    pub fn desired_membership(&self) -> Option<&DesiredMembership> {
        self.auth.carried_membership()
    }
}

impl Auth {
    /// The peers that the autopilot admits as members.
    #[must_use]
    #[deprecated(note = "use `View::desired_membership`")]
    pub fn declaration(&self) -> Option<&DesiredMembership> {
        self.carried_membership()
    }

    pub(crate) fn carried_membership(&self) -> Option<&DesiredMembership> {
        self.carried.0.as_ref()
    }

    pub(crate) fn carry_membership(&mut self, desired: Option<DesiredMembership>) {
        self.carried = CarriedMembership(desired);
    }
}
