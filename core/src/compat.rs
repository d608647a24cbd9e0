//! Functions of released versions that have a successor.

use crate::node::recording::{RecordingWriter, Writer};
use crate::node::with_desired_membership;
use crate::storage::planner::Recovered;
use crate::store::DesiredMembership;
use crate::watch::{Delivery, Hub, Outgoing};
use crate::{Boot, Config, Entry, Instant, Node, Resources};
use alloc::vec::Vec;
use bytes::Bytes;

impl Node {
    /// Creates a member that continues from the state in `boot`. All its randomness comes from
    /// `seed`.
    #[must_use]
    #[deprecated(note = "use `with_resources`")]
    pub fn new(config: Config, boot: Boot, seed: u64, now: Instant) -> Node {
        Node::with_resources(config, boot, seed, now, Resources::default())
    }
}

impl Boot {
    /// The state from a data directory, with the log entries parsed. Fails if the checkpoint's
    /// history is inconsistent.
    #[deprecated(note = "use `recovered_with`")]
    pub fn recovered(from: Recovered, entries: Vec<Entry>) -> Result<Boot, &'static str> {
        Boot::recovered_with(from, entries, None)
    }
}

impl Hub {
    /// The next response. The driver must poll until `None` before it waits.
    #[deprecated(note = "use `poll_within`")]
    pub fn poll(&mut self) -> Option<Delivery> {
        match self.poll_within(|_| true)? {
            Outgoing::Whole(delivery) => Some(delivery),
            Outgoing::Stored(_) => panic!("a hub with a step limit is polled with `poll_within`"),
        }
    }
}

impl RecordingWriter {
    /// Records the arguments of a new node.
    #[deprecated(note = "use `birth_with`")]
    pub fn birth(config: &Config, boot: &Boot, seed: u64, now: Instant, out: &mut Writer) {
        RecordingWriter::birth_with(config, boot, seed, now, Resources::default(), out);
    }
}

/// The released name of [`with_desired_membership`].
#[must_use]
#[deprecated(note = "use `with_desired_membership`")]
pub fn with_declaration(change: &[u8], desired: &DesiredMembership) -> Bytes {
    with_desired_membership(change, desired)
}
