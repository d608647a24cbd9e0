//! Fetches the runs of a line, many at a time: a calm cluster has a small one every few seconds.
//! Where runs overlap, all are read and compared.

use super::catalog::Catalog;
use super::moment::Moment;
use super::recover::{damaged, forked};
use crate::exit::ExitError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use keel_core::Index;
use keel_core::archive::{RunMerge, RunName, Timeline, decode_run, run_before, run_with};
use keel_core::storage::wal::LoggedEntry;
use keel_storage::compression::decompress_run;
use std::collections::VecDeque;

/// Runs that are fetched at the same time. At 20 ms each that stays below the 5,500 requests a second
/// which S3 serves for one prefix, and the connections below the 256 open files that macOS allows.
const RUNS_AHEAD: usize = 100;
/// The most bytes of those runs, unless a single one is larger.
const BYTES_AHEAD: u64 = 64 * 1024 * 1024;

/// A run and its size.
type SizedRun = (RunName, u64);
/// The object of a run. It stays compressed until it is merged, so that [`BYTES_AHEAD`] bounds the memory.
type FetchedRun = Result<Bytes, ExitError>;

/// The runs of a line from a checkpoint to a moment.
pub(super) struct TimelineRuns<'a> {
    catalog: &'a Catalog,
    line: Timeline,
    /// The last entry that the moment may include.
    pub(super) last: Index,
    /// The time of the newest entry of any run.
    pub(super) latest: u64,
    /// The last entry that the line is known to have had.
    end: Index,
    /// The runs that are not merged yet, in order. The first ones are being fetched.
    waiting: VecDeque<SizedRun>,
    fetching: FuturesOrdered<BoxFuture<'a, FetchedRun>>,
    fetching_bytes: u64,
    merge: RunMerge,
    /// Runs that could not be read, by their last entries. Others may hold the same entries.
    unread: Vec<(Index, ExitError)>,
}

impl<'a> TimelineRuns<'a> {
    /// Lists the runs from the entry `checkpoint` on. `until` is the entry of a checkpoint after the moment.
    pub(super) async fn list(
        catalog: &'a Catalog,
        line: Timeline,
        (checkpoint, until): (Index, Option<Index>),
        moment: Moment,
    ) -> Result<TimelineRuns<'a>, ExitError> {
        let fork = catalog.fork(line).await?;
        if let Some(fork) = fork.filter(|fork| fork.first <= checkpoint) {
            return Err(forked(line, fork.first));
        }
        // Before the runs are listed: then all that it knows of are there, unless they are lost.
        let known = match until {
            Some(until) => until,
            None => catalog.heartbeat(line).await?.map_or(Index(0), |heartbeat| heartbeat.last),
        };
        let mut runs = catalog.runs(line, checkpoint, until).await?;
        let latest = runs.iter().map(|(run, _)| run.latest).max().unwrap_or_default();
        // Those with the checkpoint's last entry tell whether two histories lead to it.
        runs.retain(|(run, _)| run.last >= checkpoint);
        runs.sort_unstable();
        let end = runs.iter().map(|(run, _)| run.last).fold(known.max(checkpoint), Index::max);
        let last = match moment {
            Moment::Newest | Moment::Revision(_) => end,
            Moment::Entry(index) => index,
            Moment::Time(time) => {
                let names = runs.iter().map(|(run, _)| *run).collect();
                last_at(catalog, line, names, (checkpoint, end), time).await?
            }
        };
        Ok(TimelineRuns {
            catalog,
            line,
            last,
            latest,
            end,
            waiting: runs.into(),
            fetching: FuturesOrdered::new(),
            fetching_bytes: 0,
            merge: RunMerge::with_fork(fork),
            unread: Vec::new(),
        })
    }

    /// The next entries, among them `next`. All runs that hold them agree.
    pub(super) async fn next(&mut self, next: Index) -> Result<Vec<LoggedEntry>, ExitError> {
        loop {
            let upcoming = self.waiting.front().map(|(run, _)| run.first);
            if upcoming.is_none_or(|first| first > next) {
                let entries = self.merge.take_before(upcoming.unwrap_or(Index(u64::MAX)));
                let holds_next = entries.iter().any(|logged| logged.entry.index == next);
                return if holds_next { Ok(entries) } else { Err(self.why_not(next, upcoming)) };
            }
            self.merge_one().await;
        }
    }

    /// Why there is no entry `next`. The next run begins at `upcoming`.
    fn why_not(&mut self, next: Index, upcoming: Option<Index>) -> ExitError {
        if let Some(fork) = self.merge.fork() {
            return forked(self.line, fork);
        }
        if let Some((_, error)) = self.unread.drain(..).find(|(last, _)| *last >= next) {
            return error;
        }
        let last = upcoming.map_or(self.end.max(next), Index::prev);
        ExitError::new(format!("the entries {} to {} are missing", next.0, last.0))
    }

    async fn merge_one(&mut self) {
        self.fetch_ahead();
        let fetched = self.fetching.next().await;
        let Some(((run, bytes), fetched)) = self.waiting.pop_front().zip(fetched) else { return };
        self.fetching_bytes -= bytes;
        match fetched.and_then(|object| self.catalog.entries(self.line, &run, object)) {
            Ok(entries) => self.merge.add(entries),
            Err(error) => self.unread.push((run.last, error)),
        }
    }

    fn fetch_ahead(&mut self) {
        let (catalog, line) = (self.catalog, self.line);
        while let Some(&(run, bytes)) = self.waiting.get(self.fetching.len()) {
            let fits = self.fetching.is_empty()
                || self.fetching_bytes.saturating_add(bytes) <= BYTES_AHEAD;
            if !fits || self.fetching.len() == RUNS_AHEAD || run.first > self.last {
                break;
            }
            self.fetching_bytes += bytes;
            let name = catalog.run_path(line, &run);
            self.fetching.push_back(async move { catalog.decrypted(&name).await }.boxed());
        }
    }
}

impl Catalog {
    /// The entries of a run.
    pub(super) async fn run(
        &self,
        line: Timeline,
        run: &RunName,
    ) -> Result<Vec<LoggedEntry>, ExitError> {
        self.entries(line, run, self.decrypted(&self.run_path(line, run)).await?)
    }

    fn entries(
        &self,
        line: Timeline,
        run: &RunName,
        object: Bytes,
    ) -> Result<Vec<LoggedEntry>, ExitError> {
        let entries = decompress_run(object).and_then(|it| decode_run(self.cluster, run, &it));
        entries.map_err(|why| damaged(&self.run_path(line, run), why))
    }

    fn run_path(&self, line: Timeline, run: &RunName) -> String {
        format!("{}{run}", line.log_folder(self.cluster))
    }
}

/// The last entry that is not newer than a time, from `checkpoint` to `end`. If the one after it is missing,
/// then that one: nobody knows its time.
async fn last_at(
    catalog: &Catalog,
    line: Timeline,
    mut runs: Vec<RunName>,
    (checkpoint, end): (Index, Index),
    time: u64,
) -> Result<Index, ExitError> {
    let mut unread = None;
    let last = loop {
        let Some(&run) = run_before(&runs, time) else { break checkpoint };
        if run.latest <= time {
            break run.last;
        }
        match catalog.run(line, &run).await {
            Ok(entries) => {
                let last = entries.iter().rfind(|logged| logged.time <= time);
                break last.map_or(checkpoint, |logged| logged.entry.index.max(checkpoint));
            }
            Err(error) => unread = unread.or(Some(error)),
        }
        runs.retain(|other| *other != run);
    };
    match last < end && run_with(&runs, last.next()).is_none() {
        true => unread.map_or(Ok(last.next()), Err),
        false => Ok(last),
    }
}
