//! The runs that a writer vouches for, and their sizes. It has written them, compared them with its log, or
//! found them as the last heartbeat describes them.

use crate::archive::heartbeat::RunTally;
use crate::archive::names::{RUN_ENTRIES_MAX, RunName};
use crate::basics::Index;
use crate::storage::wal::checksum;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use core::ops::RangeInclusive;

/// A run's first entry and the CRC of its name, which take less than a third of the name's memory: a calm
/// cluster has 120,000 runs between two checkpoints.
type RunKey = (Index, u32);

fn key(run: &RunName) -> RunKey {
    (run.first, checksum(0, &[run.to_string().as_bytes()]))
}

#[derive(Debug, Default)]
pub(in crate::archive) struct RunLedger {
    /// The least size of each run in the store.
    sizes: BTreeMap<RunKey, u64>,
    /// Those that have had a duplicate. They may be cut short, so they count only in the tally.
    superseded: BTreeSet<RunKey>,
}

impl RunLedger {
    /// A run of `bytes` was stored. It was `created` with this size, or there may have been one before.
    pub(in crate::archive) fn wrote(&mut self, run: &RunName, bytes: u64, created: Option<u64>) {
        let Some(created) = created else { return self.vouch(run, bytes) };
        let key = key(run);
        self.sizes.insert(key, created);
        self.superseded.remove(&key);
    }

    /// A run is listed with this size, and a duplicate takes its place.
    pub(super) fn supersede(&mut self, run: &RunName, bytes: u64) {
        self.vouch(run, bytes);
        self.superseded.insert(key(run));
    }

    pub(super) fn forget(&mut self, run: &RunName) {
        self.sizes.remove(&key(run));
        self.superseded.remove(&key(run));
    }

    pub(super) fn is_superseded(&self, run: &RunName) -> bool {
        self.superseded.contains(&key(run))
    }

    /// A run has at least this size.
    pub(super) fn vouch(&mut self, run: &RunName, bytes: u64) {
        let size = self.sizes.entry(key(run)).or_default();
        *size = bytes.max(*size);
    }

    pub(super) fn size(&self, run: &RunName) -> Option<u64> {
        self.sizes.get(&key(run)).copied()
    }

    /// Of the runs that begin in a range, keeps only these.
    pub(super) fn keep<'a>(
        &mut self,
        range: RangeInclusive<Index>,
        runs: impl Iterator<Item = &'a RunName>,
    ) {
        let kept: BTreeSet<RunKey> = runs.map(key).collect();
        self.sizes.retain(|key, _| !range.contains(&key.0) || kept.contains(key));
        self.superseded.retain(|key| self.sizes.contains_key(key));
    }

    /// Forgets runs that are sure to end before an entry.
    pub(super) fn forget_before(&mut self, index: Index) {
        let first = Index(index.0.saturating_sub(RUN_ENTRIES_MAX as u64));
        self.sizes = self.sizes.split_off(&(first, 0));
        self.superseded = self.superseded.split_off(&(first, 0));
    }

    pub(in crate::archive) fn assert_invariants(&self) {
        assert!(
            self.superseded.iter().all(|key| self.sizes.contains_key(key)),
            "a superseded run is in the tally"
        );
    }

    /// The runs that begin at an entry or before it.
    pub(super) fn tally(&self, until: Index) -> RunTally {
        RunTally::of(self.sizes.range(..=(until, u32::MAX)).map(|(_, bytes)| *bytes))
    }
}
