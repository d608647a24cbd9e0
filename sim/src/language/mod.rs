//! The language of scenarios: from text to data and back, and which driver can do which line.

mod action;
mod coverage_point;
mod expectation;
mod file;
mod flags;
mod knobs;
mod parse;
mod platform;
mod reference;
mod repetition;
mod snapshot;
mod value;
mod words;

pub use action::Action;
pub use coverage_point::CoveragePoint;
pub use expectation::{Expect, Objective};
pub use file::ScenarioFile;
pub(crate) use flags::Tuning;
pub(crate) use knobs::KNOBS;
pub use knobs::Knobs;
pub use parse::ScenarioError;
pub(crate) use parse::mutant_named;
pub use platform::{Level, Platform};
pub(crate) use reference::abilities;
pub use reference::{internal_reference, reference};
pub(crate) use value::Span;
pub use value::{Hosts, Rights, Share, Size, Target};

use keel_core::mutant::Mutant;
use snapshot::SnapshotFile;
use std::fmt;
use std::time::Duration;

/// A cluster, its load, its faults, and what is expected of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scenario {
    /// The purpose: the comment lines, without the `#`.
    pub why: Vec<String>,
    /// The level on which the simulator runs it.
    pub level: Level,
    /// The parameters.
    pub knobs: Knobs,
    /// What the members start from, unless they are empty or have a generated store.
    pub(crate) snapshot: Option<SnapshotFile>,
    /// The flags of each member's first start. They override the knobs.
    pub(crate) flags: Tuning,
    /// How the members' copies differ from the snapshot.
    pub(crate) notes_on_snapshot: Vec<String>,
    /// The actions, in the order of their times.
    pub actions: Vec<(Duration, Action)>,
    /// Coverage points that the run must reach. Otherwise it does not test what it was written for.
    pub reach: Vec<CoveragePoint>,
    /// The mutant that changes the run's result. It keeps a scenario for an old bug effective.
    pub(crate) guards: Option<Mutant>,
    /// Bounds on what clients see. A run that misses one has a violation of that name.
    pub objectives: Vec<Objective>,
    /// The expected result.
    pub expect: Expect,
}

impl Scenario {
    /// A scenario of the level `core`, without actions.
    #[must_use]
    pub fn without_actions(knobs: Knobs) -> Scenario {
        Scenario {
            why: Vec::new(),
            level: Level::Core,
            knobs,
            snapshot: None,
            flags: Tuning::default(),
            notes_on_snapshot: Vec::new(),
            actions: Vec::new(),
            reach: Vec::new(),
            guards: None,
            objectives: Vec::new(),
            expect: Expect::Ok,
        }
    }

    /// A sentence for each part of its snapshot and its flags that the members go without.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let all = self.all_flags().fold(Tuning::default(), |all, later| all.then(later));
        let ignored = Some(all.ignored().join(", ")).filter(|names| !names.is_empty());
        let ignored = ignored.map(|names| format!("ignored: {names}"));
        self.notes_on_snapshot.iter().cloned().chain(ignored).collect()
    }

    /// The size of the store that its members start from.
    pub(crate) fn store_bytes(&self) -> u64 {
        self.snapshot.as_ref().map_or(self.knobs.store_size, |file| file.bytes)
    }

    /// Whether its members have `--self-repair`, which production leaves off: without it, one whose files are lost or
    /// damaged would never come back.
    pub(crate) fn has_self_repair(&self) -> bool {
        self.knobs.is_miniature() || self.level == Level::Autopilot || self.loses_files()
    }

    pub(crate) fn loses_files(&self) -> bool {
        use Action::{Corrupt, CorruptChunk, CorruptNow, CorruptStateFiles, WipeDisk};
        self.actions.iter().any(|(_, action)| {
            matches!(
                action,
                WipeDisk(_) | Corrupt(_) | CorruptNow(_) | CorruptStateFiles(_) | CorruptChunk(_)
            )
        })
    }

    /// By how much the scenario itself delays the recovery after its run: a call and a slow sync may be
    /// in progress, and clients pause between their last calls.
    pub(crate) fn own_delays(&self) -> Duration {
        let syncs = self.actions.iter().filter_map(|(_, action)| match action {
            Action::SlowDisk(_, delay) => Some(*delay),
            _ => None,
        });
        self.knobs.timeout + self.knobs.think * 8 + syncs.max().unwrap_or_default()
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.why.iter().flat_map(|text| text.split('\n')) {
            writeln!(f, "# {line}")?;
        }
        write!(f, "level {}\n{}", self.level.name(), self.knobs)?;
        if let Some(file) = &self.snapshot {
            writeln!(f, "snapshot {}", words::quoted(&file.path.to_string_lossy()))?;
        }
        if !self.flags.is_empty() {
            writeln!(f, "flags {}", self.flags)?;
        }
        for (at, action) in &self.actions {
            writeln!(f, "at {} {action}", Span(*at))?;
        }
        for point in &self.reach {
            writeln!(f, "reach {point}")?;
        }
        if let Some(mutant) = self.guards {
            writeln!(f, "guards {mutant:?}")?;
        }
        for objective in &self.objectives {
            writeln!(f, "expect {objective}")?;
        }
        match &self.expect {
            Expect::Ok => writeln!(f, "expect ok"),
            Expect::Broken(invariant) => writeln!(f, "expect broken {invariant}"),
        }
    }
}

#[cfg(test)]
mod tests;
