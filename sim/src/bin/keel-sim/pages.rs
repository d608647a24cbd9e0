//! The files of web pages.

use keel_sim::Scenario;
use keel_sim::picture::ScenarioPage;
use std::fs;
use std::path::{Path, PathBuf};

/// The file for the page of a scenario. A mistake in its name shows here, and not after a long run.
pub(crate) fn file_for(scenario: &Path, named: Option<PathBuf>) -> Result<PathBuf, String> {
    let file = named.unwrap_or_else(|| scenario.with_extension("html"));
    let folder = file.parent().filter(|it| !it.as_os_str().is_empty());
    let why = match folder {
        Some(folder) if !folder.is_dir() => "its directory does not exist",
        _ if file.is_dir() => "it is a directory",
        _ if fs::canonicalize(&file)
            .is_ok_and(|it| fs::canonicalize(scenario).ok() == Some(it)) =>
        {
            "it is the scenario"
        }
        _ => return Ok(file),
    };
    Err(format!("cannot write {}: {why}", file.display()))
}

pub(crate) fn begin(path: &Path, scenario: &Scenario, show_values: bool) -> ScenarioPage {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    ScenarioPage::new(&name, scenario, show_values)
}

pub(crate) fn write(file: &Path, html: &str) -> Result<(), String> {
    fs::write(file, html).map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    outln!("open {} in a browser", file.display());
    Ok(())
}
