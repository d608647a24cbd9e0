//! `keel-sim calibrate`: does the simulator predict what real processes do?

use crate::real::{server, until_signal};
use crate::scenarios::read;
use keel_sim::internal::real::{ExtraFlags, RealRun, ServerSpec, keep_private};
use keel_sim::scenario::{Level, Platform, ScenarioFile};
use keel_sim::{Availability, Scenario, Violation};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// By how many thousandths the shares of served calls may differ.
const SERVED_TOLERANCE: u64 = 50;

/// How one run has ended.
struct Ending {
    /// The violated invariant or the missed expectation.
    violation: Option<Violation>,
    availability: Availability,
}

pub(crate) fn calibrate(paths: &[PathBuf]) -> Result<ExitCode, String> {
    let keel = server("keel")?;
    // A mistake in any file shows before the first run.
    for path in paths {
        let file =
            read(path, None).or_else(|why| read(path, Some(Platform::Real)).map_err(|_| why))?;
        keep_private(&file.scenario).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    until_signal(async {
        let (mut agreeing, mut differing) = (0, 0);
        for path in paths {
            match prepare(path, &keel) {
                Ok((scenario, run)) if compare(path, &scenario, &run).await? => agreeing += 1,
                Ok(_) => differing += 1,
                Err(why) => outln!("skipped {why}"),
            }
        }
        let skipped = paths.len() - agreeing - differing;
        outln!("{agreeing} agree, {differing} differ, {skipped} skipped");
        if skipped == paths.len() {
            return Err(String::from("none of these scenarios runs in both ways"));
        }
        Ok(crate::exit_code(differing == 0))
    })
}

/// The error says why one of the two cannot run the file.
fn prepare(path: &Path, keel: &ServerSpec) -> Result<(Scenario, RealRun), String> {
    let scenario = ScenarioFile::read(path, Some(Platform::Real))?.scenario;
    let run = RealRun::new(scenario, keel.clone(), ExtraFlags::default());
    let run = run.map_err(|why| format!("{}: {why}", path.display()))?;
    Ok((ScenarioFile::read(path, Some(Platform::Simulator(Level::World)))?.scenario, run))
}

/// Returns whether the two runs agree.
async fn compare(path: &Path, scenario: &Scenario, run: &RealRun) -> Result<bool, String> {
    let report = scenario.run();
    let simulated = Ending { violation: report.violation, availability: report.availability };
    let report = run.measure(None).await.map_err(|why| format!("{}: {why}", path.display()))?;
    let real = Ending { violation: report.violation, availability: report.availability };
    let endings = [("simulated", simulated), ("real", real)];
    let [one, other] = endings.each_ref().map(|(_, it)| {
        let has_passed = scenario.expect.failure(it.violation.as_ref()).is_none();
        (has_passed, it.availability.share_served().0)
    });
    let agrees = one.0 == other.0 && one.1.abs_diff(other.1) <= SERVED_TOLERANCE;
    outln!("{} {}", if agrees { "agrees " } else { "DIFFERS" }, path.display());
    for (name, Ending { violation, availability }) in endings {
        let verdict = violation.map_or(String::from("ok"), |it| format!("{:.200}", it.to_string()));
        outln!("        {name:9} {verdict}; {availability}");
    }
    Ok(agrees)
}
