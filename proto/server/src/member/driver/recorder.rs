//! The node, and an optional recorder of its inputs.

use keel_core::{Boot, Config, Input, Instant, Node, Output, Resources};
use keel_host::Failure;
use std::fmt;
use std::ops::Deref;
use std::time::Duration;

/// Records the inputs of a node, and delays it by no more than a copy.
pub trait InputRecorder {
    /// A node is about to be created.
    fn record_boot(
        &mut self,
        config: &Config,
        boot: &Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
    );

    /// It is about to process an input, which may be its last.
    fn step(&mut self, node: &Node, now: Instant, input: &Input);

    /// It was polled for an output; `last` if there was none.
    fn poll(&mut self, node: &Node, last: bool);

    /// It ends, and not by a panic.
    fn end(&mut self, node: &Node);

    /// Whether the recording is on the member's disk, and has not yet given way.
    fn holds_room(&self) -> bool {
        false
    }

    /// Writes need that room: the recording ends, and its deletion begins. It may be asked again meanwhile.
    fn give_way(&mut self) {}
}

/// Opens a recording if that is enabled. The number distinguishes the recordings of this process
/// from others; the duration is the date at which the node's clock was zero.
pub type OpenRecorder<'a> =
    &'a dyn Fn(u64, Duration) -> Result<Option<Box<dyn InputRecorder>>, Failure>;

/// A node, with its recorder if there is one.
pub struct RecordedNode {
    node: Node,
    recorder: Option<Box<dyn InputRecorder>>,
}

impl RecordedNode {
    /// Creates a node, and records it if there is a recorder.
    #[must_use]
    pub fn new(
        config: Config,
        boot: Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
        mut recorder: Option<Box<dyn InputRecorder>>,
    ) -> RecordedNode {
        if let Some(recorder) = &mut recorder {
            recorder.record_boot(&config, &boot, seed, now, resources);
        }
        RecordedNode { node: Node::with_resources(config, boot, seed, now, resources), recorder }
    }

    /// [`Node::set_read_ahead`], of which the same holds.
    pub(in crate::member) fn set_read_ahead(
        &mut self,
        read_ahead: Option<keel_core::store::mvcc::ReadAhead>,
    ) {
        self.node.set_read_ahead(read_ahead);
    }

    /// Ends a recording that takes room from writes.
    pub(super) fn demand_room(&mut self) {
        if let Some(recorder) = &mut self.recorder {
            recorder.give_way();
        }
    }

    pub(super) fn holds_room(&self) -> bool {
        self.recorder.as_ref().is_some_and(|it| it.holds_room())
    }

    /// [`Node::step`].
    pub fn step(&mut self, now: Instant, input: Input) {
        if let Some(recorder) = &mut self.recorder {
            recorder.step(&self.node, now, &input);
        }
        self.node.step(now, input);
    }

    /// [`Node::poll`].
    pub fn poll(&mut self) -> Option<Output> {
        let output = self.node.poll();
        if let Some(recorder) = &mut self.recorder {
            recorder.poll(&self.node, output.is_none());
        }
        output
    }
}

impl Deref for RecordedNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Drop for RecordedNode {
    /// Ends the recording, unless by a panic, which is recorded separately.
    fn drop(&mut self) {
        if let Some(recorder) = &mut self.recorder
            && !std::thread::panicking()
        {
            recorder.end(&self.node);
        }
    }
}

impl fmt::Debug for RecordedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorded").field("taped", &self.recorder.is_some()).finish_non_exhaustive()
    }
}
