//! The defaults of etcd's flags, for the members that are configured without a command line.

use super::QUOTA_DEFAULT;
use crate::api::CLUSTER_VERSION;
use keel_core::NodeId;
use keel_core::limits::APPEND_BYTES_MAX;
use keel_core::node::AutoCompaction;
use std::time::Duration;

/// The default of `--initial-cluster-token`.
pub const CLUSTER_TOKEN_DEFAULT: &str = "etcd-cluster";

/// The node of a member that has no further flags.
#[must_use]
pub fn default_node(
    id: NodeId,
    cluster_id: u64,
    name: String,
    client_urls: Vec<String>,
) -> keel_core::Config {
    keel_core::Config {
        id,
        cluster_id,
        name,
        client_urls,
        version: CLUSTER_VERSION.to_owned(),
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
        pre_vote: true,
        snapshot_count: 10_000,
        catch_up_entries: 5000,
        append_bytes: APPEND_BYTES_MAX,
        lease_checkpoint: false,
        quota_bytes: QUOTA_DEFAULT,
        strict_reconfig: true,
        learners_max: 1,
        auto_compaction: AutoCompaction::Off,
    }
}
