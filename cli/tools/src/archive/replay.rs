//! Applies the entries of an archive to a checkpoint, one after the other, up to a moment.

use super::moment::{Moment, shown};
use super::recover::nearest;
use super::runs::TimelineRuns;
use crate::decryption::is_key_error;
use crate::exit::ExitError;
use crate::progress;
use indicatif::ProgressBar;
use keel_core::archive::Timeline;
use keel_core::node::EntryReplay;
use keel_core::storage::wal::LoggedEntry;
use keel_core::{Entry, Event, Index, Payload};
use keel_host::Logger;
use keel_wire::files::{Spill, SpilledReplay};
use keel_wire::messages::convert::decode_entry;

/// A state in the history of a cluster.
pub struct Position {
    /// The state, to which further entries can be applied.
    pub replay: EntryReplay,
    /// The line that it is of.
    pub line: Timeline,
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
    runs: TimelineRuns<'a>,
    /// The state after the last entry.
    pub position: Position,
    moment: Moment,
    /// The time at which the line ends, if that is before the moment.
    ends_at: Option<u64>,
    entries: std::vec::IntoIter<LoggedEntry>,
    spill: &'a mut dyn Spill,
    spilled: SpilledReplay,
    bar: ProgressBar,
}

impl<'a> MomentReader<'a> {
    /// `is_last` says that no checkpoint of the line comes after the moment.
    pub(super) fn new(
        runs: TimelineRuns<'a>,
        position: Position,
        (moment, is_last): (Moment, bool),
        spill: &'a mut dyn Spill,
    ) -> MomentReader<'a> {
        let begin = position.replay.index();
        let end = runs.latest.max(position.time);
        let ends_at = matches!(moment, Moment::Time(time) if is_last && end < time).then_some(end);
        let spilled = SpilledReplay::of(&position.replay);
        let bar = progress::things(runs.last.0.saturating_sub(begin.0), "entries");
        let entries = Vec::new().into_iter();
        MomentReader { runs, position, moment, ends_at, entries, spill, spilled, bar }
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
        let Some(entry) = self.next_entry().await? else { return Ok(None) };
        let user = match &entry.payload {
            Payload::Command(proposal) => proposal.by.as_ref().map(|by| by.user.clone()),
            Payload::Empty | Payload::Change { .. } => None,
        };
        let events = self.position.replay.apply(entry);
        Ok(Some(AppliedEntry { time: self.position.time, user, events }))
    }

    /// Applies the remaining entries without collecting their events, of which one entry may have millions.
    pub(super) async fn skip_to_end(&mut self) -> Result<(), ExitError> {
        while let Some(entry) = self.next_entry().await? {
            self.position.replay.advance(entry);
        }
        Ok(())
    }

    async fn next_entry(&mut self) -> Result<Option<Entry>, ExitError> {
        self.spilled.catch_up(&mut self.position.replay, self.spill)?;
        loop {
            let next = self.position.replay.index().next();
            if next > self.runs.last || self.is_reached() {
                self.bar.finish_and_clear();
                return Ok(None);
            }
            match self.entries.next() {
                Some(logged) if logged.entry.index == next => return self.decode(logged).map(Some),
                // The checkpoint covers it.
                Some(_) => {}
                None => self.read_run(next).await.map_err(|error| self.with_advice(error))?,
            }
        }
    }

    async fn read_run(&mut self, next: Index) -> Result<(), ExitError> {
        self.entries = self.runs.next(next).await?.into_iter();
        Ok(())
    }

    fn decode(&mut self, logged: LoggedEntry) -> Result<Entry, ExitError> {
        let position = &mut self.position;
        position.time = if logged.time == 0 { position.time } else { logged.time };
        self.bar.inc(1);
        let index = logged.entry.index.0;
        decode_entry(logged.entry)
            .map_err(|why| ExitError::new(format!("entry {index} cannot be decoded: {why}")))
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
