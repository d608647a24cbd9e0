//! The whole state at one entry: on its way to a file or a peer, and on its way back.

use super::Cluster;
use super::auth::Auth;
use super::lease::LeaseRecord;
use super::mvcc::{self, Store};
use crate::basics::{Index, NodeId, Term};
use crate::command::AlarmKind;
use crate::raft;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// All state up to `index`. Once it is durable, the log up to there is not needed.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// How many snapshots from other members have replaced the state since the node started. Chunks
    /// of different lineages are unrelated, even if their numbers are equal.
    pub lineage: u64,
    /// The key space.
    pub kv: mvcc::KvView,
    /// The leases, by id.
    pub leases: Vec<LeaseRecord>,
    /// The alarms.
    pub alarms: Arc<Vec<(NodeId, AlarmKind)>>,
    /// The membership.
    pub cluster: Arc<Cluster>,
    /// Users and roles.
    pub auth: Arc<Auth>,
    /// Raft's configuration.
    pub config: raft::Configuration,
}

impl PartialEq for Checkpoint {
    /// Two checkpoints of the same run are equal if their last entry is the same.
    fn eq(&self, other: &Checkpoint) -> bool {
        self.index == other.index && self.term == other.term
    }
}

impl Eq for Checkpoint {}

/// State restored from a checkpoint or a snapshot.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The key space.
    pub store: Store,
    /// The leases.
    pub leases: Vec<LeaseRecord>,
    /// The alarms.
    pub alarms: Vec<(NodeId, AlarmKind)>,
    /// The membership.
    pub cluster: Cluster,
    /// Users, roles and the authentication setting.
    pub auth: Auth,
    /// Raft's voters and learners.
    pub config: raft::Configuration,
}

code!(struct Restored {
    index,
    term,
    store,
    leases,
    alarms,
    cluster,
    auth,
    config,
});

impl Restored {
    /// Converts the state into a checkpoint to be written.
    #[must_use]
    pub fn checkpoint(self) -> Checkpoint {
        let Restored { index, term, store, leases, alarms, cluster, auth, config } = self;
        Checkpoint {
            index,
            term,
            lineage: 0,
            kv: store.view(),
            leases,
            alarms: Arc::new(alarms),
            cluster: Arc::new(cluster),
            auth: Arc::new(auth),
            config,
        }
    }
}
