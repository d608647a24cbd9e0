//! Applies the entries of an archive to a checkpoint, one after the other, up to a moment.

use super::catalog::Catalog;
use super::moment::Moment;
use super::recover::{damaged, nearest};
use crate::exit::ExitError;
use crate::progress;
use indicatif::ProgressBar;
use keel_core::archive::{ArchiveLine, RunName, decode_run, run_before, run_with};
use keel_core::entry::Payload;
use keel_core::mvcc::Chunk;
use keel_core::node::EntryReplay;
use keel_core::wal::LoggedEntry;
use keel_core::{Event, Index};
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

/// The runs of a line from a checkpoint on.
pub(super) struct LineRuns<'a> {
    catalog: &'a Catalog,
    line: ArchiveLine,
    names: Vec<RunName>,
}

impl<'a> LineRuns<'a> {
    pub(super) fn new(
        catalog: &'a Catalog,
        line: ArchiveLine,
        runs: Vec<(RunName, u64)>,
    ) -> LineRuns<'a> {
        LineRuns { catalog, line, names: runs.into_iter().map(|(run, _)| run).collect() }
    }

    async fn read(&self, run: &RunName) -> Result<Vec<LoggedEntry>, ExitError> {
        let name = format!("{}{run}", self.line.log_folder(self.catalog.cluster));
        let entries = decode_run(self.catalog.cluster, run, &self.catalog.object(&name).await?);
        entries.map_err(|why| damaged(&name, why))
    }

    /// The last entry that a moment may include. `checkpoint` is the last one before the runs.
    async fn last(&self, moment: Moment, checkpoint: Index) -> Result<Index, ExitError> {
        let last = self.names.iter().map(|run| run.last).max().unwrap_or_default().max(checkpoint);
        let time = match moment {
            Moment::Newest | Moment::Revision(_) => return Ok(last),
            Moment::Entry(index) => return Ok(index),
            Moment::Time(time) => time,
        };
        let Some(run) = run_before(&self.names, time) else { return Ok(checkpoint) };
        if run.latest <= time {
            return Ok(run.last);
        }
        let entries = self.read(run).await?;
        let before = entries.iter().rfind(|logged| logged.time <= time);
        Ok(before.map_or(checkpoint, |logged| logged.entry.index))
    }

    /// The entries from `next` on that no run contains.
    fn missing(&self, next: Index) -> ExitError {
        let after = self.names.iter().map(|run| run.first).filter(|first| *first > next).min();
        let last = after.map_or(next, Index::prev);
        ExitError::new(format!("the entries {} to {} are missing", next.0, last.0))
    }
}

/// Reads the entries up to a moment.
pub struct MomentReader<'a> {
    runs: LineRuns<'a>,
    /// The state after the last entry.
    pub position: Position,
    moment: Moment,
    last: Index,
    entries: std::vec::IntoIter<LoggedEntry>,
    spill: &'a mut dyn Spill,
    /// Bytes of entries since versions left the heap, and the first chunk that did not.
    applied: usize,
    first_chunk: u64,
    bar: ProgressBar,
}

impl<'a> MomentReader<'a> {
    pub(super) async fn new(
        runs: LineRuns<'a>,
        position: Position,
        moment: Moment,
        spill: &'a mut dyn Spill,
    ) -> Result<MomentReader<'a>, ExitError> {
        let begin = position.replay.index();
        let last = runs.last(moment, begin).await?;
        let first_chunk = position.replay.sealed_chunks();
        let bar = progress::things(last.0.saturating_sub(begin.0), "entries");
        let entries = Vec::new().into_iter();
        Ok(MomentReader {
            runs,
            position,
            moment,
            last,
            entries,
            spill,
            applied: 0,
            first_chunk,
            bar,
        })
    }

    /// Applies the next entry; `None` at the moment, or at the end of the archive.
    pub async fn next(&mut self) -> Result<Option<AppliedEntry>, ExitError> {
        loop {
            let next = self.position.replay.index().next();
            if next > self.last || self.is_reached() {
                self.bar.finish_and_clear();
                return Ok(None);
            }
            match self.entries.next() {
                Some(logged) if logged.entry.index == next => return self.apply(logged).map(Some),
                // Runs may overlap.
                Some(_) => {}
                None => self.read_run(next).await.map_err(|error| self.with_advice(&error))?,
            }
        }
    }

    async fn read_run(&mut self, next: Index) -> Result<(), ExitError> {
        self.spill_chunks()?;
        let run = run_with(&self.runs.names, next).ok_or_else(|| self.runs.missing(next))?;
        self.entries = self.runs.read(run).await?.into_iter();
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
    fn with_advice(&self, error: &ExitError) -> ExitError {
        nearest(error, self.position.time, self.position.replay.revision())
    }
}
