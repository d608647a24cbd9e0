//! Recording and restoring of a running node.

use super::Node;
use crate::input::Input;
use crate::types::Instant;

crate::code::code!(struct Node {
    config,
    now,
    rng,
    trace,
    raft,
    store,
    lessor,
    lease_times,
    alarms,
    cluster,
    auth,
    backlog,
    shortage,
    links,
    lineage,
    transfers,
    applied,
    discards_events,
    is_spilling,
    tickets,
    own,
    reads,
    parked,
    renewals,
    behind,
    steps_owed,
    operations_since_step,
    compactor,
    checkpoints,
    leader,
    leads,
    led_since,
    published,
    versions_moved,
    changed,
    before,
    retry,
    held,
    compaction_pace,
} with nothing in
    arrived,
    compacting,
    defragmentation,
    prepared,
    held_orders,
    is_apply_behind,
    replies_with_views,
    events,
    replies,
    outputs
);

impl Node {
    /// Whether the node can be recorded in its current state: all outputs were polled, no snapshot, large write
    /// or defragmentation is in progress, and no request waits for a compaction.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.outputs.is_empty()
            && self.replies.is_empty()
            && self.events.is_empty()
            && self.arrived.is_none()
            && self.compacting.is_empty()
            && self.defragmentation.is_none()
            && self.prepared.is_none()
            && self.held_orders.is_empty()
            && !self.is_apply_behind
            && self.raft.is_polled()
            && self.store.is_at_rest()
    }

    /// The time of the last step.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Restores a recorded input. The recording holds chunks without their bytes; this node has the
    /// same bytes.
    #[must_use]
    pub fn complete(&self, mut input: Input) -> Input {
        if let Input::Stored { chunks, .. } = &mut input {
            for chunk in chunks {
                if let Some(own) =
                    self.store.chunk(chunk.number).filter(|own| own.version == chunk.version)
                {
                    chunk.bytes = own.bytes;
                }
            }
        }
        input
    }
}
