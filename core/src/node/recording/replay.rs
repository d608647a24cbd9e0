//! Replays a recording: repeats the polls and steps, and compares the digests.

use super::Parse;
use super::writer::{self, RecordedEvent};
use crate::basics::Instant;
use crate::basics::code::Reader;
use crate::node::{Input, Node, Output};
use bytes::Bytes;
use core::fmt;

/// A node that is replayed from a recording.
#[derive(Debug)]
pub struct Replay {
    node: Node,
    now: Instant,
    steps: u64,
}

/// The replay differs from the recording: the code is another one, or something that affects
/// decisions is not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Diverged {
    /// The number of steps after which the difference was detected. It may have started at any step
    /// since the previous digest.
    pub steps: u64,
    /// The digest in the recording.
    pub recorded: u64,
    /// The digest of the replay.
    pub replayed: u64,
}

impl fmt::Display for Diverged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Diverged { steps, recorded, replayed } = self;
        write!(f, "after {steps} steps the digest is {replayed:016x}, not {recorded:016x}")
    }
}

impl core::error::Error for Diverged {}

impl Replay {
    /// Restores the node from a state file. `steps` is the number of steps before it. Returns
    /// `None` if the bytes are invalid.
    ///
    /// # Panics
    ///
    /// If creating the node panicked when it was recorded.
    #[must_use]
    pub fn begin(state: Bytes, steps: u64, parse: Parse) -> Option<Replay> {
        let node = writer::restore_node(&mut Reader::new(state, parse))?;
        Some(Replay { now: node.now(), node, steps })
    }

    /// The node in its current state.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The number of steps since the node was created.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The time of the last step.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Reads the next event; `None` if there is no complete one.
    #[must_use]
    pub fn next(&self, from: &mut Reader) -> Option<RecordedEvent> {
        RecordedEvent::take(from, self.now)
    }

    /// Polls the node `polls` times and passes its outputs to `each`.
    pub fn poll(&mut self, polls: u64, mut each: impl FnMut(&Output)) {
        for _ in 0..polls {
            if let Some(output) = self.node.poll() {
                each(&output);
            }
        }
    }

    /// Polls the node until there are no more outputs, as a driver does before it waits.
    pub fn drain(&mut self, mut each: impl FnMut(&Output)) {
        while let Some(output) = self.node.poll() {
            each(&output);
        }
    }

    /// Compares the node's digest with a recorded one.
    ///
    /// # Errors
    ///
    /// If the two differ.
    pub fn compare(&self, recorded: u64) -> Result<(), Diverged> {
        let (steps, replayed) = (self.steps, self.node.digest());
        if recorded == replayed { Ok(()) } else { Err(Diverged { steps, recorded, replayed }) }
    }

    /// Executes a step.
    ///
    /// # Panics
    ///
    /// If the node panicked in this step when it was recorded.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.now = now;
        self.steps += 1;
        let input = self.node.complete(input);
        self.node.step(now, input);
    }
}
