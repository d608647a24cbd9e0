//! Each line has its effect on real processes, and each scenario that must fail does. The tables are in
//! `sim/tests/effects`.

use crate::sandbox::Sandbox;
use crate::servers::glommio_if_available;
use keel_sim::Scenario;
use keel_sim::internal::effects::{Cell, Driver, KnownOutcome, Observation, cells};
use keel_testing::files;
use keel_testing::in_parallel;
use keel_testing::tool::ToolOutput;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, OnceLock};

/// How many clusters run at once. They mostly wait.
const CLUSTERS: usize = 8;

/// The only action that needs root on any server.
const FREEZE: &str = "freeze-disk";

const LOGGING_SERVER: &str = r#"#!/bin/sh
echo "started with $* ETCD_LEADER_PRIORITY=$ETCD_LEADER_PRIORITY "
exec "${0%/*}/etcd" "$@"
"#;

/// Each figure's name in evidence, the label of its row, and its place among the row's words.
const FIGURES: [(&str, &str, usize); 6] = [
    ("served", "calls served", 0),
    ("calls", "calls served", 2),
    ("gap", "longest gap", 0),
    ("elections", "elections", 0),
    ("leases-lost", "leases lost", 0),
    ("exits", "member exits", 0),
];

#[test]
fn each_line_has_its_effect() {
    check_cells(|name| name != FREEZE, on_keel);
}

#[test]
fn a_stalled_disk_stops_writes_until_it_is_thawed() {
    for (action, server) in [("hang-disk", glommio_if_available()), (FREEZE, "keel")] {
        check_cells(
            |name| name == action,
            |scenario| {
                let sandbox = Sandbox::new(scenario);
                observe(&sandbox, sandbox.command("real").args(["--server", server]))
            },
        );
    }
}

#[test]
fn faults_reach_etcd() {
    check_cells(
        |name| ["cut-from", "hang-disk"].contains(&name),
        |scenario| {
            let sandbox = Sandbox::new(scenario).with_etcd();
            observe(&sandbox, sandbox.unprivileged("real").arg("--server=./upstream"))
        },
    );
}

#[test]
fn what_must_fail_does() {
    check_outcomes("scenarios/failing");
}

#[test]
fn verdicts_are_those_of_the_simulator() {
    check_outcomes("tests/effects/verdicts");
}

fn check_cells(is_meant: impl Fn(&str) -> bool, run: impl Fn(&str) -> Observation + Sync) {
    let mut cells: Vec<Cell> = cells().expect("the tables are complete");
    cells.retain(|cell| cell.driver == Driver::REAL && is_meant(&cell.name));
    let seen = run_each(cells.iter().flat_map(|cell| [&cell.with, &cell.without]), run);
    let check = |it: &Cell| it.check(&seen[&it.with.to_string()], &seen[&it.without.to_string()]);
    assert_all_pass(cells.iter().map(check).collect());
}

fn check_outcomes(folder: &str) {
    let mut outcomes = KnownOutcome::all_in(folder).expect("the scenarios are valid");
    outcomes.retain(|outcome| outcome.driver == Driver::REAL);
    let seen = run_each(outcomes.iter().map(|outcome| &outcome.scenario), on_keel);
    assert_all_pass(outcomes.iter().map(|it| it.check(&seen[&it.scenario.to_string()])).collect());
}

fn assert_all_pass(results: Vec<Result<(), String>>) {
    assert!(!results.is_empty(), "nothing was selected");
    let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Returns what each has shown, by its text. Equal scenarios run once: many cells share the one without their line.
fn run_each<'a>(
    scenarios: impl Iterator<Item = &'a Scenario>,
    run: impl Fn(&str) -> Observation + Sync,
) -> BTreeMap<String, Observation> {
    let runs: BTreeMap<_, _> = scenarios.map(|it| (it.to_string(), OnceLock::new())).collect();
    let queue = Mutex::new(runs.iter());
    let next = || queue.lock().expect("nothing panics with it").next();
    in_parallel(&[(); CLUSTERS], |()| {
        while let Some((scenario, seen)) = next() {
            seen.get_or_init(|| run(scenario));
        }
    });
    runs.into_iter().map(|(text, seen)| (text, seen.into_inner().expect("it has run"))).collect()
}

/// The members log their flags, and each request, which shows what the clients send.
fn on_keel(scenario: &str) -> Observation {
    let sandbox = Sandbox::new(scenario).with_script("logging", LOGGING_SERVER);
    let mut real = sandbox.unprivileged("real");
    real.arg("--server").arg(sandbox.path("logging"));
    observe(&sandbox, real.arg("--flag=--warning-unary-request-duration=1ns"))
}

fn observe(sandbox: &Sandbox, real: &mut Command) -> Observation {
    let output = ToolOutput::of(real.arg("--logs=logs"));
    let text =
        format!("{}\n{}", files::read_to_string(sandbox.path("scenario.txt")), output.printed());
    assert_eq!(sandbox.leftovers(), [""; 0], "{text}");
    let row = |label: &str| {
        let row = text.lines().find_map(|line| line.strip_prefix("  ")?.strip_prefix(label));
        row.unwrap_or_else(|| panic!("there is no row {label:?} in\n{text}")).trim()
    };
    let figure = |(name, label, place): (_, _, usize)| {
        let word = row(label).split(' ').nth(place).expect("the row has it");
        (name, word.trim_end_matches(['%', 's']).parse().expect("it is a number"))
    };
    let logs = files::list(&sandbox.path("logs/scenario")).remove(0);
    let server = logs.file_name().expect("it has the server's name").display();
    let remarks = text.lines().filter_map(|it| it.strip_prefix(&format!("  {server}: ")));
    let mut remarks = remarks.map(String::from);
    let violation = if row("verdict") == "ok" { None } else { remarks.next() };
    assert_eq!(output.status.code(), Some(violation.is_some().into()), "{text}");
    Observation {
        violation,
        figures: FIGURES.map(figure).into(),
        missed: remarks.filter(|remark| remark.contains("had no effect")).collect(),
        logs: member_logs(&logs),
        ..Observation::default()
    }
}

fn member_logs(dir: &Path) -> Vec<String> {
    let log = |number| {
        let log = fs::read_to_string(dir.join(format!("n{number}.log"))).ok()?;
        Some(Vec::from_iter(log.lines().map(|line| format!("n{number}: {line}"))))
    };
    (1..).map_while(log).flatten().collect()
}
