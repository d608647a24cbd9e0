//! The released modules whose items stand in several rooms.

/// Coverage points: situations that a simulation should reach.
pub mod coverage {
    pub use crate::language::CoveragePoint;
    pub use crate::run::Coverage;
}

/// Runs many seeds. A seed that fails is saved as a scenario.
pub mod explore {
    pub use crate::compat::failing_plan;
    pub use crate::search::explore::{SeedOutcome, explore};
}

/// The invariants. Each checks what a member sends, stores or returns to clients, never its internal state.
pub mod invariants {
    pub use crate::judge::invariants::{
        archive, autopilot, check_quorum, committed, durability, equal, event_rate, lease, linear,
        logs, memory, once, permits, quorum, reference, search, space, steps, takeover, tickets,
        tokens, versions, watch,
    };
    pub use crate::run::Violation;

    /// Limits on the messages in flight, and on the log entries in memory.
    pub mod bounds {
        pub use crate::compat::log;
        pub use crate::judge::invariants::bounds::check_in_flight;
    }
}

/// Mutation testing: an invariant must find each of the core's deliberate bugs.
pub mod mutants {
    pub use crate::compat::mutants::{
        Hunt, check_scenario, choose, equivalent, guarding_scenarios, hunt, named,
    };
    pub use crate::language::mutant_named as by_name;
    pub use crate::search::mutants::{
        Detection, FAST, Guard, Trail, detect, guards, select, why_harmless,
    };
    pub use keel_core::mutant::{Mutant, Mutation};
}

/// Draws a plan from a seed.
pub mod nemesis {
    pub use crate::compat::draw;
}

/// A run or an incident as a web page.
pub mod picture {
    pub use crate::compat::html;
    #[doc(hidden)]
    pub use crate::page::picture::{Incident, IncidentOptions, ScenarioPage};
    pub use crate::page::picture::{page, turmoil_page};
}

/// Scenarios as version 0.2.0 offered them. [`scenario`] has their successors.
pub mod plan {
    pub use crate::compat::{Action, KnobRef, Knobs, Plan, PlanError};
    pub use crate::language::{Expect, Level, Rights, Span, Target};
}

/// Scenarios: what happens in a run, as readable text. A scenario is written by hand, or drawn from
/// a seed and saved because it failed. [`reference()`](scenario::reference()) lists the whole language.
///
/// ```
/// use keel_sim::Scenario;
///
/// let scenario = Scenario::parse(
///     "at 3s cut leader from others
///      at 7s heal
///      expect gap <= 5s",
/// )?;
/// assert_eq!(scenario.run().violation, None);
/// # Ok::<(), keel_sim::scenario::ScenarioError>(())
/// ```
///
/// A scenario is complete: knobs that it does not name have their defaults, and the seed only
/// determines what the knobs leave open. A seed alone gives a different scenario after a change of
/// the simulator.
pub mod scenario {
    pub use crate::compat::{ScenarioResult, run_scenario};
    pub use crate::language::{
        Action, Expect, Hosts, Knobs, Level, Objective, Platform, Rights, Scenario, ScenarioError,
        ScenarioFile, Share, Size, Span, Target, internal_reference, reference,
    };
}

/// Reduces a failing plan to a small one that fails in the same way.
pub mod shrink {
    pub use crate::compat::{failure, shrink};
}

/// Scenarios on turmoil's own network.
#[doc(hidden)]
pub mod turmoil_net {
    pub use crate::drivers::turmoil_net::{run, run_with_timeline, supports};
    pub use crate::search::nemesis::turmoil_scenario as random_scenario;
}

/// Runs on the level `core`, and the timeline of a run.
pub mod walk {
    pub use crate::compat::{Verdict, walk, walk_filmed, walk_recorded};
    pub use crate::drivers::walk::ProcessRecording;
    pub use crate::run::{Delivery, MemberState, MessageContent, Role, SentMessage, Timeline};
}

/// Runs on whole servers.
pub mod world {
    pub use crate::compat::{world, world_filmed, world_twice};
    pub use crate::drivers::world::Leak;
    #[doc(hidden)]
    pub use crate::drivers::world::site;
}
