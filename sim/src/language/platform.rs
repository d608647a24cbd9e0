//! Where a scenario runs: on a level of the simulator, or on real processes.

use super::Knobs;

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
    /// On turmoil's own network, by which the simulator's tests check its model of TCP.
    #[doc(hidden)]
    Turmoil,
}

/// A set of drivers, one bit for each. The tables of actions, knobs and figures have one for each of their rows.
pub(super) type Drivers = u8;

pub(super) const CORE: Drivers = 1;
pub(super) const WORLD: Drivers = 2;
pub(super) const AUTOPILOT: Drivers = 4;
pub(super) const PRIMITIVE: Drivers = 8;
pub(super) const TURMOIL: Drivers = 16;
pub(super) const REAL: Drivers = 32;
pub(super) const LEVELS: Drivers = CORE | WORLD | AUTOPILOT;
pub(super) const SIMULATED: Drivers = LEVELS | PRIMITIVE | TURMOIL;
pub(super) const EVERYWHERE: Drivers = SIMULATED | REAL;

/// Each driver with its name in the reference, and in a sentence.
pub(super) const DRIVERS: [(Drivers, &str, &str); 6] = [
    (CORE, "core", "the level core"),
    (WORLD, "world", "the level world"),
    (AUTOPILOT, "autopilot", "the level autopilot without `primitive 1`"),
    (PRIMITIVE, "primitive", "the level autopilot with `primitive 1`"),
    (TURMOIL, "turmoil", "turmoil's network"),
    (REAL, "real", "real processes"),
];

pub(super) fn names(drivers: Drivers) -> String {
    let names = DRIVERS.iter().filter(|(bit, ..)| drivers & bit != 0).map(|(_, name, _)| *name);
    names.collect::<Vec<_>>().join(", ")
}

/// Refuses `what` by name, unless `driver` is one of its drivers.
pub(super) fn check_support(what: &str, drivers: Drivers, driver: Drivers) -> Result<(), String> {
    match DRIVERS.iter().find(|(bit, ..)| *bit == driver && drivers & bit == 0) {
        Some((.., here)) => {
            Err(format!("`{what}` is not supported on {here}, only on: {}", names(drivers)))
        }
        None => Ok(()),
    }
}

impl Platform {
    /// The driver that runs a scenario with these knobs.
    pub(super) fn driver(self, knobs: &Knobs) -> Drivers {
        match self {
            Platform::Simulator(Level::Core) => CORE,
            Platform::Simulator(Level::World) => WORLD,
            Platform::Simulator(Level::Autopilot) if knobs.primitive > 0 => PRIMITIVE,
            Platform::Simulator(Level::Autopilot) => AUTOPILOT,
            Platform::Turmoil => TURMOIL,
            Platform::Real => REAL,
        }
    }
}

impl Level {
    /// A scenario that names no level runs on the first of these that can do all its lines.
    pub(super) const BY_PREFERENCE: [Level; 3] = [Level::World, Level::Core, Level::Autopilot];

    /// The level of this name.
    ///
    /// # Errors
    ///
    /// If there is none.
    pub fn named(name: &str) -> Result<Level, String> {
        let level = Level::BY_PREFERENCE.into_iter().find(|level| level.name() == name);
        level.ok_or_else(|| format!("{name:?} is not a level: use core, world or autopilot"))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Level::Core => "core",
            Level::World => "world",
            Level::Autopilot => "autopilot",
        }
    }
}
