//! The level of a simulation, and what it supports.

use super::{Action, KnobRef, Knobs, Plan};
use std::fmt;

/// What a simulation runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// The core's nodes on a message bus: fast.
    #[default]
    Core,
    /// Whole servers on simulated hosts.
    World,
}

/// Knobs that whole servers do not support: they affect single raft messages, or need another
/// release, or a part of the server that the world leaves out.
const CORE_ONLY: [&str; 16] = [
    "drop",
    "duplicate",
    "in-order",
    "straggle",
    "queue",
    "old",
    "archive",
    "store-faults",
    "store-losses",
    "store-refuses",
    "stranger",
    "batch",
    "variety",
    "large",
    "quota",
    "work",
];

/// Knobs of what only whole servers have.
const WORLD_ONLY: [&str; 3] = ["shards", "proxy", "way-back"];

impl Level {
    /// The level of this name.
    ///
    /// # Errors
    ///
    /// If there is none.
    pub fn named(name: &str) -> Result<Level, String> {
        match name {
            "core" => Ok(Level::Core),
            "world" => Ok(Level::World),
            _ => Err(format!("{name:?} is not a level: use core or world")),
        }
    }

    /// Checks that a plan contains only what its level supports.
    pub(super) fn check(self, plan: &Plan) -> Result<(), String> {
        let lacks = |action: &&Action| match self {
            // The core does not use the date.
            Level::Core => matches!(action, Action::SetBack(..) | Action::SetAhead(..)),
            // The world's clients do not authenticate.
            Level::World => matches!(action, Action::Turn(..) | Action::Permit(_)),
        };
        if let Some(action) = plan.actions.iter().map(|(_, action)| action).find(lacks) {
            return Err(format!("this level does not support {action}"));
        }
        let (level, unsupported) = match self {
            Level::Core => ("core", &WORLD_ONLY[..]),
            Level::World => ("world", &CORE_ONLY[..]),
        };
        let (mut mine, mut calm) = (plan.knobs.clone(), Knobs::default());
        for name in unsupported {
            let differs = match (mine.knob_mut(name), calm.knob_mut(name)) {
                (Some(KnobRef::Count(mine)), Some(KnobRef::Count(calm))) => mine != calm,
                (Some(KnobRef::Span(mine)), Some(KnobRef::Span(calm))) => mine != calm,
                _ => false,
            };
            if differs {
                return Err(format!("the level {level} does not support {name}"));
            }
        }
        Ok(())
    }
}

impl fmt::Display for Level {
    /// Prints only a level that is not the default.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Core => Ok(()),
            Level::World => writeln!(f, "level world"),
        }
    }
}
