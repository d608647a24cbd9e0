//! Functions of released versions that have a successor.

use super::config::Config;
use super::driver::recorder::{InputRecorder, RecordedNode};
use super::listen::shard::Shard;
use super::runtime::ServerRuntime;
use super::startup::server::{RunningServer, ServerParts, start_with_handover};
use keel_core::{Boot, Instant, Resources};
use keel_host::Failure;
use keel_host::disk::Disk;
use std::sync::Arc;

/// [`start_with_handover`] without a handover.
#[deprecated(note = "use `start_with_handover`")]
pub async fn start<R: ServerRuntime, D: Disk>(
    config: &Arc<Config>,
    parts: ServerParts<'_, R, D>,
    place: impl Fn(Shard<R>) -> Result<(), Failure>,
) -> Result<RunningServer<R, D>, Failure> {
    start_with_handover(config, parts, None, place).await
}

impl RecordedNode {
    /// Creates a node, and records it if there is a recorder.
    #[must_use]
    #[deprecated(note = "use `with_resources`")]
    pub fn new(
        config: keel_core::Config,
        boot: Boot,
        seed: u64,
        now: Instant,
        recorder: Option<Box<dyn InputRecorder>>,
    ) -> RecordedNode {
        RecordedNode::with_resources(config, boot, seed, now, Resources::default(), recorder)
    }
}
