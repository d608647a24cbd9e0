//! The initial state of a node, and what its configuration means for its parts.

use super::config::{Boot, Config};
use super::state::StateMachine;
use crate::basics::limits::{APPENDS_IN_FLIGHT_MAX, REQUEST_TIMEOUT_BASE};
use crate::raft;
use crate::store::lease::Lessor;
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

/// Builds the initial state from a checkpoint, or for an empty data directory.
pub(super) fn initial_state(config: &Config, boot: Boot) -> (StateMachine, raft::Start) {
    let Boot { hard, checkpoint, entries, unwritten: _ } = boot;
    let mut state = StateMachine::new(config.cluster_id, empty_lessor(config));
    let config = checkpoint.map(|restored| state.start_from(restored)).unwrap_or_default();
    let (applied, term) = (state.index(), state.term());
    (state, raft::Start { hard, config, snapshot: (applied, term), entries, applied })
}

pub(super) fn empty_lessor(config: &Config) -> Lessor {
    Lessor::new(lease_ttl_min(config), config.lease_checkpoint)
}
