//! Whole servers with the autopilot. `runs.rs` has the scenarios and seeds.

use keel_sim::Scenario;
use keel_sim::internal::run_twice;

/// No invariant forbids two clusters after a recovery, since they may be cut off from each other.
#[test]
fn of_two_clusters_that_meet_the_sole_voter_stops_serving() {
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
fn two_machines_with_one_name_do_not_take_turns() {
    for (text, holder) in [
        (
            include_str!(
                "../scenarios/autopilot/a_replaced_host_boots_while_its_successor_restarts.txt"
            ),
            "n4",
        ),
        (
            include_str!("../scenarios/autopilot/an_empty_twin_waits_through_a_restart_of_all.txt"),
            "n3",
        ),
    ] {
        let events = Scenario::parse(text).expect("it is valid").run().event_log;
        let says = |what: &str| events.iter().any(|it| it.contains(what));
        assert!(
            says("two machines claim") && !says(&format!("{holder}: quarantined")),
            "{events:#?}"
        );
    }
}

#[test]
fn a_replacement_keeps_its_place_through_a_power_cycle() {
    let text =
        include_str!("../scenarios/autopilot/replaced_hosts_evict_nobody_after_a_power_cycle.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    let says = |what: &str| events.iter().any(|it| it.contains(what));
    assert!(says("to give up this one") && !says("n4: quarantined"), "{events:#?}");
}

#[test]
fn a_wiped_voter_returns_although_a_learner_is_stuck() {
    let text =
        include_str!("../scenarios/autopilot/a_stuck_learner_gives_way_to_a_wiped_voter.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    let first = |what: &str| events.iter().position(|it| it.contains(what));
    let order = ["removing the learner http://n4", "promoting http://n3", "-- heal"].map(first);
    assert!(order[0].is_some() && order.is_sorted(), "{events:#?}");
}

#[test]
fn a_restart_at_a_new_address_waits_for_nobody() {
    let text =
        include_str!("../scenarios/autopilot/a_restart_at_a_new_address_waits_for_nobody.txt");
    let events = Scenario::parse(text).expect("it is valid").run().event_log;
    assert!(!events.iter().any(|it| it.contains("to fall silent")), "{events:#?}");
}

#[test]
fn an_empty_log_runs_only_as_the_member_that_has_joined_with_it() {
    for (name, happens, never) in [
        ("a_clone_of_an_empty_log_does_not_run_under_its_id", "n4: quarantined", "n4: joining"),
        ("a_volume_reverted_to_its_empty_log_takes_a_new_id", "n3: quarantined", "contradicts"),
        ("no_cluster_is_forced_from_an_empty_log", "n3 holds no member", "quarantined"),
        ("a_member_restarts_with_an_empty_log", "n3: joining", "a peer refuses"),
    ] {
        let path = format!("{}/scenarios/autopilot/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("it is a scenario");
        let events = Scenario::parse(&text).expect("it is valid").run().event_log;
        let fault = events.iter().position(|it| it.starts_with("4.300 --")).expect("it happens");
        let (before, after) = events.split_at(fault);
        let says = |events: &[String], what| events.iter().any(|it| it.contains(what));
        assert!(says(before, "n3: joining") && !says(before, "n3 runs"), "{name}: {events:#?}");
        assert!(says(after, happens) && !says(after, never), "{name}: {events:#?}");
    }
}

#[test]
fn equal_scenarios_give_equal_runs() {
    let text = "level autopilot; miniature 1; may-lose-writes 1; tick 50ms; think 500ms; run 6s; \
                at 0s power-off n1 at-disk-operation 5; at 0s start all; at 1s start all; \
                at 5s change-address n2; at 5s wipe-disk n3; at 5s start all";
    let scenario = Scenario::parse(&text.replace("; ", "\n")).expect("it is valid");
    assert_eq!(run_twice(&scenario, None).violation, None);
}
