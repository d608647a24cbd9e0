//! Recording and restoring of a running node.

use crate::basics::Instant;
use crate::node::{Input, Node};

code!(struct Node {
    config,
    now,
    rng,
    raft,
    state,
    requests,
    reads,
    lease_waiters,
    held,
    next_change,
    leadership,
    links,
    incarnation,
    quota,
    maintenance,
    checkpoints,
    outbox,
} with nothing in long_work, work, is_apply_behind);

#[doc(hidden)]
impl Node {
    /// Whether the node can be recorded in its current state: all outputs were polled, no snapshot, large write,
    /// long list or defragmentation is in progress, and no request waits for a compaction.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.outbox.is_at_rest()
            && self.maintenance.is_at_rest()
            && self.lease_waiters.is_at_rest()
            && self.long_work.is_idle()
            && !self.is_apply_behind
            && self.raft.is_polled()
            && self.state.is_at_rest()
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
                // Of a chunk that was thinned since, no other records are read any more.
                let own = self.state.store().chunk(chunk.number);
                if let Some(own) = own.filter(|own| own.version & !chunk.version == 0) {
                    *chunk = own;
                }
            }
        }
        input
    }

    /// A digest of all decisions so far and of the current state. Equal runs have equal digests. It
    /// takes O(1) and is cheap enough to be called after every input.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut trace = self.outbox.digest();
        self.raft.digest(&mut |number| trace.mix(number));
        trace.mix_all(&[
            self.now.0,
            self.state.index().0,
            self.state.term().0,
            self.state.store().revision().cast_unsigned(),
            self.state.store().compacted().cast_unsigned(),
            self.state.store().digest(),
            self.state.lessor().len() as u64,
            self.state.lessor().deadline().map_or(0, |due| due.0),
            self.state.alarms().all().len() as u64,
            self.state.auth().revision(),
            self.requests.len() as u64,
        ]);
        trace.value()
    }
}
