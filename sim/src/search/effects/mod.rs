//! Tests of the simulator itself: each line has its effect on each driver that accepts it, and what must fail does.
//!
//! `sim/tests/effects` has the tables, and runs them on the simulated drivers. `cli/tests/faults/real` runs them on
//! real processes. This module is what the two share.

mod driver;
mod evidence;
mod table;

pub use driver::Driver;
pub use evidence::Observation;
pub use table::{Cell, cells};

use crate::language::Scenario;
use evidence::EffectEvidence;
use std::fs;
use std::path::{Path, PathBuf};

/// A scenario file on one driver. Its comment `# Shows: EVIDENCE` says how it must end, unless there is one such as
/// `# Shows on core, world: EVIDENCE` for this driver.
pub struct KnownOutcome {
    /// The file's name without its extension.
    pub name: String,
    /// What runs it.
    pub driver: Driver,
    /// The scenario, as that driver takes it.
    pub scenario: Scenario,
    evidence: EffectEvidence,
}

impl KnownOutcome {
    /// Each scenario in a folder of this crate, on each driver that can run it and for which it has such a comment.
    ///
    /// # Errors
    ///
    /// If a file is not valid, or has no such comment.
    pub fn all_in(folder: &str) -> Result<Vec<KnownOutcome>, String> {
        let entries = fs::read_dir(in_crate(folder)).and_then(Iterator::collect);
        let mut entries: Vec<fs::DirEntry> = entries.map_err(|it| format!("{folder}: {it}"))?;
        entries.sort_by_key(fs::DirEntry::file_name);
        let mut outcomes = Vec::new();
        for path in entries.iter().map(fs::DirEntry::path) {
            let of_file = KnownOutcome::read(&path);
            outcomes.extend(of_file.map_err(|why| format!("{}: {why}", path.display()))?);
        }
        Ok(outcomes)
    }

    fn read(path: &Path) -> Result<Vec<KnownOutcome>, String> {
        let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
        let name = path.file_stem().unwrap_or_default().display().to_string();
        let (mut usual, mut outcomes) = (None, Vec::new());
        let mut add = |driver, scenario, evidence| {
            if outcomes.iter().all(|it: &KnownOutcome| it.driver != driver) {
                outcomes.push(KnownOutcome { name: name.clone(), driver, scenario, evidence });
            }
        };
        for comment in text.lines().filter_map(|line| line.strip_prefix("# Shows")) {
            let (drivers, evidence) =
                comment.split_once(": ").ok_or("write `# Shows: EVIDENCE`")?;
            let evidence = EffectEvidence::parse(evidence)?;
            match drivers.strip_prefix(" on ") {
                Some(names) => {
                    for driver in Driver::list(names)? {
                        add(driver, driver.parse(&text)?, evidence.clone());
                    }
                }
                None => usual = Some(evidence),
            }
        }
        for driver in Driver::ALL {
            if let Some((scenario, evidence)) = driver.parse(&text).ok().zip(usual.clone()) {
                add(driver, scenario, evidence);
            }
        }
        if outcomes.is_empty() {
            return Err(String::from("it is not valid, or has no comment `# Shows: EVIDENCE`"));
        }
        Ok(outcomes)
    }

    /// Judges its run.
    ///
    /// # Errors
    ///
    /// Says what the run has shown instead.
    pub fn check(&self, seen: &Observation) -> Result<(), String> {
        if self.evidence.shows(seen, seen) {
            return Ok(());
        }
        Err(format!("{} does not show `{}`, but\n{seen}", self.name, self.evidence))
    }
}

/// The tables are read at run time, so that a new row needs no build.
fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}
