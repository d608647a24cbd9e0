//! One direction of a link with gray faults. All messages share one connection, so a heartbeat waits behind the
//! entries before it, as it does in a router with a deep buffer.

use crate::machine::faults::LinkFaults;
use crate::machine::link::{BURST, LinkQueue, SlowStart};
use crate::machine::random::Random;
use keel_core::Instant;
use keel_server::peer::ProgressMeter;

#[derive(Clone, Copy, Default)]
pub(super) struct GrayLink {
    queue: LinkQueue,
    slow_start: SlowStart,
    progress: ProgressMeter,
    /// When the last byte so far arrives.
    arrived: Instant,
}

impl GrayLink {
    /// When a message arrives, and when its receiver sees signs of progress; `None` if it is lost.
    pub(super) fn send(
        &mut self,
        now: Instant,
        bytes: usize,
        faults: LinkFaults,
        random: &mut Random,
    ) -> Option<(Instant, Vec<Instant>)> {
        let size = if faults.is_paced() { BURST } else { bytes };
        let mut signs = Vec::new();
        for offset in (0..bytes).step_by(size) {
            let segment = size.min(bytes - offset);
            // The messages of a backlog share segments, so its reader is always within one of them.
            let is_awaited = offset > 0 || self.arrived > now.after(faults.delay);
            let leaves = self.slow_start.admit(now, segment, faults);
            let arrives = self.queue.send(leaves, segment, faults, random)?;
            let awaited_since = if is_awaited { self.arrived } else { arrives };
            signs.extend(
                self.progress.count(segment, arrives.since(awaited_since)).then_some(arrives),
            );
            self.arrived = arrives;
        }
        Some((self.arrived, signs))
    }
}
