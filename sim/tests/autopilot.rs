//! Whole servers with the autopilot. `cargo sim explore --level autopilot` runs more seeds.

use keel_sim::Scenario;
use keel_sim::coverage::{Coverage, CoveragePoint};
use keel_sim::explore::explore;
use keel_sim::plan::{Level, Plan};
use keel_sim::scenario::run_scenario;
use keel_sim::world::world_twice;
use std::fs;
use std::path::Path;

#[test]
fn scenarios_end_as_expected_and_reach_all_that_the_autopilot_does() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/autopilot");
    let mut reached = Coverage::default();
    for entry in fs::read_dir(dir).expect("the scenarios are there") {
        let path = entry.expect("an entry can be read").path();
        let text = fs::read_to_string(&path).expect("a scenario can be read");
        let result = run_scenario(&text).expect("it is a plan");
        assert_eq!(result.failure_reason, None, "{}", path.display());
        reached.add(&result.reached_points);
    }
    for point in CoveragePoint::ALL.into_iter().filter(|point| point.needs_the_autopilot()) {
        assert!(reached.times(point) > 0, "{point} is not reached");
    }
}

/// No invariant forbids two clusters after a recovery, since they may be cut off from each other.
#[test]
fn of_two_clusters_that_meet_the_smaller_one_stops_serving() {
    let text = include_str!("../scenarios/autopilot/two_recovered_clusters_meet.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    let waits: Vec<_> = events.iter().filter(|it| it.contains("two clusters")).collect();
    assert!(matches!(waits[..], [only] if only.contains(" n1: ")), "{events:#?}");
}

#[test]
fn a_majority_that_meets_its_recovery_stops_serving_and_keeps_its_files() {
    let text = include_str!("../scenarios/autopilot/the_majority_returns_after_a_recovery.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    for member in ["n1", "n2"] {
        let says = |what| events.iter().any(|it| it.contains(&format!("{member}: {what}")));
        assert!(says("waiting for an operator") && !says("quarantined"), "{events:#?}");
    }
}

#[test]
fn a_leader_reports_a_lost_quorum_before_its_step_times_out() {
    let text = include_str!("../scenarios/autopilot/a_quorum_is_lost_during_a_step.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    let killed = events.iter().position(|it| it.contains("kill others")).expect("it happens");
    assert!(events[killed - 1].contains("committing a desired membership"), "{events:#?}");
    assert!(events[killed + 1].contains("waiting for a quorum"), "{events:#?}");
}

#[test]
fn seeds_are_clean() {
    for seed in 1..4 {
        assert_eq!(explore(Level::Autopilot, seed).failed, None, "seed {seed}");
    }
}

#[test]
fn equal_plans_give_equal_runs() {
    let text = "level autopilot\ntick 50ms\nthink 500ms\nrun 6s\nat 0s trip n1 5\nat 0s start all\n\
                at 1s start all\nat 5s move n2\nat 5s forget n3\nat 5s start all\n";
    let (plan, _) = Plan::parse(text).expect("it is a plan");
    assert_eq!(world_twice(&plan, None).violation, None);
}
