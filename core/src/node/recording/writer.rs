//! Records the inputs of a node.

use crate::basics::Instant;
use crate::basics::code::{Code, Reader, Writer};
use crate::node::{Boot, Config, Input, Node};
use crate::raft::Resources;
use alloc::string::String;

/// The number of steps between two digests in a recording.
const DIGEST_EVERY: u64 = 64;

/// The first byte of a state: the arguments of a new node, or a node at some later point.
const BIRTH: u8 = 1;
const LIFE: u8 = 2;

/// The first byte of an event.
const STEP: u8 = 1;
const STEP_WITH_DIGEST: u8 = 2;
const REST: u8 = 3;
const PANIC: u8 = 4;

/// Encodes events, and counts the polls between two steps.
#[derive(Debug)]
pub struct RecordingWriter {
    now: Instant,
    polls: u64,
    steps: u64,
}

/// An event in a recording.
#[derive(Debug)]
pub enum RecordedEvent {
    /// The node was polled, then processed an input.
    Step {
        /// The number of polls, including those without an output.
        polls: u64,
        /// The node's digest between the polls and the step, if it was recorded.
        digest: Option<u64>,
        /// The time of the step.
        now: Instant,
        /// The input.
        input: Input,
    },
    /// The node was polled and had this digest. More events may follow.
    Rest {
        /// The number of polls, including those without an output.
        polls: u64,
        /// The digest after the polls.
        digest: u64,
    },
    /// The process panicked, possibly in the node.
    Panic {
        /// The panic message.
        words: String,
    },
}

impl RecordingWriter {
    /// A writer for a node that was created at `now`.
    #[must_use]
    pub fn new(now: Instant) -> RecordingWriter {
        RecordingWriter { now, polls: 0, steps: 0 }
    }

    /// The number of recorded steps.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Counts a poll. Must be called before the node is polled.
    pub fn poll(&mut self) {
        self.polls += 1;
    }

    /// Records a step. Must be called before the node executes it.
    pub fn step(&mut self, node: &Node, now: Instant, input: &Input, out: &mut Writer) {
        let digest = self.steps.is_multiple_of(DIGEST_EVERY).then(|| node.digest());
        out.u8(if digest.is_some() { STEP_WITH_DIGEST } else { STEP });
        out.u64(core::mem::take(&mut self.polls));
        if let Some(digest) = digest {
            out.fixed(digest);
        }
        // If the driver's clock goes back, the node panics, and so does the replay.
        out.u64(now.0.wrapping_sub(self.now.0));
        self.now = now;
        self.steps += 1;
        input.encode(out);
    }

    /// Records the polls since the last step, and the node's digest.
    pub fn rest(&mut self, node: &Node, out: &mut Writer) {
        out.u8(REST);
        out.u64(core::mem::take(&mut self.polls));
        out.fixed(node.digest());
    }

    /// Records a panic.
    pub fn panic(words: &str, out: &mut Writer) {
        out.u8(PANIC);
        out.slice(words.as_bytes());
    }

    /// Records the arguments of [`Node::with_resources`].
    pub fn birth(
        config: &Config,
        boot: &Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
        out: &mut Writer,
    ) {
        out.u8(BIRTH);
        config.encode(out);
        boot.encode(out);
        out.fixed(seed);
        now.encode(out);
        resources.encode(out);
    }

    /// Records the state of a node at rest. All polls must have been recorded before.
    pub fn life(&mut self, node: &Node, out: &mut Writer) {
        assert!(node.is_at_rest() && self.polls == 0, "a node is recorded at rest");
        out.u8(LIFE);
        node.encode(out);
    }
}

/// Restores the node from a state file; `None` if the bytes are invalid. Creating the node may
/// panic, as it did when it was recorded.
pub(super) fn restore_node(from: &mut Reader) -> Option<Node> {
    match from.u8()? {
        BIRTH => {
            let (config, boot) = (Config::decode(from)?, Boot::decode(from)?);
            let (seed, now) = (from.fixed()?, Instant::decode(from)?);
            let resources = Resources::decode(from)?;
            from.is_empty().then(|| Node::with_resources(config, boot, seed, now, resources))
        }
        LIFE => Node::decode(from).filter(|_| from.is_empty()),
        _ => None,
    }
}

impl RecordedEvent {
    /// Reads the next event; `None` if it is incomplete or invalid. `now` is the time of the
    /// previous event.
    pub fn take(from: &mut Reader, now: Instant) -> Option<RecordedEvent> {
        Some(match from.u8()? {
            kind @ (STEP | STEP_WITH_DIGEST) => {
                let polls = from.u64()?;
                let digest = if kind == STEP { None } else { Some(from.fixed()?) };
                let now = Instant(now.0.wrapping_add(from.u64()?));
                RecordedEvent::Step { polls, digest, now, input: Input::decode(from)? }
            }
            REST => RecordedEvent::Rest { polls: from.u64()?, digest: from.fixed()? },
            PANIC => RecordedEvent::Panic { words: String::decode(from)? },
            _ => return None,
        })
    }
}
