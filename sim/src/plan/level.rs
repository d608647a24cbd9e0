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
    /// Whole servers that found, mend and resize their cluster by themselves.
    Autopilot,
}

/// Knobs that whole servers do not support: they affect single raft messages, or need another
/// release, or a part of the server that the world leaves out.
const CORE_ONLY: [&str; 17] = [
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
    "memory",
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
            "autopilot" => Ok(Level::Autopilot),
            _ => Err(format!("{name:?} is not a level: use core, world or autopilot")),
        }
    }

    /// Checks that a plan contains only what its level supports.
    pub(super) fn check(self, plan: &Plan) -> Result<(), String> {
        let machines = plan.knobs.members + plan.knobs.spare;
        let lacks = |action: &&Action| match self {
            Level::Autopilot => !suits_the_autopilot(action, machines),
            _ if needs_the_autopilot(action) => true,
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
            Level::Autopilot => ("autopilot", &CORE_ONLY[..]),
        };
        let (mut mine, mut calm) = (plan.knobs.clone(), Knobs::default());
        // The autopilot only reads an archive, which its level makes up.
        for name in unsupported.iter().filter(|it| (self, **it) != (Level::Autopilot, "archive")) {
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

fn needs_the_autopilot(action: &Action) -> bool {
    use Action::{Misname, Move, Recover, Resize, Unname};
    matches!(action, Resize(_) | Recover | Move(_) | Unname(_) | Misname(..))
}

fn suits_the_autopilot(action: &Action, machines: u64) -> bool {
    use Action::{Cut, Forget, Heal, Hold, Kill, Mute, Pause, PowerOff, Slow, Start, Trip};
    match action {
        Action::Resize(size) => *size <= machines,
        Cut(..) | Mute(..) | Hold(..) | Heal | Pause(..) | Slow(..) => true,
        Kill(_) | PowerOff(_) | Trip(..) | Forget(_) | Start(_) => true,
        _ => needs_the_autopilot(action),
    }
}

impl fmt::Display for Level {
    /// Prints only a level that is not the default.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Core => Ok(()),
            Level::World => writeln!(f, "level world"),
            Level::Autopilot => writeln!(f, "level autopilot"),
        }
    }
}
