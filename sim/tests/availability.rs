//! Availability in the simulator: elections, the known failures, and gray faults.

use keel_sim::Scenario;
use keel_sim::internal::known_failures::KnownFailure;
use keel_sim::scenario::ScenarioFile;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The scenarios of a folder, by name. Git keeps no empty folder.
fn folder(name: &str) -> BTreeMap<String, ScenarioFile> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(name);
    let files = fs::read_dir(dir).into_iter().flatten().map(|entry| {
        let path = entry.expect("an entry can be read").path();
        let name = path.file_stem().expect("it has a name").to_string_lossy().into_owned();
        (name, ScenarioFile::read(&path, None).expect("it is valid"))
    });
    files.collect()
}

fn scenario(text: &str) -> Scenario {
    Scenario::parse(&format!("level core; miniature 1; {text}").replace("; ", "\n")).expect(text)
}

/// Both survivors campaign while their disks hang. When the disks are back, neither has a slow voter to wait for.
#[test]
fn a_split_vote_after_a_stall_takes_no_longer_than_any_other() {
    let faults = "at 3s hang-disk all; at 3s kill leader; at 6s fix-disk all; expect gap <= 10s";
    for (seed, pre_vote) in (1..8).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        let load = format!("seed {seed}; pre-vote {pre_vote}; run 15s; delay 30ms; timeout 1s");
        assert_eq!(scenario(&format!("{load}; {faults}")).run().violation, None, "{load}");
    }
}

#[test]
fn slow_disks_elect_a_leader_with_and_without_pre_votes() {
    let faults = "at 3s slow-disk all 1200ms; at 6s kill leader; expect gap <= 25s";
    for (seed, pre_vote) in (1..5).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        let load = format!("seed {seed}; pre-vote {pre_vote}; run 35s; think 200ms; timeout 5s");
        assert_eq!(scenario(&format!("{load}; {faults}")).run().violation, None, "{load}");
    }
}

#[test]
fn unusual_values_are_no_outage() {
    for text in ["think 30s; run 1m", "memory 1; run 3s", "at 3s slow-disk all 1m"] {
        assert_eq!(scenario(text).run().violation, None, "{text}");
    }
}

#[test]
fn each_known_failure_still_happens() {
    let mut files = folder("known");
    for known in KnownFailure::all() {
        let file = files.remove(known.name).expect(known.name);
        let violation = file.scenario.run().violation.map(|it| it.to_string()).unwrap_or_default();
        assert_eq!(
            KnownFailure::of(&violation),
            Some(known),
            "if it is fixed, remove it: {violation}"
        );
    }
    assert!(files.is_empty(), "not in the list: {:?}", files.keys());
}

/// Each fault on all members stops writes, and only until the action that ends it.
#[test]
fn gray_faults_begin_and_end() {
    for (fault, end) in [
        ("hang-disk all", "fix-disk all"),
        ("slow-disk all 3s", "fix-disk all"),
        ("throttle-cpu all 1ms of 3s", "unthrottle-cpu all"),
        ("lose-packets all and all 100%", "heal"),
        ("lose-large-packets all and all", "reconnect all and all"),
        ("limit-bandwidth all and all 100", "heal"),
        ("delay all and all 3s", "heal"),
        ("limit-disk all 1KiB", "free-disk all; at 6s start all"),
    ] {
        let load = "run 14s; think 100ms; timeout 1s; value-size 2000; segment 16KiB";
        let report = scenario(&format!("{load}; at 3s {fault}; at 6s {end}")).run();
        let gap = report.availability.longest_gap.as_secs();
        assert!(report.violation.is_none() && (2..8).contains(&gap), "{fault}: {report:#?}");
    }
}

#[test]
fn a_missed_expectation_shrinks_to_its_cause() {
    let text = "think 500ms; at 3s compact; at 4s hang-disk all; at 5s kill n2; expect gap <= 5s";
    let small = scenario(text).shrink(|_| {}).expect("it fails");
    assert_eq!(small.actions, scenario("at 4s hang-disk all").actions);
    assert_eq!(small.run().violation.map(|violation| violation.invariant), Some("gap"));
}
