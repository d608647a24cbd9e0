//! The flight recorder keeps the node's latest inputs in bounded space, so that an incident can be
//! replayed on a developer's machine (`keel-sim replay`).
//!
//! ```text
//!   driver ─► RecordedNode ─► core::Node
//!                │ inputs                    panic hook: stops recording, writes everything
//!                ▼                                │
//!              Queue (bounded) ◄──────────────────┘
//!                │
//!                ▼
//!   a thread ─► Ring: 0000000000000001.state .inputs, 0000000000000002.state .inputs, ...
//! ```
//!
//! The driver only copies inputs into a queue. If the thread falls behind, the recording has a gap;
//! if its disk fails, the recording ends. Either is logged, and the server continues. A recording on the
//! member's own disk is deleted when writes need its room.

mod queue;
mod ring;

use keel_core::node::recording::RecordingWriter;
use keel_core::{Boot, Input, Instant, Node, Resources};
use keel_host::{Failure, Logger};
use keel_server::config::RecorderConfig;
use keel_server::{Config, InputRecorder};
use queue::{Item, Queue};
use ring::{Ring, StateTooLarge};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

/// The name of the thread that writes.
const THREAD: &str = "keel-recorder";

/// The driver's side of a recording.
pub struct Recorder {
    writer: RecordingWriter,
    queue: Arc<Queue>,
    /// Its directory and the server's log, if it shares a file system with the member's data.
    beside_data: Option<(PathBuf, Logger)>,
    /// The thread that deletes such a recording.
    deletion: Option<thread::JoinHandle<()>>,
}

impl Recorder {
    /// Opens the recorder if the configuration asks for one.
    ///
    /// # Errors
    ///
    /// The same as [`Recorder::open`].
    pub fn recorder(
        config: &Config,
        run: u64,
        epoch: Duration,
        logger: &Logger,
    ) -> Result<Option<Box<dyn InputRecorder>>, Failure> {
        let Some(recording) = &config.recording else { return Ok(None) };
        let mut recorder = Recorder::open(recording, run, epoch, logger)?;
        let device = |dir: &PathBuf| dir.metadata().ok().map(|it| it.dev());
        let mut data = config.wal_dir.iter().chain([&config.data_dir]).filter_map(device);
        if data.any(|it| Some(it) == device(&recording.dir)) {
            recorder.beside_data = Some((recording.dir.clone(), logger.clone()));
        }
        Ok(Some(Box::new(recorder)))
    }

    /// Opens the directory and starts the thread. From here on a panic is recorded before the
    /// process ends. `run` distinguishes this process's files from those of others, and `epoch` is
    /// the date at which the node's clock was zero.
    ///
    /// # Errors
    ///
    /// If the directory cannot be used.
    pub fn open(
        config: &RecorderConfig,
        run: u64,
        epoch: Duration,
        logger: &Logger,
    ) -> Result<Recorder, Failure> {
        let ring = Ring::open(config, run, epoch)?;
        let queue = Arc::new(Queue::new(ring.limit()));
        let (thread_queue, logger) = (Arc::clone(&queue), logger.clone());
        let write = move || write_items(&thread_queue, ring, &logger);
        thread::Builder::new()
            .name(THREAD.to_owned())
            .spawn(write)
            .map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        catch_panics(Arc::clone(&queue));
        Ok(Recorder {
            writer: RecordingWriter::new(Instant(0)),
            queue,
            beside_data: None,
            deletion: None,
        })
    }
}

impl InputRecorder for Recorder {
    fn record_boot(
        &mut self,
        config: &keel_core::Config,
        boot: &Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
    ) {
        self.queue
            .push_state(0, |out| RecordingWriter::birth(config, boot, seed, now, resources, out));
        self.writer = RecordingWriter::new(now);
    }

    fn step(&mut self, node: &Node, now: Instant, input: &Input) {
        let Recorder { writer: scribe, queue, .. } = self;
        queue.push_inputs(|out| scribe.step(node, now, input, out));
    }

    /// Begins a new part of the recording with the node's state, if the thread asked for one.
    fn poll(&mut self, node: &Node, last: bool) {
        let Recorder { writer: scribe, queue, .. } = self;
        scribe.poll();
        if last && queue.wants_state() && node.is_at_rest() {
            queue.push_inputs(|out| scribe.rest(node, out));
            queue.push_state(scribe.steps(), |out| scribe.life(node, out));
        }
    }

    fn end(&mut self, node: &Node) {
        let Recorder { writer: scribe, queue, .. } = self;
        queue.push_inputs(|out| scribe.rest(node, out));
        queue.close();
    }

    fn holds_room(&self) -> bool {
        self.beside_data.is_some() || self.deletion.as_ref().is_some_and(|it| !it.is_finished())
    }

    fn give_way(&mut self) {
        let Some((dir, logger)) = self.beside_data.take() else { return };
        let queue = Arc::clone(&self.queue);
        let delete = move || {
            queue.discard();
            match ring::remove_recordings(&dir) {
                Ok(()) => logger.warn("deleted the flight recording, since writes need its disk space: put --recorder-dir on another disk", &[]),
                Err(error) => logger.warn("writes need the flight recording's disk space: empty --recorder-dir", &[("error", error.to_string().into())]),
            }
        };
        // The writing thread may have ended at the full disk already.
        self.deletion = thread::Builder::new().name(THREAD.to_owned()).spawn(delete).ok();
    }
}

/// Writes until the queue is closed, or until a write fails.
fn write_items(queue: &Queue, mut ring: Ring, logger: &Logger) {
    let mut gap_logged = false;
    while let Some(items) = queue.take() {
        for item in &items {
            let written = match item {
                Item::Inputs(inputs) => ring.inputs(inputs),
                Item::State { steps, state } => ring.state(*steps, state),
            };
            if let Err(error) = written {
                stop_recording(queue, &ring, &error, logger);
                return;
            }
        }
        let gap = queue.has_gap();
        if gap && !gap_logged {
            logger.warn("the flight recorder fell behind; its recording has a gap", &[]);
        }
        gap_logged = gap;
        if gap || ring.wants_state() {
            queue.request_state();
        }
        queue.mark_written();
    }
}

fn stop_recording(queue: &Queue, ring: &Ring, error: &io::Error, logger: &Logger) {
    let why = match error.get_ref().and_then(|inner| inner.downcast_ref::<StateTooLarge>()) {
        Some(full) => full.to_string(),
        None => format!("cannot write to {}: {error}", ring.dir().display()),
    };
    logger.warn(
        "the flight recorder has stopped; the server continues",
        &[("error", Value::from(why))],
    );
    queue.abandon();
}

/// Installs a panic hook that completes the recording before the process ends.
fn catch_panics(queue: Arc<Queue>) {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        before(panic);
        if thread::current().name() != Some(THREAD) {
            queue.panic(&panic.to_string());
        }
    }));
}

#[cfg(test)]
mod tests;
