//! The initial state of a node, and what its configuration means for its parts.

use super::alarms::Alarms;
use super::config::{Boot, Config, Restored};
use crate::auth::Auth;
use crate::lease::Lessor;
use crate::limits::{APPENDS_IN_FLIGHT_MAX, REQUEST_TIMEOUT_BASE};
use crate::members::Cluster;
use crate::mvcc::Store;
use crate::raft;
use crate::types::{Index, Term};
use core::time::Duration;

/// The timeout of requests, as in etcd.
pub(super) fn request_timeout(config: &Config) -> Duration {
    let never = Duration::from_secs(1 << 30);
    let base = if mutant!(TicketsNeverExpire) { never } else { REQUEST_TIMEOUT_BASE };
    base + config.election * 2
}

/// The minimum time to live of a lease in whole seconds, as in etcd: one and a half election
/// timeouts, rounded up.
fn lease_ttl_min(config: &Config) -> i64 {
    let heartbeat = config.heartbeat.as_nanos().max(1);
    let ticks = config.election.as_nanos() / heartbeat;
    let nanos = 3 * ticks / 2 * heartbeat;
    i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

pub(super) fn raft_options(config: &Config) -> raft::RaftOptions {
    raft::RaftOptions {
        id: config.id,
        heartbeat: config.heartbeat,
        election: config.election,
        pre_vote: config.pre_vote,
        check_quorum: true,
        window: APPENDS_IN_FLIGHT_MAX,
        append_bytes: config.append_bytes,
    }
}

/// The initial state of a node.
pub(super) struct StartState {
    pub(super) raft: raft::Start,
    pub(super) store: Store,
    pub(super) lessor: Lessor,
    pub(super) alarms: Alarms,
    pub(super) cluster: Cluster,
    pub(super) auth: Auth,
    pub(super) applied: (Index, Term),
}

/// Builds the initial state from a checkpoint, or for an empty data directory.
pub(super) fn initial_state(config: &Config, boot: Boot) -> StartState {
    let mut lessor = Lessor::new(lease_ttl_min(config), config.lease_checkpoint);
    let Boot { hard, checkpoint, entries, unwritten: _ } = boot;
    let Some(restored) = checkpoint else {
        let cluster = Cluster { id: config.cluster_id, ..Cluster::default() };
        let raft = raft::Start {
            hard,
            config: raft::Configuration::default(),
            snapshot: (Index::default(), Term::default()),
            entries,
            applied: Index::default(),
        };
        let alarms = Alarms::default();
        let applied = (Index::default(), Term::default());
        let (store, auth) = (Store::new(), Auth::default());
        return StartState { raft, store, lessor, alarms, cluster, auth, applied };
    };
    let Restored { index, term, mut store, leases, alarms, cluster, auth, config: voting } =
        restored;
    // The keys of a lease are not stored with it: the records of the keys name their lease.
    if !leases.is_empty() {
        lessor.restore_with(&leases, store.take_leased());
    }
    store.set_omitted(None);
    store.set_leases(lessor.len());
    let raft =
        raft::Start { hard, config: voting, snapshot: (index, term), entries, applied: index };
    let alarms = Alarms::restore(alarms);
    StartState { raft, store, lessor, alarms, cluster, auth, applied: (index, term) }
}
