//! How the timelines of an archive relate. Those of one cluster follow each other. Timelines that were written
//! at the same time are of clusters with equal ids, and only the operator knows which one is meant.

use super::catalog::Catalog;
use super::moment::{Moment, shown};
use crate::decryption::is_key_error;
use crate::exit::ExitError;
use futures_util::{StreamExt, TryStreamExt, stream};
use keel_core::Index;
use keel_core::archive::{
    ArchiveLabel, CheckpointFolder, RunMark, Timeline, encode_run, is_same_command, run_with,
};
use keel_core::membership::startup::{ArchivedCluster, ArchivedSpan};
use keel_core::storage::wal::LoggedEntry;
use keel_host::Logger;
pub use keel_host::settings::moment::parse_timeline;
use std::cmp::Reverse;
use std::slice;

/// Lines that are listed at the same time.
const LINES_AHEAD: usize = 8;
/// By how many milliseconds the clocks of two members may differ.
const CLOCK_SKEW: u64 = 5000;
/// How many other lines are named.
const NAMED_MAX: usize = 5;

/// From when to when a line goes, by its names.
struct TimelineSpan {
    line: Timeline,
    /// Its oldest whole checkpoint.
    first: Option<CheckpointFolder>,
    /// The time of its newest entry, checkpoint or heartbeat.
    end: u64,
    /// The revision of its newest checkpoint.
    revision: i64,
    /// Its newest command.
    mark: Option<RunMark>,
    /// The lines that a member has seen to be of the same cluster.
    follows: Vec<Timeline>,
    /// Whether it was seen to be restorable.
    has_heartbeat: bool,
}

/// The lines that a command may read.
pub struct TimelineChoice<'a> {
    catalog: &'a Catalog,
    /// The lines, oldest first.
    pub lines: Vec<Timeline>,
    /// Their spans, if there is more than one.
    spans: Vec<TimelineSpan>,
}

impl<'a> TimelineChoice<'a> {
    /// All lines, or the one that is asked for.
    pub async fn of(
        catalog: &'a Catalog,
        wanted: Option<Timeline>,
    ) -> Result<TimelineChoice<'a>, ExitError> {
        let mut lines = catalog.lines().await?;
        if let Some(wanted) = wanted {
            if !lines.contains(&wanted) {
                let store = &catalog.store;
                let line =
                    format!("{store} has no timeline {wanted}: see `etcdutl archive status`");
                return Err(ExitError::new(line));
            }
            lines = vec![wanted];
        }
        let several = if lines.len() > 1 { &lines[..] } else { &[] };
        let spans = stream::iter(several).map(|line| catalog.span(*line));
        let spans = spans.buffered(LINES_AHEAD).try_collect().await?;
        Ok(TimelineChoice { catalog, lines, spans })
    }

    /// Refuses a line if another one was written at the same time.
    pub async fn refuse_rivals(&self, line: Timeline) -> Result<(), ExitError> {
        let whole = || self.spans.iter().filter(|span| span.first.is_some());
        let Some(chosen) = whole().find(|span| span.line == line) else { return Ok(()) };
        let mut rivals = Vec::new();
        for other in whole() {
            let (older, newer) = if other.line < line { (other, chosen) } else { (chosen, other) };
            if other.line == line || !self.follows(older, newer).await? {
                rivals.push(format!("{} ({})", other.line, other.times()));
            }
        }
        if rivals.len() == 1 {
            return Ok(());
        }
        Err(ExitError::arguments(format!(
            "{} has timelines that were written at the same time, as by two clusters with equal \
             ids: choose one with --line, of {}",
            self.catalog.store,
            rivals.join(", ")
        )))
    }

    /// Refuses to pass over a line that may have had a moment, and has lost the checkpoint for it: an older
    /// line would give an older state, or one of another history.
    pub fn refuse_lost(&self, line: Timeline, moment: Moment) -> Result<(), ExitError> {
        let Some(at) = self.spans.iter().position(|it| it.line == line) else { return Ok(()) };
        let TimelineSpan { first, follows, has_heartbeat, .. } = &self.spans[at];
        let may_have_had = match moment {
            Moment::Newest | Moment::Revision(_) => *has_heartbeat,
            Moment::Time(time) => *has_heartbeat && line.begun <= time,
            Moment::Entry(_) => false,
        };
        let lacks = match first {
            None => "no complete checkpoint left",
            // A line that it follows is filled up to its first whole checkpoint.
            Some(first) if first.time <= line.begun || !follows.is_empty() => return Ok(()),
            Some(first) if at == 0 || moment.is_after(first) => return Ok(()),
            Some(_) => "no complete checkpoint before that point in time",
        };
        match may_have_had {
            true => Err(ExitError::new(format!(
                "timeline {line} has {lacks}: choose an older state with --line, see `etcdutl \
                 archive status`"
            ))),
            false => Ok(()),
        }
    }

    /// The lines, first the one that was written last. It need not have begun last: a restored copy may have
    /// run beside it for a while.
    #[must_use]
    pub fn newest_first(&self) -> Vec<Timeline> {
        let end = |line| self.spans.iter().find(|span| span.line == line).map(|span| span.end);
        let mut lines = self.lines.clone();
        lines.sort_unstable_by_key(|line| Reverse((end(*line), *line)));
        lines
    }

    /// Whether a line may be the next one of the same cluster. Two members of it can both write for a
    /// moment, and then the newer line has all that the older one has.
    async fn follows(&self, older: &TimelineSpan, newer: &TimelineSpan) -> Result<bool, ExitError> {
        if older.end <= newer.line.begun || newer.follows.contains(&older.line) {
            return Ok(true);
        }
        match older.mark.zip(newer.first) {
            Some((mark, first)) if mark.index > first.index => {
                self.catalog.holds(newer.line, older.line, mark).await
            }
            _ => Ok(older.end - newer.line.begun <= CLOCK_SKEW),
        }
    }

    /// Warns of the lines that were not read: a member that lost its disk begins an empty one.
    pub fn name_others(&self, logger: &Logger, read: Timeline) {
        // In a directory, the folders of a line outlive its objects.
        let is_there = |span: &TimelineSpan| span.first.is_some() || span.mark.is_some();
        let others = self.spans.iter().rev().filter(|span| span.line != read && is_there(span));
        let others: Vec<_> = others.collect();
        if others.is_empty() {
            return;
        }
        let named = others.iter().take(NAMED_MAX).map(|it| format!("{} ({})", it.line, it.times()));
        let mut named: Vec<String> = named.collect();
        if others.len() > NAMED_MAX {
            named.push(String::from("more in `etcdutl archive status`"));
        }
        logger.warn(
            "the archive has other timelines; if keys are missing in this one, choose with --line or --at",
            &[("line", read.to_string().into()), ("other-lines", named.into())],
        );
    }
}

impl TimelineSpan {
    fn times(&self) -> String {
        let end = shown(self.end);
        match self.first {
            Some(first) => format!("{} at revision {} to {end}", shown(first.time), first.revision),
            None => format!("to {end}, without a complete checkpoint"),
        }
    }
}

impl Catalog {
    /// Whose archive it is, and from when to when.
    pub async fn summary(&self) -> Result<ArchivedCluster, ExitError> {
        let labels = self.labels().await?;
        let here = ArchiveLabel::of_url(&self.store.to_string());
        let is_copy = !labels.is_empty() && !labels.contains(&here);
        let names = self.lines().await?;
        let lines = stream::iter(names.clone()).map(|line| self.span(line));
        let mut lines: Vec<_> = lines.buffered(LINES_AHEAD).try_collect().await?;
        // A line that has lost its checkpoints counts, or an older cluster would be restored in its place.
        lines.retain(|it| it.first.is_some() || it.has_heartbeat);
        let span = lines.first().map(|oldest| ArchivedSpan {
            begin: oldest.line.begun,
            end: lines.iter().map(|it| it.end).fold(0, u64::max),
            first_revision: oldest.first.map_or(0, |it| it.revision),
            last_revision: lines.iter().map(|it| it.revision).fold(0, i64::max),
        });
        Ok(ArchivedCluster { id: self.cluster, labels, lines: names, is_copy, span })
    }

    async fn span(&self, line: Timeline) -> Result<TimelineSpan, ExitError> {
        let folders = self.checkpoints(line).await?;
        let mut first = None;
        for folder in &folders {
            if self.contents(line, folder).await?.whole {
                first = Some(*folder);
                break;
            }
        }
        let (index, time) = folders.last().map_or((Index(0), line.begun), |it| (it.index, it.time));
        let runs = self.runs(line, index, None).await?;
        let end = runs.iter().map(|(run, _)| run.latest).fold(time, u64::max);
        let mark = runs.iter().filter_map(|(run, _)| run.mark).max();
        let heartbeat = self.heartbeat(line).await?;
        let end = heartbeat.map_or(end, |newest| end.max(newest.time));
        let links = self.store.objects(&line.follows_folder(self.cluster), "", "").await?;
        let follows = Timeline::all(links.iter().map(|(name, _)| name));
        let revision = folders.last().map_or(0, |it| it.revision);
        Ok(TimelineSpan {
            line,
            first,
            end,
            revision,
            mark,
            follows,
            has_heartbeat: heartbeat.is_some(),
        })
    }

    /// Whether the log of a line has the command that an older line has marked.
    async fn holds(
        &self,
        line: Timeline,
        older: Timeline,
        mark: RunMark,
    ) -> Result<bool, ExitError> {
        let Some(found) = self.entry(line, mark.index).await? else { return Ok(false) };
        if encode_run(self.cluster, slice::from_ref(&found)).0.mark == Some(mark) {
            return Ok(true);
        }
        // The mark of a login covers its token, which the archive lacks.
        let marked = self.entry(older, mark.index).await?;
        Ok(marked.is_some_and(|marked| is_same_command(&marked.entry, &found.entry)))
    }

    async fn entry(&self, line: Timeline, index: Index) -> Result<Option<LoggedEntry>, ExitError> {
        let runs = self.runs(line, index, Some(index)).await?;
        let runs: Vec<_> = runs.into_iter().map(|(run, _)| run).collect();
        let Some(run) = run_with(&runs, index) else { return Ok(None) };
        match self.run(line, run).await {
            // Another cluster may well have other keys.
            Err(error) if is_key_error(&error) => Ok(None),
            entries => Ok(entries?.into_iter().find(|logged| logged.entry.index == index)),
        }
    }
}
