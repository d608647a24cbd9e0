//! The procedures of etcd's operations guide and of its installers, on twins of real processes.
//!
//! `table.txt` has the procedures, and each is varied by one slip: a step is skipped or repeated, or old hosts return.
//! etcd runs such a script first. If it ends with one serving cluster and all its writes, each twin of keel's must get
//! as far in every step, and must end so too: with the same hosts serving, and tolerating as many failures. keel may
//! refuse a step only as the manual lists it, and the command that it names is then run.
//!
//! `KEEL_PROCEDURES` selects cases of the whole matrix, with commas between them. A case is `PROCEDURE/SLIP/TWIN`, such as
//! `grow/skip-2/autopilot`. A part that is missing or `*` selects all.

mod host;
mod operator;
mod refusals;
mod script;
mod site;

use host::Program;
use keel_testing::{block_on, in_parallel};
use operator::{Failure, Operator, Success};
use refusals::Refusal;
use script::Script;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

/// The cases that CI runs. Together they meet each refusal of the manual.
const SAMPLE: &str = "
    grow-one/exact/half,
    kubeadm-join/exact/half,
    replace-dead/return-4/half,
    replace-live/exact/autopilot,
    new-url/skip-1/autopilot,
    restore/exact/half,
    force/exact/autopilot,
    force-plain/skip-3/plain,
    force-plain/return-3/autopilot,
    chart-disaster/skip-3/autopilot,
    chart-disaster/return-5/plain";

/// Runs mostly wait.
const SCRIPTS_AT_ONCE: usize = 8;

/// The programs on the hosts of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twin {
    Etcd,
    Plain,
    Autopilot,
    /// Some hosts run keel with the autopilot, and the others etcd.
    HalfAdopted,
}

const KEELS: [(&str, Twin); 3] =
    [("plain", Twin::Plain), ("autopilot", Twin::Autopilot), ("half", Twin::HalfAdopted)];

impl Twin {
    fn program(self, is_adopted: bool) -> Program {
        match self {
            Twin::Plain => Program::Keel,
            Twin::Autopilot => Program::Autopilot,
            Twin::HalfAdopted if is_adopted => Program::Autopilot,
            Twin::HalfAdopted | Twin::Etcd => Program::Etcd,
        }
    }
}

/// What the runs have shown so far.
#[derive(Default)]
struct Findings {
    passed: usize,
    /// The cases that ask nothing of keel, because etcd ends badly itself.
    void: usize,
    failed: Vec<String>,
    refusals: BTreeSet<String>,
}

#[test]
fn keel_ends_as_well_as_etcd_or_names_a_command_that_works() {
    let selection = std::env::var("KEEL_PROCEDURES").ok();
    let refusals = Refusal::listed();
    let findings = run_all(selection.as_deref().unwrap_or(SAMPLE), &refusals);
    let Findings { passed, void, failed, refusals: met } = findings;
    println!("{passed} cases have passed, {} have failed, and {void} ask nothing", failed.len());
    assert!(failed.is_empty(), "expected that keel does as well as etcd in {failed:#?}");
    assert!(passed + void > 0, "expected that KEEL_PROCEDURES selects a case");
    if selection.is_none() {
        assert_eq!(passed, SAMPLE.split(',').count(), "expected that etcd ends well in the sample");
        let listed = refusals.into_iter().map(|refusal| refusal.says).collect();
        assert_eq!(met, listed, "expected that the sample meets the refusals of the manual");
    }
}

fn run_all(selection: &str, refusals: &[Refusal]) -> Findings {
    let (scripts, findings) = (Mutex::new(Script::all().into_iter()), Mutex::default());
    let next = || scripts.lock().expect("no thread fails with the lock").next();
    in_parallel(&[(); SCRIPTS_AT_ONCE], |()| {
        while let Some(script) = next() {
            let cases = KEELS.map(|(word, twin)| (format!("{}/{word}", script.name), twin));
            let cases = Vec::from_iter(cases.into_iter().filter(|it| selects(selection, &it.0)));
            if !cases.is_empty() {
                compare(&script, cases, refusals, &findings);
            }
        }
    });
    findings.into_inner().expect("no thread fails with the lock")
}

fn selects(selection: &str, name: &str) -> bool {
    let fits = |(wanted, part): (&str, &str)| ["", "*", part].contains(&wanted);
    selection.split(',').any(|pattern| pattern.trim().split('/').zip(name.split('/')).all(fits))
}

/// Runs a script on etcd, and then on these twins.
fn compare(
    script: &Script,
    cases: Vec<(String, Twin)>,
    refusals: &[Refusal],
    findings: &Mutex<Findings>,
) {
    let findings = || findings.lock().expect("no thread fails with the lock");
    let model = match run(script, Twin::Etcd, None, &[]) {
        Ok(model) => model,
        Err(Failure { why, is_at_end }) if script.is_exact() || !is_at_end => {
            println!("{}/etcd: FAILED {why}", script.name);
            return findings().failed.push(format!("{}/etcd", script.name));
        }
        Err(Failure { why, .. }) => {
            println!("{}/etcd: ends badly {}", script.name, why.lines().next().unwrap_or_default());
            findings().void += cases.len();
            return;
        }
    };
    for (name, twin) in cases {
        match run(script, twin, Some(&model), refusals) {
            Ok(Success { refusals, .. }) => {
                let after =
                    String::from_iter(refusals.iter().map(|says| format!(" after `{says}`")));
                println!("{name}: ok{after}");
                let mut findings = findings();
                findings.passed += 1;
                findings.refusals.extend(refusals);
            }
            Err(Failure { why, .. }) => {
                println!("{name}: FAILED {why}");
                findings().failed.push(name);
            }
        }
    }
}

/// A step that panics, such as a stop that never ends, fails only its own case.
fn run(
    script: &Script,
    twin: Twin,
    model: Option<&Success>,
    refusals: &[Refusal],
) -> Result<Success, Failure> {
    let run = || block_on(Operator::run(script, twin, model, refusals));
    let panicked = |_| Err(Failure { why: "with a panic".into(), is_at_end: false });
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(panicked)
}
