//! A read-only view of the applied state.

use crate::basics::{Index, NodeId, Term};
use crate::command::AlarmKind;
use crate::store::auth::Auth;
use crate::store::{Cluster, mvcc};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The state at one applied index: taken and cloned in O(1), immutable, readable on any thread.
#[derive(Clone, Debug)]
pub struct View {
    /// The key space.
    pub kv: mvcc::KvView,
    /// The last applied entry.
    pub index: Index,
    /// The term of that entry: `raft_term` of every response header.
    pub term: Term,
    /// The raised alarms.
    pub alarms: Arc<Vec<(NodeId, AlarmKind)>>,
    /// The members of the cluster.
    pub cluster: Arc<Cluster>,
    /// Users, roles and the authentication setting.
    pub auth: Arc<Auth>,
}

impl PartialEq for View {
    /// Two views of the same run are equal if their last entry is the same.
    fn eq(&self, other: &View) -> bool {
        self.index == other.index && self.term == other.term
    }
}

impl Eq for View {}
