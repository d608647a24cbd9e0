//! The names of released versions.

use crate::entry::Write;
use crate::members::Member;
use crate::storage::state::Checkpoint;
use crate::types::NodeId;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;

/// The released name of [`DesiredMembership`](super::DesiredMembership).
#[deprecated(note = "use `DesiredMembership`")]
pub type Declaration = super::DesiredMembership;

/// The released name of [`Bootstrap`](super::Bootstrap).
#[deprecated(note = "use `Bootstrap`")]
pub type Founding = super::Bootstrap;

/// The released name of [`first_state`](super::first_state).
#[must_use]
#[deprecated(note = "use `first_state`")]
pub fn founded(
    state: &Checkpoint,
    cluster: u64,
    members: BTreeMap<NodeId, Member>,
) -> (Write, Arc<Checkpoint>) {
    super::first_state(state, cluster, members)
}
