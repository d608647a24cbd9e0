//! The files of web pages.

use keel_sim::Scenario;
use keel_sim::internal::picture::ScenarioPage;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// How each page begins.
const DOCTYPE: &str = "<!doctype html>";

/// The file for the page of a scenario. A mistake in its name shows here, and not after a long run.
pub(crate) fn file_for(scenario: &Path, named: Option<PathBuf>) -> Result<PathBuf, String> {
    let file = named.unwrap_or_else(|| scenario.with_extension("html"));
    let folder = file.parent().filter(|it| !it.as_os_str().is_empty());
    let why = match folder {
        Some(folder) if !folder.is_dir() => "its directory does not exist",
        _ if file.is_dir() => "it is a directory",
        _ if has_other_content(&file) => "it exists, and is no web page: give --html another name",
        _ => return Ok(file),
    };
    Err(format!("cannot write {}: {why}", file.display()))
}

/// A slip on the command line, such as `--html *.txt`, must not cost a scenario, a snapshot or a configuration file.
fn has_other_content(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = |file: File| file.take(DOCTYPE.len() as u64).read_to_end(&mut start);
    path.is_file()
        && File::open(path).and_then(read).is_ok_and(|bytes| bytes > 0)
        && !start.eq_ignore_ascii_case(DOCTYPE.as_bytes())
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
