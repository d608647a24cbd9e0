//! Fetches the runs of a line, many at a time: a calm cluster has a small one every few seconds.

use super::catalog::Catalog;
use super::moment::Moment;
use super::recover::damaged;
use crate::exit::ExitError;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use keel_core::Index;
use keel_core::archive::{ArchiveLine, RunName, decode_run, run_before};
use keel_core::wal::LoggedEntry;
use std::collections::VecDeque;
use std::iter;

/// Runs that are fetched at the same time. At 20 ms each that stays below the 5,500 requests a second
/// which S3 serves for one prefix, and the connections below the 256 open files that macOS allows.
const RUNS_AHEAD: usize = 100;
/// The most bytes of those runs, unless a single one is larger.
const BYTES_AHEAD: u64 = 64 * 1024 * 1024;

/// A run and its size.
type SizedRun = (RunName, u64);
/// The size of a run and its entries.
type FetchedRun = (u64, Result<Vec<LoggedEntry>, ExitError>);

/// The runs of a line from a checkpoint to a moment.
pub(super) struct LineRuns<'a> {
    catalog: &'a Catalog,
    line: ArchiveLine,
    /// The last entry that the moment may include.
    pub(super) last: Index,
    /// The time of the newest entry of any run.
    pub(super) latest: u64,
    /// The runs that are not asked for yet.
    waiting: VecDeque<SizedRun>,
    fetching: FuturesOrdered<BoxFuture<'a, FetchedRun>>,
    fetching_bytes: u64,
    /// The first entry behind the gap at which the runs end, if there is one.
    behind_gap: Option<Index>,
}

impl<'a> LineRuns<'a> {
    /// Lists the runs after the entry `checkpoint` that begin at `until` at the latest.
    pub(super) async fn list(
        catalog: &'a Catalog,
        line: ArchiveLine,
        (checkpoint, until): (Index, Option<Index>),
        moment: Moment,
    ) -> Result<LineRuns<'a>, ExitError> {
        let runs = catalog.runs(line, checkpoint, until).await?;
        let names: Vec<RunName> = runs.iter().map(|(run, _)| *run).collect();
        let last = match moment {
            Moment::Newest | Moment::Revision(_) => names.iter().map(|run| run.last).max(),
            Moment::Entry(index) => Some(index),
            Moment::Time(time) => last_before(catalog, line, &names, time).await?,
        };
        let last = last.unwrap_or(checkpoint);
        let latest = names.iter().map(|run| run.latest).max().unwrap_or_default();
        let (waiting, behind_gap) = chain(runs, checkpoint.next(), last);
        let (fetching, fetching_bytes) = (FuturesOrdered::new(), 0);
        Ok(LineRuns { catalog, line, last, latest, waiting, fetching, fetching_bytes, behind_gap })
    }

    /// The entries of the next run, which has the entry `next`.
    pub(super) async fn next(&mut self, next: Index) -> Result<Vec<LoggedEntry>, ExitError> {
        self.fetch_ahead();
        let Some((bytes, entries)) = self.fetching.next().await else {
            let last = self.behind_gap.map_or(next, Index::prev);
            return Err(ExitError::new(format!(
                "the entries {} to {} are missing",
                next.0, last.0
            )));
        };
        self.fetching_bytes -= bytes;
        entries
    }

    fn fetch_ahead(&mut self) {
        let (catalog, line) = (self.catalog, self.line);
        while let Some(&(run, bytes)) = self.waiting.front() {
            let fits = self.fetching.is_empty() || self.fetching_bytes + bytes <= BYTES_AHEAD;
            if !fits || self.fetching.len() == RUNS_AHEAD {
                break;
            }
            self.waiting.pop_front();
            self.fetching_bytes += bytes;
            self.fetching.push_back(async move { (bytes, catalog.run(line, &run).await) }.boxed());
        }
    }
}

impl Catalog {
    /// The entries of a run.
    pub(super) async fn run(
        &self,
        line: ArchiveLine,
        run: &RunName,
    ) -> Result<Vec<LoggedEntry>, ExitError> {
        let name = format!("{}{run}", line.log_folder(self.cluster));
        let entries = decode_run(self.cluster, run, &self.object(&name).await?);
        entries.map_err(|why| damaged(&name, why))
    }
}

/// The last entry that is not newer than a time.
async fn last_before(
    catalog: &Catalog,
    line: ArchiveLine,
    runs: &[RunName],
    time: u64,
) -> Result<Option<Index>, ExitError> {
    let Some(run) = run_before(runs, time) else { return Ok(None) };
    if run.latest <= time {
        return Ok(Some(run.last));
    }
    let entries = catalog.run(line, run).await?;
    Ok(entries.iter().rfind(|logged| logged.time <= time).map(|logged| logged.entry.index))
}

/// The fewest runs that hold the entries from `next` to `last`, as far as there is no gap; and the first
/// entry of the run that follows them. Runs of two members may overlap.
fn chain(
    mut runs: Vec<SizedRun>,
    mut next: Index,
    last: Index,
) -> (VecDeque<SizedRun>, Option<Index>) {
    runs.sort_unstable();
    let mut rest = runs.into_iter().peekable();
    let mut chain = VecDeque::new();
    while next <= last {
        let begun = iter::from_fn(|| rest.next_if(|(run, _)| run.first <= next));
        let furthest = begun.max_by_key(|(run, _)| run.last).filter(|(run, _)| run.last >= next);
        let Some((run, bytes)) = furthest else { break };
        chain.push_back((run, bytes));
        next = run.last.next();
    }
    (chain, rest.next().map(|(run, _)| run.first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_in_any_order_are_chained_up_to_a_gap() {
        let run = |(first, last)| {
            let (first, last) = (Index(first), Index(last));
            (RunName { first, last, mark: None, earliest: 0, latest: 0 }, 1)
        };
        let runs = [(8, 9), (1, 2), (3, 5), (4, 7), (3, 4), (5, 6), (12, 13)].map(run).to_vec();
        let whole = [(3, 5), (4, 7), (8, 9)].map(run);
        assert_eq!(chain(runs.clone(), Index(3), Index(13)), (whole.into(), Some(Index(12))));
        assert_eq!(chain(runs, Index(3), Index(5)).0, [run((3, 5))]);
    }
}
