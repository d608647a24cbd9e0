//! Each line has its effect on each simulated driver that accepts it, and each scenario that must fail does:
//! `cargo test --test effects -- --include-ignored NAME`.
//!
//! Without that flag only a sample runs. `.ci/suites` runs the others.
//! With `--nocapture`, the test of a line that fails prints what the members have logged.

use keel_sim::internal::effects::{Driver, KnownOutcome, cells};
use libtest_mimic::{Arguments, Failed, Trial};
use std::process::ExitCode;

/// Of how many tests one is in the sample.
const SAMPLE: u32 = 24;

/// The name of a group, and the folder of its scenarios.
const OUTCOMES: [(&str, &str); 2] =
    [("failing", "scenarios/failing"), ("verdict", "tests/effects/verdicts")];

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    // A cell without a row is a test that fails.
    let mut trials = trials(arguments.nocapture)
        .unwrap_or_else(|why| vec![Trial::test("the_tables_are_complete", || Err(why.into()))]);
    // Hundreds of ignored tests would hide the few that this machine cannot run.
    if !(arguments.list || arguments.ignored || arguments.include_ignored) {
        trials.retain(|trial| !trial.has_ignored_flag() || arguments.filter.is_some());
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn trials(prints_logs: bool) -> Result<Vec<Trial>, String> {
    let mut trials = Vec::new();
    for cell in cells()?.into_iter().filter(|it| it.driver != Driver::REAL) {
        trials.push(sampled(format!("line::{}::{}", cell.name, cell.driver.name), move || {
            let [with, without] = [&cell.with, &cell.without].map(|it| cell.driver.simulate(it));
            let verdict = cell.check(&with, &without);
            if verdict.is_err() && prints_logs {
                println!("with it:\n{with:#}\nwithout it:\n{without:#}");
            }
            Ok(verdict?)
        }));
    }
    for (group, folder) in OUTCOMES {
        let outcomes = KnownOutcome::all_in(folder)?.into_iter();
        trials.extend(outcomes.filter(|it| it.driver != Driver::REAL).map(|it| {
            let name = format!("{group}::{}::{}", it.name, it.driver.name);
            sampled(name, move || Ok(it.check(&it.driver.simulate(&it.scenario))?))
        }));
    }
    Ok(trials)
}

/// By the hash of its name, so that nobody picks the easy ones, and a new test displaces no other.
fn sampled(name: String, test: impl FnOnce() -> Result<(), Failed> + Send + 'static) -> Trial {
    let is_drawn = crc32fast::hash(name.as_bytes()).is_multiple_of(SAMPLE);
    Trial::test(name, test).with_ignored_flag(!is_drawn)
}
