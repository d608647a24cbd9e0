//! The drivers by the names that the reference gives them.

use super::Observation;
use crate::drivers::turmoil_net;
use crate::language::{Action, Level, Platform, Scenario, Target};
use std::time::Duration;

/// What a scenario runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Driver {
    /// Its name in the reference.
    pub name: &'static str,
    platform: Platform,
}

impl Driver {
    /// Real processes, which the caller has to run.
    pub const REAL: Driver = Driver { name: "real", platform: Platform::Real };

    pub(super) const PRIMITIVE: Driver =
        Driver { name: "primitive", platform: Platform::Simulator(Level::Autopilot) };

    pub(super) const ALL: [Driver; 6] = [
        Driver { name: "core", platform: Platform::Simulator(Level::Core) },
        Driver { name: "world", platform: Platform::Simulator(Level::World) },
        Driver { name: "autopilot", platform: Platform::Simulator(Level::Autopilot) },
        Driver::PRIMITIVE,
        Driver { name: "turmoil", platform: Platform::Turmoil },
        Driver::REAL,
    ];

    pub(super) fn named(name: &str) -> Result<Driver, String> {
        let driver = Driver::ALL.into_iter().find(|driver| driver.name == name);
        driver.ok_or_else(|| format!("{name:?} is not a driver"))
    }

    /// The drivers in a text such as `core, world`.
    pub(super) fn list(names: &str) -> Result<Vec<Driver>, String> {
        names.split(", ").map(Driver::named).collect()
    }

    /// Parses a scenario that names no level. Its initial members start at once, as on all other drivers.
    pub(super) fn parse(self, text: &str) -> Result<Scenario, String> {
        let mut scenario = self.parse_unstarted(text)?;
        self.start_members(&mut scenario);
        Ok(scenario)
    }

    pub(super) fn parse_unstarted(self, text: &str) -> Result<Scenario, String> {
        let selector = if self == Driver::PRIMITIVE { "primitive 1\n" } else { "" };
        Scenario::parse_for(&format!("{selector}{text}"), self.platform).map_err(|error| error.why)
    }

    pub(super) fn start_members(self, scenario: &mut Scenario) {
        if scenario.level == Level::Autopilot {
            let members = (1..=scenario.knobs.members as usize).map(Target::Member);
            scenario.actions.splice(..0, members.map(|it| (Duration::ZERO, Action::Start(it))));
        }
    }

    /// The time by which a new cluster serves.
    pub(super) fn startup(self) -> Duration {
        Duration::from_secs(match self.platform {
            Platform::Real => 0,
            Platform::Simulator(Level::Autopilot) => 7,
            Platform::Simulator(_) | Platform::Turmoil => 3,
        })
    }

    /// Runs a scenario.
    ///
    /// # Panics
    ///
    /// On [`Driver::REAL`].
    #[must_use]
    pub fn simulate(self, scenario: &Scenario) -> Observation {
        let (report, timeline) = match self.platform {
            Platform::Simulator(_) => scenario.run_with_timeline(),
            Platform::Turmoil => turmoil_net::run_with_timeline(scenario),
            Platform::Real => panic!("real processes are not simulated"),
        };
        Observation::of_simulation(report, &timeline)
    }
}
