//! The recorder's files: a state, the inputs after it, the next state, and so on, in bounded space.
//!
//! There is room for two states and the inputs after both, so a recording always covers at least
//! the time between two states. The oldest files are removed only when their space is needed. That
//! includes files of earlier processes: a server that crashed is restarted before anybody looks at
//! its recording.

use keel_core::node::recording::{
    CODE_VERSION, FRAME_MAX, FrameWriter, RecordingHeader, RecordingKind, Writer,
};
use keel_host::Failure;
use keel_server::config::RecorderConfig;
use keel_storage::lock;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Bytes after which a file is synced. Otherwise the kernel would collect more, and then write all
/// of it at once ahead of the log's syncs.
const SYNC_EVERY: u64 = 4 << 20;

/// The limit with which a recording of automatic size begins. Tests need not write a GiB to exceed it.
pub(super) const AUTOMATIC_MIN: u64 = if cfg!(test) { 100_000 } else { 1 << 30 };
/// An automatic limit is this many times the largest state: two states, and about as much for inputs.
const STATES_PER_LIMIT: u64 = 4;

/// The files of a recording, oldest first.
#[derive(Debug)]
pub(super) struct Ring {
    dir: PathBuf,
    /// Keeps other recorders out of the directory.
    _lock: File,
    max: u64,
    /// Whether `max` grows with the state.
    is_automatic: bool,
    run: u64,
    epoch: u64,
    files: Vec<RingFile>,
    current: Option<CurrentFile>,
    /// Size of the newest state.
    state_len: u64,
    newest: u64,
    /// The number of the newest complete state. Its files and later ones are never removed.
    oldest_needed: u64,
}

/// A file that counts towards the limit.
#[derive(Debug)]
struct RingFile {
    number: u64,
    path: PathBuf,
    len: u64,
}

/// The file that is being written: the last one of `files`.
#[derive(Debug)]
struct CurrentFile {
    file: File,
    framer: FrameWriter,
    unsynced: u64,
}

/// The limit is too small for the state.
#[derive(Debug, Error)]
#[error(
    "--recorder-size: {max} bytes are too few for two copies of the state and the inputs in \
     between: leave the flag out, or use four times the size of the data directory"
)]
pub(super) struct StateTooLarge {
    max: u64,
}

impl Ring {
    /// Opens the directory and continues after its last file.
    pub(super) fn open(
        config: &RecorderConfig,
        run: u64,
        epoch: Duration,
    ) -> Result<Ring, Failure> {
        let lock = lock("--recorder-dir", &config.dir)?;
        let mut files = list_recordings(&config.dir).map_err(|error| {
            Failure::new(format!("--recorder-dir: cannot read {}: {error}", config.dir.display()))
        })?;
        files.sort_by(|a, b| (a.number, &a.path).cmp(&(b.number, &b.path)));
        let newest = files.last().map_or(0, |file| file.number);
        let is_automatic = config.bytes == 0;
        let states = files.iter().filter(|file| file.path.extension() == Some("state".as_ref()));
        let largest_state = states.map(|file| file.len).max().unwrap_or(0);
        let mut ring = Ring {
            dir: config.dir.clone(),
            _lock: lock,
            max: if is_automatic { AUTOMATIC_MIN } else { config.bytes },
            is_automatic,
            run,
            epoch: u64::try_from(epoch.as_micros()).unwrap_or(u64::MAX),
            files,
            current: None,
            state_len: 0,
            newest,
            oldest_needed: newest + 1,
        };
        // With a lower limit than the last process had, the first write would remove its recording.
        ring.grow_for(largest_state);
        Ok(ring)
    }

    /// The most bytes that the files take at present.
    pub(super) fn limit(&self) -> u64 {
        self.max
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Writes a state, and begins the file for the inputs after it.
    pub(super) fn state(&mut self, steps: u64, state: &Writer) -> io::Result<()> {
        self.end_file()?;
        self.newest += 1;
        self.begin_file(RecordingKind::State, steps)?;
        self.write(state)?;
        self.state_len = self.files.last().map_or(0, |file| file.len);
        self.end_file()?;
        self.oldest_needed = self.newest;
        self.begin_file(RecordingKind::Inputs, steps)
    }

    pub(super) fn inputs(&mut self, inputs: &Writer) -> io::Result<()> {
        self.write(inputs)
    }

    /// Whether it is time for the next state. If states would leave little room for inputs, no
    /// further one is written: the inputs use the rest of the space, and then the recording ends.
    pub(super) fn wants_state(&self) -> bool {
        let inputs = self.files.last().map_or(0, |file| file.len);
        // Room for two states and the inputs after both, with a reserve.
        let air = self.max / 16;
        let room = self.max.saturating_sub(2 * self.state_len + air) / 2;
        room >= self.max / 8 && inputs >= room
    }

    /// Splits the writer's bytes into frames.
    fn write(&mut self, what: &Writer) -> io::Result<()> {
        let mut payload = Vec::with_capacity(what.len().min(FRAME_MAX));
        let mut len = 0;
        what.pieces(&mut |mut piece| {
            // A store's size is known only as it is encoded. Inputs count, too: a snapshot is one.
            len += piece.len() as u64;
            self.grow_for(len);
            while !piece.is_empty() {
                let room = FRAME_MAX - payload.len();
                let (now, later) = piece.split_at(room.min(piece.len()));
                payload.extend_from_slice(now);
                piece = later;
                if payload.len() == FRAME_MAX {
                    self.frame(&payload)?;
                    payload.clear();
                }
            }
            Ok::<_, io::Error>(())
        })?;
        if payload.is_empty() { Ok(()) } else { self.frame(&payload) }
    }

    fn grow_for(&mut self, state_len: u64) {
        if self.is_automatic {
            self.max = self.max.max(state_len.saturating_mul(STATES_PER_LIMIT));
        }
    }

    fn frame(&mut self, payload: &[u8]) -> io::Result<()> {
        self.make_room(payload.len() as u64 + 8)?;
        let out = self.current.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let head = out.framer.head(payload);
        self.append(&[&head, payload])
    }

    fn append(&mut self, pieces: &[&[u8]]) -> io::Result<()> {
        let (Some(out), Some(kept)) = (&mut self.current, self.files.last_mut()) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        for piece in pieces {
            out.file.write_all(piece)?;
            kept.len += piece.len() as u64;
            out.unsynced += piece.len() as u64;
        }
        if out.unsynced >= SYNC_EVERY {
            out.file.sync_data()?;
            out.unsynced = 0;
        }
        Ok(())
    }

    fn begin_file(&mut self, kind: RecordingKind, steps: u64) -> io::Result<()> {
        let (number, run, epoch) = (self.newest, self.run, self.epoch);
        let code = CODE_VERSION.to_owned();
        let header = RecordingHeader { kind, code, run, number, steps, epoch };
        let (framer, first) = FrameWriter::begin(&header);
        self.make_room(first.len() as u64)?;
        let path = self.dir.join(recording_file_name(number, kind));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        self.files.push(RingFile { number, path, len: 0 });
        self.current = Some(CurrentFile { file, framer, unsynced: 0 });
        self.append(&[&first])
    }

    fn end_file(&mut self) -> io::Result<()> {
        match self.current.take() {
            Some(out) => out.file.sync_data(),
            None => Ok(()),
        }
    }

    /// Removes the oldest states and their inputs until `bytes` more fit.
    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        loop {
            let held: u64 = self.files.iter().map(|file| file.len).sum();
            if held + bytes <= self.max {
                return Ok(());
            }
            let oldest = self.files.first().map(|file| file.number);
            let Some(oldest) = oldest.filter(|oldest| *oldest < self.oldest_needed) else {
                return Err(io::Error::other(StateTooLarge { max: self.max }));
            };
            while let Some(file) = self.files.first().filter(|file| file.number == oldest) {
                match fs::remove_file(&file.path) {
                    // An operator may have removed the file.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed?,
                }
                self.files.remove(0);
            }
        }
    }
}

fn recording_file_name(number: u64, kind: RecordingKind) -> String {
    match kind {
        RecordingKind::State => format!("{number:016x}.state"),
        RecordingKind::Inputs => format!("{number:016x}.inputs"),
    }
}

/// Leaves all other files of the directory alone.
pub(super) fn remove_recordings(dir: &Path) -> io::Result<()> {
    list_recordings(dir)?.iter().try_for_each(|file| fs::remove_file(&file.path))
}

/// The files of earlier recordings.
fn list_recordings(dir: &Path) -> io::Result<Vec<RingFile>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let ours = path.extension().is_some_and(|kind| kind == "state" || kind == "inputs");
        let stem = path.file_stem().and_then(|stem| stem.to_str()).filter(|stem| stem.len() == 16);
        let number = stem.and_then(|stem| u64::from_str_radix(stem, 16).ok());
        if let Some(number) = number.filter(|_| ours) {
            found.push(RingFile { number, len: entry.metadata()?.len(), path });
        }
    }
    Ok(found)
}
