//! Replays a member's inputs step by step, to their end or to a given point.

use super::files::Recording;
use super::report::needed_version;
use crate::machine::member::parse_entry;
use keel_core::node::recording::{
    CODE_VERSION, Diverged, Reader, RecordedEvent, RecordingHeader, Replay,
};
use keel_core::{Index, Instant, Output};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Where to stop: at the first step after which one of these is reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Until {
    /// The applied index.
    pub index: Option<u64>,
    /// The store's revision.
    pub revision: Option<i64>,
    /// A time of the member's clock: later inputs are not replayed.
    pub time: Option<Instant>,
}

/// How a replay ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayEnd {
    /// All inputs were replayed, and every digest was equal.
    Complete,
    /// The requested point was reached.
    Reached,
    /// The core panicked.
    Panic {
        /// The message of the replay's panic.
        replayed: String,
        /// The message of the member's panic, if one was recorded.
        recorded: Option<String>,
        /// Whether the member had more inputs after this step.
        went_on: bool,
    },
    /// All inputs were replayed; then the member's process panicked outside the core.
    Elsewhere {
        /// The message of the panic.
        recorded: String,
    },
    /// The node's state differs from the recorded one.
    Diverged(Diverged),
}

/// A replayed member.
#[derive(Debug)]
pub struct ReplayedMember {
    /// The header of the state file that the replay started from.
    pub header: RecordingHeader,
    /// The node at the end; `None` if its creation panicked.
    pub replay: Option<Replay>,
    /// How the replay ended.
    pub end: ReplayEnd,
    /// The number of digests that were compared.
    pub compared: u64,
    /// Incomplete bytes at the end of the last file: the process ended while writing them.
    pub torn: usize,
    /// The number of steps missing in each gap of the recording.
    pub gaps: Vec<u64>,
}

/// Observes a replay.
pub trait ReplayObserver {
    /// Called before each file of inputs, which may follow a gap.
    fn resumed(&mut self, _replay: &Replay) {}
    /// Called before each event, after the outputs that the member took before it.
    fn event(&mut self, replay: &Replay, event: &RecordedEvent);
    /// Called after each step, before its outputs.
    fn stepped(&mut self, _replay: &Replay) {}
    /// Called for each output of the node.
    fn output(&mut self, output: &Output);
}

impl ReplayObserver for () {
    fn event(&mut self, _: &Replay, _: &RecordedEvent) {}
    fn output(&mut self, _: &Output) {}
}

/// Replays a recording from its oldest complete state on.
///
/// # Errors
///
/// Says what cannot be read, or names the version that wrote a recording which this one cannot
/// replay.
pub fn replay_recording(
    recording: &Recording,
    until: Until,
    witness: &mut dyn ReplayObserver,
) -> Result<ReplayedMember, String> {
    let mut life: Option<ReplayedMember> = None;
    for number in recording.numbers() {
        if life.is_none() {
            life = begin(recording, number)?;
        }
        let Some(now) = life.as_mut().filter(|life| life.end == ReplayEnd::Complete) else {
            continue;
        };
        let Some(inputs) = recording.inputs(number)? else { continue };
        if let Some(replay) = &now.replay
            && replay.steps() != inputs.header.steps
        {
            // The steps between were dropped; the replay continues from the state after them.
            let missing = inputs.header.steps.saturating_sub(replay.steps());
            let Some(mut next) = begin(recording, number)? else { continue };
            next.gaps = std::mem::take(&mut now.gaps);
            next.gaps.push(missing);
            next.compared = now.compared;
            life = Some(next);
        }
        if let Some(life) = &mut life {
            life.torn = inputs.torn;
            life.replay_inputs(Reader::new(inputs.body, parse_entry), until, witness);
            // With other code, an input that cannot be decoded or a difference says nothing about the member.
            if life.header.code != CODE_VERSION && (life.torn > inputs.torn || !life.is_true()) {
                return Err(other_version(&life.header));
            }
        }
    }
    life.ok_or_else(|| String::from("the recording contains no complete state to start from"))
}

/// Starts from a state; `None` if that is not complete.
fn begin(recording: &Recording, number: u64) -> Result<Option<ReplayedMember>, String> {
    let Some(state) = recording.state(number)? else { return Ok(None) };
    let header = state.header;
    let born = catch_panic(|| Replay::begin(state.body, header.steps, parse_entry));
    let (replay, end) = match born {
        Ok(None) | Err(_) if header.code != CODE_VERSION => return Err(other_version(&header)),
        Ok(None) => return Ok(None),
        Ok(Some(replay)) => (Some(replay), ReplayEnd::Complete),
        Err(replayed) => (None, ReplayEnd::Panic { replayed, recorded: None, went_on: false }),
    };
    Ok(Some(ReplayedMember { header, replay, end, compared: 0, torn: 0, gaps: Vec::new() }))
}

fn other_version(header: &RecordingHeader) -> String {
    format!("recorded by keel {}, but {}", header.code, needed_version(&header.code))
}

impl ReplayedMember {
    /// Whether the replay matches the recording: if the member panicked, the replay must panic
    /// likewise.
    #[must_use]
    pub fn is_true(&self) -> bool {
        match &self.end {
            ReplayEnd::Complete | ReplayEnd::Reached | ReplayEnd::Elsewhere { .. } => true,
            ReplayEnd::Panic { replayed, recorded, went_on } => {
                !went_on && recorded.as_ref().is_none_or(|recorded| recorded == replayed)
            }
            ReplayEnd::Diverged(_) => false,
        }
    }

    fn replay_inputs(&mut self, mut from: Reader, until: Until, witness: &mut dyn ReplayObserver) {
        let Some(mut replay) = self.replay.take() else { return };
        witness.resumed(&replay);
        self.check_stop(&replay, until);
        while self.end == ReplayEnd::Complete {
            let left = from.len();
            let Some(event) = replay.next(&mut from) else {
                // The last complete frame may end within an event.
                self.torn += left;
                break;
            };
            let happened = catch_panic(|| self.replay_event(&mut replay, event, until, witness));
            if let Err(replayed) = happened {
                let (recorded, went_on) = recorded_panic(&replay, from.clone());
                self.end = ReplayEnd::Panic { replayed, recorded, went_on };
            }
        }
        if self.end == ReplayEnd::Complete {
            // A driver polls all outputs before it sleeps, and the node may panic there.
            let drained = catch_panic(|| replay.drain(|output| witness.output(output)));
            if let Err(replayed) = drained {
                self.end = ReplayEnd::Panic { replayed, recorded: None, went_on: false };
            }
        }
        self.replay = Some(replay);
    }

    fn replay_event(
        &mut self,
        replay: &mut Replay,
        event: RecordedEvent,
        until: Until,
        witness: &mut dyn ReplayObserver,
    ) {
        if let RecordedEvent::Step { polls, .. } | RecordedEvent::Rest { polls, .. } = event {
            replay.poll(polls, |output| witness.output(output));
        }
        witness.event(replay, &event);
        match event {
            RecordedEvent::Step { digest, now, input, .. } => {
                self.compare(replay, digest);
                if until.time.is_some_and(|time| now > time) {
                    self.end = ReplayEnd::Reached;
                }
                if self.end == ReplayEnd::Complete {
                    replay.step(now, input);
                    witness.stepped(replay);
                    self.check_stop(replay, until);
                }
            }
            RecordedEvent::Rest { digest, .. } => {
                self.compare(replay, Some(digest));
            }
            RecordedEvent::Panic { words } => {
                replay.drain(|output| witness.output(output));
                self.end = ReplayEnd::Elsewhere { recorded: words };
            }
        }
    }

    fn compare(&mut self, replay: &Replay, recorded: Option<u64>) {
        let Some(recorded) = recorded else { return };
        self.compared += 1;
        if let Err(diverged) = replay.compare(recorded) {
            self.end = ReplayEnd::Diverged(diverged);
        }
    }

    fn check_stop(&mut self, replay: &Replay, until: Until) {
        let view = replay.node().view();
        let index = until.index.is_some_and(|index| view.index >= Index(index));
        if index || until.revision.is_some_and(|revision| view.kv.revision() >= revision) {
            self.end = ReplayEnd::Reached;
        }
    }
}

/// The message of the member's panic, and whether the member had more inputs before it.
fn recorded_panic(replay: &Replay, mut from: Reader) -> (Option<String>, bool) {
    let (mut now, mut went_on) = (replay.now(), false);
    while let Some(event) = RecordedEvent::take(&mut from, now) {
        match event {
            RecordedEvent::Panic { words } => return (Some(words), went_on),
            RecordedEvent::Step { now: later, .. } => (now, went_on) = (later, true),
            RecordedEvent::Rest { .. } => {}
        }
    }
    (None, went_on)
}

thread_local! {
    static WORDS: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The result of a closure, or the message of its panic.
fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(|panic| {
        if cfg!(panic = "abort") {
            // The process ends here, so print the message now.
            eprintln!("the core panicked: {panic}");
        }
        WORDS.set(Some(panic.to_string()));
    }));
    let result = catch_unwind(AssertUnwindSafe(run));
    std::panic::set_hook(before);
    result.map_err(|_| WORDS.take().unwrap_or_default())
}
