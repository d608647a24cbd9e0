//! Scenario files: a scenario and, optionally after a line of dashes, the exact events of its run.
//! Only the level `core` compares them: each change of a whole server changes the transferred bytes,
//! and with them every random number.

use super::{Platform, Scenario, ScenarioError};
use keel_host::text::decode;
use std::fs::File;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;

/// A scenario, and the events that its file expects.
#[derive(Clone, Debug)]
pub struct ScenarioFile {
    /// The scenario.
    pub scenario: Scenario,
    pub(crate) script: String,
    pub(crate) events: Option<String>,
    /// Whether the events are those of this seed.
    pub(crate) compares_events: bool,
}

impl ScenarioFile {
    /// Reads a file, for `platform` or else as [`Scenario::parse`] does.
    ///
    /// # Errors
    ///
    /// Names the file, and the line that is not valid.
    pub fn read(path: &Path, platform: Option<Platform>) -> Result<ScenarioFile, String> {
        let (name, mut bytes) = (path.display(), Vec::new());
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("{name}: a scenario has at most {} MiB", FILE_BYTES_MAX >> 20));
        }
        let text = decode(&bytes).exact().map_err(|error| format!("{name}: {error}"))?;
        let dir = path.parent().unwrap_or(path);
        let file = ScenarioFile::parse_in(dir, &text, platform);
        let file = file.map_err(|error| format!("{name}: {error}"))?;
        // A failed `shrink >FILE` leaves such a file, which must not pass.
        if file.script.is_empty() {
            return Err(format!("{name}: it is empty: `keel-sim reference` lists what to write"));
        }
        Ok(file)
    }

    pub(crate) fn parse(
        text: &str,
        platform: Option<Platform>,
    ) -> Result<ScenarioFile, ScenarioError> {
        ScenarioFile::parse_in(Path::new(""), text, platform)
    }

    /// The paths in the text are relative to `dir`.
    fn parse_in(
        dir: &Path,
        text: &str,
        platform: Option<Platform>,
    ) -> Result<ScenarioFile, ScenarioError> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let text: String =
            text.trim_end().lines().flat_map(|line| [line.trim_end(), "\n"]).collect();
        let (script, events) = match text.split_once("\n---\n") {
            Some((script, events)) => (script, Some(events.to_owned())),
            None => (text.trim_end(), None),
        };
        let scenario = Scenario::parse_script(dir, script, platform)?;
        let is_statement = |line: &str| {
            line.starts_with("at ") || line.starts_with("expect ") || Scenario::is_statement(line)
        };
        if let Some(nth) = events.iter().flat_map(|events| events.lines()).position(is_statement) {
            let why = String::from("only events follow `---`: move this line above it");
            return Err(ScenarioError { line: script.split('\n').count() + 2 + nth, why });
        }
        Ok(ScenarioFile { scenario, script: script.to_owned(), events, compares_events: true })
    }

    /// The same scenario with another seed, which has other events.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> ScenarioFile {
        (self.scenario.knobs.seed, self.compares_events) = (seed, false);
        self
    }
}
