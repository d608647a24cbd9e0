//! Records a node's inputs, as a member's flight recorder does, and replays them. If the node
//! depends on anything that is not recorded, the digests differ.

use crate::judge::invariants::steps::TurnWork;
use crate::machine::member::parse_entry;
use keel_core::node::recording::{Reader, RecordedEvent, RecordingWriter, Replay, Writer};
use keel_core::node::{Boot, Config};
use keel_core::{Input, Instant, Node, Output, Resources};
use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;

/// Steps between two recorded states.
const STEPS_PER_PART: u64 = 100;

/// The recordings of finished processes.
pub(super) type FinishedRecordings = Rc<RefCell<Vec<ProcessRecording>>>;

/// A node that records its inputs if requested.
pub(super) struct RecordedNode {
    node: Node,
    /// What its steps have done since this was last taken.
    pub(super) work: TurnWork,
    recording: Option<(RecordingWriter, ProcessRecording, FinishedRecordings)>,
}

/// The recording of one process.
#[derive(Debug, Default)]
pub struct ProcessRecording {
    recording_parts: Vec<RecordedInputs>,
}

/// A state, and the inputs after it.
#[derive(Debug)]
struct RecordedInputs {
    steps: u64,
    state: Writer,
    inputs: Writer,
}

impl RecordedNode {
    pub(super) fn new(
        config: Config,
        boot: Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
        finished: Option<&FinishedRecordings>,
    ) -> RecordedNode {
        let recording = finished.map(|finished| {
            let mut recording = ProcessRecording::default();
            recording.begin(0, |state| {
                RecordingWriter::birth(&config, &boot, seed, now, resources, state)
            });
            (RecordingWriter::new(now), recording, Rc::clone(finished))
        });
        let node = Node::with_resources(config, boot, seed, now, resources);
        RecordedNode { node, work: TurnWork::default(), recording }
    }

    pub(super) fn step(&mut self, now: Instant, input: Input) {
        if let Some((scribe, recording, _)) = &mut self.recording {
            scribe.step(&self.node, now, &input, recording.inputs());
        }
        let (lineage, visits, work, applied) = self.progress();
        self.node.step(now, input);
        // A snapshot brings its own count.
        if let (same, more_visits, more_work, more_applied) = self.progress()
            && same == lineage
        {
            self.work.visits += more_visits - visits;
            self.work.add_step(more_work - work, more_applied - applied);
        }
    }

    fn progress(&self) -> (u64, u64, u64, u64) {
        (self.node.lineage(), self.node.visits(), self.node.work(), self.node.status().applied.0)
    }

    pub(super) fn poll(&mut self) -> Option<Output> {
        let output = self.node.poll();
        if let Some((scribe, recording, _)) = &mut self.recording {
            scribe.poll();
            let due = scribe.steps() >= recording.last().steps + STEPS_PER_PART;
            if output.is_none() && due && self.node.is_at_rest() {
                scribe.rest(&self.node, recording.inputs());
                recording.begin(scribe.steps(), |state| scribe.life(&self.node, state));
            }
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
    fn drop(&mut self) {
        if let Some((mut scribe, mut recording, finished)) = self.recording.take() {
            scribe.rest(&self.node, recording.inputs());
            finished.borrow_mut().push(recording);
        }
    }
}

impl ProcessRecording {
    fn begin(&mut self, steps: u64, put: impl FnOnce(&mut Writer)) {
        let mut state = Writer::new();
        put(&mut state);
        self.recording_parts.push(RecordedInputs { steps, state, inputs: Writer::new() });
    }

    fn last(&self) -> &RecordedInputs {
        self.recording_parts.last().expect("a tape begins with a state")
    }

    fn inputs(&mut self) -> &mut Writer {
        &mut self.recording_parts.last_mut().expect("a tape begins with a state").inputs
    }

    /// The number of recorded states. The first one is that of a new node, the others are of a
    /// running one.
    #[must_use]
    pub fn states(&self) -> usize {
        self.recording_parts.len()
    }

    /// Replays the whole recording from its first state, and the next two parts from each later
    /// one. Returns the number of equal digests.
    ///
    /// # Errors
    ///
    /// Says which replay differs, and where.
    pub fn replay_all(&self) -> Result<u64, String> {
        let mut compared = 0;
        for first in 0..self.recording_parts.len() {
            let RecordedInputs { steps, state, .. } = &self.recording_parts[first];
            let replay = Replay::begin(state.to_bytes(), *steps, parse_entry);
            let mut replay = replay.ok_or_else(|| format!("state {first} cannot be decoded"))?;
            let stretches = if first == 0 { usize::MAX } else { 2 };
            for stretch in self.recording_parts[first..].iter().take(stretches) {
                compared += replay_part(&mut replay, stretch)
                    .map_err(|why| format!("from state {first} of {}: {why}", self.states()))?;
            }
        }
        Ok(compared)
    }
}

/// Replays the inputs of one part.
fn replay_part(replay: &mut Replay, stretch: &RecordedInputs) -> Result<u64, String> {
    let mut compared = 0;
    let mut from = Reader::new(stretch.inputs.to_bytes(), parse_entry);
    while let Some(event) = replay.next(&mut from) {
        let (polls, digest, input) = match event {
            RecordedEvent::Step { polls, digest, now, input } => {
                (polls, digest, Some((now, input)))
            }
            RecordedEvent::Rest { polls, digest } => (polls, Some(digest), None),
            RecordedEvent::Panic { words } => return Err(words),
        };
        replay.poll(polls, |_| ());
        if let Some(digest) = digest {
            replay.compare(digest).map_err(|diverged| diverged.to_string())?;
            compared += 1;
        }
        if let Some((now, input)) = input {
            replay.step(now, input);
        }
    }
    if from.is_empty() { Ok(compared) } else { Err(String::from("an event cannot be decoded")) }
}
