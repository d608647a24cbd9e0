//! Where a scenario runs: on a level of the simulator, or on real processes.

use std::fmt;

/// What a simulation runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// The core's nodes on a message bus: fast.
    #[default]
    Core,
    /// Whole servers on simulated hosts.
    World,
    /// Whole servers that bootstrap, repair and scale their cluster by themselves.
    Autopilot,
}

/// Where a scenario runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Platform {
    /// In the simulator.
    Simulator(Level),
    /// On real processes.
    Real,
}

/// A set of platforms, one bit for each.
pub(super) type Platforms = u8;

pub(super) const CORE: Platforms = 1;
pub(super) const WORLD: Platforms = 2;
pub(super) const AUTOPILOT: Platforms = 4;
pub(super) const REAL: Platforms = 8;
pub(super) const SIMULATED: Platforms = CORE | WORLD | AUTOPILOT;
pub(super) const EVERYWHERE: Platforms = SIMULATED | REAL;

pub(super) fn names(platforms: Platforms) -> String {
    let all = [(CORE, "core"), (WORLD, "world"), (AUTOPILOT, "autopilot"), (REAL, "real")];
    let names = all.iter().filter(|(bit, _)| platforms & bit != 0).map(|(_, name)| *name);
    names.collect::<Vec<_>>().join(", ")
}

impl Platform {
    /// Refuses `what` by name, unless this is one of its platforms.
    pub(super) fn check(self, what: &str, platforms: Platforms) -> Result<(), String> {
        let (bit, here) = match self {
            Platform::Simulator(Level::Core) => (CORE, "the level core"),
            Platform::Simulator(Level::World) => (WORLD, "the level world"),
            Platform::Simulator(Level::Autopilot) => (AUTOPILOT, "the level autopilot"),
            Platform::Real => (REAL, "real processes"),
        };
        if platforms & bit == 0 {
            return Err(format!(
                "`{what}` is not supported on {here}, only on: {}",
                names(platforms)
            ));
        }
        Ok(())
    }
}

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
