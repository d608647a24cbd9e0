//! How often runs have reached each coverage point.

use crate::language::CoveragePoint;
use std::collections::BTreeMap;

/// Counts how often one or more runs reached each coverage point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<CoveragePoint, u64>);

impl Coverage {
    /// Counts one more time.
    pub fn count_reached(&mut self, place: CoveragePoint) {
        *self.0.entry(place).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Coverage) {
        for (place, times) in &other.0 {
            *self.0.entry(*place).or_default() += times;
        }
    }

    /// How often a coverage point was reached.
    #[must_use]
    pub fn times(&self, place: CoveragePoint) -> u64 {
        self.0.get(&place).copied().unwrap_or(0)
    }
}
