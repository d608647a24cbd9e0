//! Which deployment a member belongs to.
//!
//! Cluster ids change with each restore and recovery, and whatever is stored in the state travels with its copies.
//! So the identity is a name in the flags: it outlives all volumes, and a copy elsewhere has another.

use alloc::string::String;

/// The identity of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    name: String,
    is_named: bool,
}

impl Deployment {
    /// One that the operator has named (`--autopilot-name`).
    #[must_use]
    pub fn named(name: &str) -> Deployment {
        Deployment { name: name.into(), is_named: true }
    }

    /// One that goes by the first entry of `--autopilot-peers`, which no resize changes.
    #[must_use]
    pub fn unnamed(first_peer: &str) -> Deployment {
        Deployment { name: first_peer.into(), is_named: false }
    }

    /// What reports and the archive call it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the operator has chosen the name.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.is_named
    }
}
