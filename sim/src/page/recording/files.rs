//! The recorder's files: finds those of each process, and the state to start from.

use crate::machine::member::parse_entry;
use jiff::Timestamp;
use keel_core::Instant;
use keel_core::node::recording::{RecordingHeader, RecordingKind, RecordingStream, read};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The most bytes of a header.
const HEADER_MAX: u64 = 4096;

/// The recording of one process of a member.
#[derive(Debug)]
pub struct Recording {
    /// The date at which the member's clock was zero, in microseconds since 1970.
    epoch: u64,
    /// The parts of the recording by number.
    recording_parts: BTreeMap<u64, RecordingPart>,
}

/// A state, and the inputs after it.
#[derive(Debug, Default)]
struct RecordingPart {
    state: Option<PathBuf>,
    inputs: Option<PathBuf>,
}

impl Recording {
    /// Opens the newest recording in a directory; or, if `path` is a state file, the recording that
    /// contains it, from that state on.
    ///
    /// # Errors
    ///
    /// Says what is missing.
    pub fn open(path: &Path) -> Result<Recording, String> {
        Recording::processes(path)?.pop().ok_or_else(|| no_recording(path))
    }

    /// Opens the recording of each process in a directory, oldest first. For a state file it is the
    /// one that [`Recording::open`] returns.
    ///
    /// # Errors
    ///
    /// If there is none.
    pub fn processes(path: &Path) -> Result<Vec<Recording>, String> {
        let (dir, first) = if path.is_dir() {
            (path, None)
        } else {
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
            (dir.unwrap_or(Path::new(".")), Some(header(path)?))
        };
        let cannot = |error: std::io::Error| format!("cannot read {}: {error}", dir.display());
        let mut files = Vec::new();
        for entry in fs::read_dir(dir).map_err(cannot)? {
            let path = entry.map_err(cannot)?.path();
            let kind = path.extension().and_then(|kind| kind.to_str());
            if matches!(kind, Some("state" | "inputs")) {
                // A file that was created but not written has no header.
                files.extend(header(&path).ok().map(|header| (header, path)));
            }
        }
        if let Some(first) = first {
            files.retain(|(header, _)| header.run == first.run && header.number >= first.number);
        }
        let mut processes = BTreeMap::new();
        for (RecordingHeader { kind, run, number, epoch, .. }, path) in files {
            let empty = Recording { epoch, recording_parts: BTreeMap::new() };
            let process = processes.entry(run).or_insert(empty);
            let part = process.recording_parts.entry(number).or_default();
            match kind {
                RecordingKind::State => part.state = Some(path),
                RecordingKind::Inputs => part.inputs = Some(path),
            }
        }
        let mut processes: Vec<Recording> = processes.into_values().collect();
        processes.sort_by_key(|process| process.numbers().next());
        if processes.is_empty() { Err(no_recording(dir)) } else { Ok(processes) }
    }

    /// The name of its first state file, by which users choose a process.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:016x}.state", self.numbers().next().unwrap_or_default())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Converts a date, or seconds of the member's clock, into a time of that clock.
    ///
    /// # Errors
    ///
    /// If the text is neither, or the date is before the member's start.
    pub fn moment(&self, text: &str) -> Result<Instant, String> {
        if let Ok(date) = text.parse::<Timestamp>() {
            let date = u64::try_from(date.as_microsecond()).unwrap_or(0);
            let since = date.checked_sub(self.epoch);
            let since = since.ok_or_else(|| format!("the member was not running yet at {text}"))?;
            return Ok(Instant(since.saturating_mul(1000)));
        }
        let seconds = text.parse::<f64>().ok().and_then(|s| Duration::try_from_secs_f64(s).ok());
        let seconds =
            seconds.ok_or_else(|| format!("{text:?} is neither a date nor a number of seconds"))?;
        Ok(Instant(0).after(seconds))
    }

    /// The numbers of the parts, ascending.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.recording_parts.keys().copied()
    }

    /// The state of a part, if its file exists.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn state(&self, number: u64) -> Result<Option<RecordingStream>, String> {
        let path = self.recording_parts.get(&number).and_then(|stretch| stretch.state.as_deref());
        path.map(stream).transpose()
    }

    /// The inputs of a part, if its file exists.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn inputs(&self, number: u64) -> Result<Option<RecordingStream>, String> {
        let path = self.recording_parts.get(&number).and_then(|stretch| stretch.inputs.as_deref());
        path.map(stream).transpose()
    }
}

fn no_recording(dir: &Path) -> String {
    format!("{} contains no recording", dir.display())
}

fn stream(path: &Path) -> Result<RecordingStream, String> {
    let bytes =
        fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    read(&bytes, parse_entry).map_err(|why| format!("{}: {why}", path.display()))
}

/// The header of a file, which is its first frame.
fn header(path: &Path) -> Result<RecordingHeader, String> {
    let cannot = |error| format!("cannot read {}: {error}", path.display());
    let mut begin = Vec::new();
    let file = File::open(path).map_err(cannot)?;
    file.take(HEADER_MAX).read_to_end(&mut begin).map_err(cannot)?;
    let stream = read(&begin, parse_entry).map_err(|why| format!("{}: {why}", path.display()))?;
    Ok(stream.header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_date_or_a_number_of_seconds() {
        let recording = Recording { epoch: 2_000_000, recording_parts: BTreeMap::new() };
        let moments = [
            ("1970-01-01T00:00:02Z", 0),
            ("1970-01-01T00:00:03.5Z", 1_500_000_000),
            ("2000-02-29T00:00:02.000001Z", 951_782_400_000_001_000),
            ("1.5", 1_500_000_000),
        ];
        for (text, nanos) in moments {
            assert_eq!(recording.moment(text), Ok(Instant(nanos)), "{text}");
        }
        for wrong in ["", "Z", "1970-01-01", "1970-13-01T00:00:00Z", "1970-01-01T00:00:01Z", "-1"] {
            assert!(recording.moment(wrong).is_err(), "{wrong}");
        }
    }
}
