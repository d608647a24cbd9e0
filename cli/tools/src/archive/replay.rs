//! Applies the entries of an archive to a checkpoint, one after the other, up to a moment.

use super::moment::{Moment, shown};
use super::recover::nearest;
use super::runs::LineRuns;
use crate::decryption::is_key_error;
use crate::exit::ExitError;
use crate::progress;
use indicatif::ProgressBar;
use keel_core::archive::ArchiveLine;
use keel_core::entry::Payload;
use keel_core::mvcc::Chunk;
use keel_core::node::EntryReplay;
use keel_core::wal::LoggedEntry;
use keel_core::{Event, Index};
use keel_host::Logger;
use keel_wire::files::Spill;
use keel_wire::messages::convert::decode_entry;

/// Bytes of entries after which new versions leave the heap.
const HEAP_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A state in the history of a cluster.
pub struct Position {
    /// The state, to which further entries can be applied.
    pub replay: EntryReplay,
    /// The line that it is of.
    pub line: ArchiveLine,
    /// The time of the last entry, in milliseconds since 1970.
    pub time: u64,
}

/// An entry that was applied.
pub struct AppliedEntry {
    /// When it was written, in milliseconds since 1970.
    pub time: u64,
    /// Who asked for it, if authentication was enabled.
    pub user: Option<String>,
    /// Its changes of keys.
    pub events: Vec<Event>,
}

/// Reads the entries up to a moment.
pub struct MomentReader<'a> {
    runs: LineRuns<'a>,
    /// The state after the last entry.
    pub position: Position,
    moment: Moment,
    /// The time at which the line ends, if that is before the moment.
    ends_at: Option<u64>,
    entries: std::vec::IntoIter<LoggedEntry>,
    spill: &'a mut dyn Spill,
    /// Bytes of entries since versions left the heap, and the first chunk that did not.
    applied: usize,
    first_chunk: u64,
    bar: ProgressBar,
}

impl<'a> MomentReader<'a> {
    /// `is_last` says that no checkpoint of the line comes after the moment.
    pub(super) fn new(
        runs: LineRuns<'a>,
        position: Position,
        (moment, is_last): (Moment, bool),
        spill: &'a mut dyn Spill,
    ) -> MomentReader<'a> {
        let begin = position.replay.index();
        let end = runs.latest.max(position.time);
        let ends_at = matches!(moment, Moment::Time(time) if is_last && end < time).then_some(end);
        let first_chunk = position.replay.sealed_chunks();
        let bar = progress::things(runs.last.0.saturating_sub(begin.0), "entries");
        let entries = Vec::new().into_iter();
        MomentReader {
            runs,
            position,
            moment,
            ends_at,
            entries,
            spill,
            applied: 0,
            first_chunk,
            bar,
        }
    }

    /// Warns if the line ends before the time that was asked for. That is no error, since a cluster
    /// without writes archives nothing.
    pub fn warn_of_end(&self, logger: &Logger) {
        let Some(end) = self.ends_at else { return };
        let fields = [
            ("ends-at", shown(end).into()),
            ("asked-for", self.moment.to_string().into()),
            ("line", self.position.line.to_string().into()),
        ];
        logger
            .warn("the archive's timeline ends before that time; its last state is used", &fields);
    }

    /// Applies the next entry; `None` at the moment, or at the end of the archive.
    pub async fn next(&mut self) -> Result<Option<AppliedEntry>, ExitError> {
        loop {
            let next = self.position.replay.index().next();
            if next > self.runs.last || self.is_reached() {
                self.bar.finish_and_clear();
                return Ok(None);
            }
            match self.entries.next() {
                Some(logged) if logged.entry.index == next => return self.apply(logged).map(Some),
                // The checkpoint covers it.
                Some(_) => {}
                None => self.read_run(next).await.map_err(|error| self.with_advice(error))?,
            }
        }
    }

    async fn read_run(&mut self, next: Index) -> Result<(), ExitError> {
        self.spill_chunks()?;
        self.entries = self.runs.next(next).await?.into_iter();
        Ok(())
    }

    fn apply(&mut self, logged: LoggedEntry) -> Result<AppliedEntry, ExitError> {
        let position = &mut self.position;
        position.time = if logged.time == 0 { position.time } else { logged.time };
        self.applied += logged.entry.bytes.len();
        let index = logged.entry.index.0;
        let entry = decode_entry(logged.entry)
            .map_err(|why| ExitError::new(format!("entry {index} cannot be decoded: {why}")))?;
        let user = match &entry.payload {
            Payload::Command(proposal) => proposal.by.as_ref().map(|by| by.user.clone()),
            Payload::Empty | Payload::Change { .. } => None,
        };
        self.bar.inc(1);
        let events = position.replay.apply(entry);
        Ok(AppliedEntry { time: position.time, user, events })
    }

    /// Moves the new part of the history out of the heap, if it is large.
    fn spill_chunks(&mut self) -> Result<(), ExitError> {
        if self.applied < HEAP_BYTES_MAX {
            return Ok(());
        }
        self.applied = 0;
        let replay = &mut self.position.replay;
        let chunks: Vec<Chunk> = replay.view().kv.chunks_from(self.first_chunk).collect();
        chunks.iter().try_for_each(|chunk| self.spill.append_chunk(chunk))?;
        self.spill.share_chunks(chunks)?.iter().for_each(|chunk| replay.adopt(chunk));
        self.first_chunk = replay.sealed_chunks();
        Ok(())
    }

    fn is_reached(&self) -> bool {
        matches!(self.moment, Moment::Revision(revision) if self.position.replay.revision() >= revision)
    }

    /// The state at the moment; `None` if the archive ends before it.
    pub(super) fn end(self) -> Option<Position> {
        let reached = !matches!(self.moment, Moment::Revision(_)) || self.is_reached();
        reached.then_some(self.position)
    }

    /// Names the nearest moment before the damage, which can be restored.
    fn with_advice(&self, error: ExitError) -> ExitError {
        match is_key_error(&error) {
            true => error,
            false => nearest(&error, self.position.time, self.position.replay.revision()),
        }
    }
}
