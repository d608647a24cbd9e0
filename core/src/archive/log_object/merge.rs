//! Joins the runs of a line into one sequence of entries. Runs of one cluster are equal where they overlap.
//! If they differ, the line has a **fork**: a copy of the cluster has written to it, too.

use super::login::is_same_command;
use crate::archive::timeline::fork::TimelineFork;
use crate::basics::Index;
use crate::storage::wal::LoggedEntry;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Takes runs in the order of their first entries, and compares them where they overlap.
#[derive(Debug, Default)]
pub struct RunMerge {
    /// Consecutive entries that a later run may hold, too.
    held: VecDeque<LoggedEntry>,
    fork: Option<Index>,
}

impl RunMerge {
    /// For a line in which a writer may have marked a fork.
    #[must_use]
    pub fn with_fork(marked: Option<TimelineFork>) -> RunMerge {
        RunMerge { held: VecDeque::new(), fork: marked.map(|fork| fork.first) }
    }

    /// Adds the entries of a run. Those before it that were not taken are dropped.
    pub fn add(&mut self, run: Vec<LoggedEntry>) {
        let Some(first) = run.first().map(|it| it.entry.index) else { return };
        self.held.drain(..self.count_before(first));
        let mut both = self.held.iter().zip(&run);
        let differs = both.find(|(one, other)| !is_same_command(&one.entry, &other.entry));
        self.fork = differs.map(|(one, _)| one.entry.index).into_iter().chain(self.fork).min();
        let known = self.held.len();
        self.held.extend(run.into_iter().skip(known));
    }

    /// Takes the entries before the first one of the next run, and before the fork.
    pub fn take_before(&mut self, next_run: Index) -> Vec<LoggedEntry> {
        let end = self.fork.map_or(next_run, |fork| fork.min(next_run));
        self.held.drain(..self.count_before(end)).collect()
    }

    /// The first entry at which two runs have different commands, or that is marked.
    #[must_use]
    pub fn fork(&self) -> Option<Index> {
        self.fork
    }

    fn count_before(&self, index: Index) -> usize {
        self.held.partition_point(|it| it.entry.index < index)
    }
}
