//! Scenario files: a plan and, after a line of dashes, the exact lines that the run prints.
//! Scenarios of whole servers have no such lines: each change of a server changes the transferred
//! bytes, and with them every random number.

use crate::coverage::Coverage;
use crate::plan::{Expect, Level, Plan};
use crate::run;

/// The result of a scenario.
#[derive(Clone, Debug)]
pub struct ScenarioResult {
    /// The updated file: the plan, and the lines of this run.
    pub text: String,
    /// Why the scenario failed: a different result, a missing coverage point, or different lines.
    pub failure_reason: Option<String>,
    /// The coverage points that the run reached.
    pub reached_points: Coverage,
}

/// Runs a scenario.
///
/// # Errors
///
/// If the text is not a valid plan.
pub fn run_scenario(text: &str) -> Result<ScenarioResult, String> {
    let (plan, expected) = Plan::parse(text).map_err(|unclear| unclear.to_string())?;
    let verdict = run(&plan);
    let happened = match plan.level {
        Level::Core => verdict.event_log.join("\n") + "\n",
        Level::World | Level::Autopilot => String::new(),
    };
    let ended = match (&plan.expect, verdict.violation) {
        (Expect::Ok, None) => None,
        (Expect::Broken(oracle), Some(broken)) if broken.invariant == oracle => None,
        (Expect::Ok, Some(broken)) => Some(broken.to_string()),
        (Expect::Broken(oracle), other) => {
            Some(format!("expected a violation of {oracle}, not {other:?}"))
        }
    };
    let differs = || (happened != expected).then(|| difference(&expected, &happened));
    let missed = plan.reach.iter().find(|place| verdict.reached_points.times(**place) == 0);
    let missed = missed.map(|place| format!("{place} is not reached"));
    let wrong = ended.or(missed).or_else(differs);
    let script = text.split_once("\n---\n").map_or(text.trim_end(), |(script, _)| script);
    let text = match plan.level {
        Level::Core => format!("{script}\n---\n{happened}"),
        Level::World | Level::Autopilot => format!("{script}\n"),
    };
    Ok(ScenarioResult { text, failure_reason: wrong, reached_points: verdict.reached_points })
}

/// The first line that differs.
fn difference(expected: &str, happened: &str) -> String {
    let mut lines = expected.lines();
    for (at, line) in happened.lines().enumerate() {
        let other = lines.next();
        if other != Some(line) {
            let other = other.unwrap_or("nothing");
            return format!("line {} after the dashes: {line:?}, expected {other:?}", at + 1);
        }
    }
    format!("{:?} is expected, but the run has ended", lines.next().unwrap_or_default())
}
