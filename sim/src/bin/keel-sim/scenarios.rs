//! The commands that run scenario files in the simulator.

use crate::pages;
use keel_sim::scenario::{Level, Platform, ScenarioFile};
use std::path::{Path, PathBuf};

/// What the command line changes in a scenario.
#[derive(clap::Args, Default, PartialEq)]
pub(crate) struct Overrides {
    /// Run on this level (core, world or autopilot), not on the one that the file names or needs.
    #[arg(long, value_parser = Level::named)]
    level: Option<Level>,
    /// Run with this seed, not with the one that the file names.
    #[arg(long)]
    seed: Option<u64>,
}

impl Overrides {
    fn read(&self, path: &Path) -> Result<ScenarioFile, String> {
        let file = read(path, self.level.map(Platform::Simulator))?;
        Ok(match self.seed {
            Some(seed) => file.with_seed(seed),
            None => file,
        })
    }
}

/// Reads a file, and reports what its members go without.
pub(crate) fn read(path: &Path, platform: Option<Platform>) -> Result<ScenarioFile, String> {
    let file = ScenarioFile::read(path, platform)?;
    for note in file.scenario.notes() {
        eprintln!("keel-sim: {}: {note}", path.display());
    }
    Ok(file)
}

pub(crate) fn run(paths: &[PathBuf], overrides: &Overrides) -> Result<bool, String> {
    let files = paths.iter().map(|path| overrides.read(path)).collect::<Result<Vec<_>, _>>()?;
    let mut all_pass = true;
    for (path, file) in paths.iter().zip(files) {
        let report = file.scenario.run();
        match file.failure(&report) {
            None => outln!("ok      {}", path.display()),
            Some(why) => {
                all_pass = false;
                outln!("FAILED  {}: {why}", path.display());
            }
        }
        match file.scenario.level {
            Level::World => outln!("        {}", report.availability),
            Level::Core => outln!("        {}, on the bare cores", report.availability),
            Level::Autopilot => outln!("        {}, with the autopilot", report.availability),
        }
        report.availability.missed_action_lines.iter().for_each(|line| outln!("        {line}"));
    }
    Ok(all_pass)
}

pub(crate) fn replay(path: &Path, overrides: &Overrides) -> Result<bool, String> {
    let scenario = overrides.read(path)?.scenario;
    let report = scenario.run();
    for line in &report.event_log {
        outln!("{line}");
    }
    report.availability.missed_action_lines.iter().for_each(|line| outln!("{line}"));
    outln!("{}", report.availability);
    outln!("{} events, trace {:016x}", report.events, report.trace);
    let again = scenario.run().trace;
    if again != report.trace {
        outln!("a second run differs: trace {again:016x}");
    }
    Ok(report.violation.is_none() && again == report.trace)
}

pub(crate) fn trace(
    path: &Path,
    overrides: &Overrides,
    show_values: bool,
    file: &Path,
) -> Result<bool, String> {
    let scenario = overrides.read(path)?.scenario;
    let (report, timeline) = scenario.run_with_timeline();
    let mut page = pages::begin(path, &scenario, show_values);
    page.add_simulated(&report, &timeline);
    let ending = report.event_log.last().map_or("", String::as_str);
    out!("{ending}; {}; ", report.availability);
    pages::write(file, &page.html()).map(|()| true)
}

pub(crate) fn shrink(path: &Path, overrides: &Overrides) -> Result<bool, String> {
    std::panic::set_hook(Box::new(|_| {}));
    let mut tries = 0;
    let small = overrides.read(path)?.scenario.shrink(|_| tries += 1)?;
    eprintln!("{} actions are left after {tries} tries", small.actions.len());
    out!("{small}");
    Ok(true)
}
