//! Reads the tables of effects, and makes a test of each cell of the language.

use super::evidence::EffectEvidence;
use super::{Driver, Observation, in_crate};
use crate::language::{Scenario, abilities};
use std::fs;
use std::time::Duration;

/// The first of them describes their form.
const TABLES: [&str; 2] = ["tests/effects/actions.txt", "tests/effects/knobs.txt"];

/// The figures count this last part of a run, by which a fault has set in and a repair has worked.
const MEASURED: Duration = Duration::from_secs(2);

/// An action or a knob on one driver, with the two runs that show its effect.
pub struct Cell {
    /// The words of the action, or the name of the knob, joined by `-`.
    pub name: String,
    /// What runs it.
    pub driver: Driver,
    /// A scenario with the line.
    pub with: Scenario,
    /// The same one without the line.
    pub without: Scenario,
    evidence: EffectEvidence,
}

/// A paragraph of a table.
#[derive(Default)]
struct EffectRow<'a> {
    line: &'a str,
    /// If there are none, it serves the drivers that no other row names.
    drivers: Vec<Driver>,
    given: Vec<&'a str>,
    with: Vec<&'a str>,
    shows: &'a str,
}

/// All cells of the language's tables.
///
/// # Errors
///
/// If a cell has no row or several, or a row has no cell or is not valid.
pub fn cells() -> Result<Vec<Cell>, String> {
    let read = |path| fs::read_to_string(in_crate(path)).map_err(|it| format!("{path}: {it}"));
    let text = TABLES.map(read).into_iter().collect::<Result<String, _>>()?;
    cells_of(&rows(&text)?, abilities())
}

fn cells_of<'a>(
    rows: &[EffectRow<'_>],
    abilities: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<Vec<Cell>, String> {
    let (mut cells, mut uses) = (Vec::new(), vec![0; rows.len()]);
    for (spelling, driver) in abilities {
        let driver = Driver::named(driver)?;
        let place = |why| format!("`{spelling}` on {}: {why}", driver.name);
        let at = row_for(rows, spelling, driver).map_err(place)?;
        cells.push(rows[at].cell(spelling, driver).map_err(place)?);
        uses[at] += 1;
    }
    match rows.iter().zip(uses).find(|(row, uses)| *uses < row.drivers.len().max(1)) {
        Some((row, _)) => Err(format!("a row of `{}` is for a cell that does not exist", row.line)),
        None => Ok(cells),
    }
}

fn row_for(rows: &[EffectRow<'_>], spelling: &str, driver: Driver) -> Result<usize, String> {
    let (usual, mut variants): (Vec<_>, Vec<_>) = (0..rows.len())
        .filter(|at| rows[*at].is_about(spelling))
        .partition(|at| rows[*at].drivers.is_empty());
    variants.retain(|at| rows[*at].drivers.contains(&driver));
    match (&variants[..], &usual[..]) {
        ([at], _) | ([], [at]) => Ok(*at),
        ([], []) => Err(String::from("show its effect with a row in sim/tests/effects")),
        _ => Err(String::from("it has several rows")),
    }
}

fn rows(text: &str) -> Result<Vec<EffectRow<'_>>, String> {
    let (mut rows, mut given) = (Vec::<EffectRow<'_>>::new(), Vec::new());
    for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let detail = line.strip_prefix("  ").map(|it| it.split_once(' ').unwrap_or((it, "")));
        match (detail, rows.last_mut()) {
            (Some(("on", names)), Some(row)) => row.drivers = Driver::list(names)?,
            (Some(("with", lines)), Some(row)) => row.with.extend(lines.split("; ")),
            (Some(("shows", evidence)), Some(row)) => row.shows = evidence,
            (Some(_), _) => return Err(format!("{line:?} is no part of a row")),
            (None, _) if line.is_empty() => {}
            (None, _) => match line.strip_prefix("given ") {
                Some(lines) => given = lines.split("; ").collect(),
                None => rows.push(EffectRow { line, given: given.clone(), ..EffectRow::default() }),
            },
        }
    }
    Ok(rows)
}

impl EffectRow<'_> {
    fn is_about(&self, spelling: &str) -> bool {
        match &self.line.split(' ').collect::<Vec<_>>()[..] {
            ["at", _, action @ ..] => {
                let wanted = Vec::from_iter(spelling.split(' '));
                wanted.len() == action.len()
                    && wanted.iter().zip(action).all(|(it, word)| *it == "_" || it == word)
            }
            [knob, _] => *knob == spelling,
            _ => false,
        }
    }

    fn cell(&self, spelling: &str, driver: Driver) -> Result<Cell, String> {
        let evidence = EffectEvidence::parse(self.shows)?;
        // An action's own words are in the digest, and no two real runs are equal.
        if evidence.compares_runs() && (self.line.starts_with("at ") || driver == Driver::REAL) {
            return Err(String::from("`another run` would show in any case"));
        }
        Ok(Cell {
            name: Vec::from_iter(spelling.split(' ').filter(|word| *word != "_")).join("-"),
            driver,
            with: self.scenario(driver, self.line)?,
            without: self.scenario(driver, "")?,
            evidence,
        })
    }

    fn scenario(&self, driver: Driver, last_line: &str) -> Result<Scenario, String> {
        let given = self.given.iter().filter(|line| driver.parse(line).is_ok());
        let lines = Vec::from_iter(given.chain(&self.with).copied().chain([last_line]));
        let mut scenario = driver.parse_unstarted(&lines.join("\n"))?;
        let knobs = &mut scenario.knobs;
        if knobs.measure_from.is_zero() {
            knobs.measure_from = knobs.run.saturating_sub(MEASURED);
        }
        let actions = scenario.actions.iter_mut().map(|(at, _)| at);
        for time in actions.chain([&mut knobs.measure_from, &mut knobs.run]) {
            *time += driver.startup();
        }
        // That driver counts no calls, so its scenario could not be replayed with this knob.
        if knobs.primitive > 0 {
            knobs.measure_from = Duration::ZERO;
        }
        driver.start_members(&mut scenario);
        Ok(scenario)
    }
}

impl Cell {
    /// Judges its two runs.
    ///
    /// # Errors
    ///
    /// Says what is wrong, and what the runs have shown.
    pub fn check(&self, with: &Observation, without: &Observation) -> Result<(), String> {
        let Cell { name, evidence, .. } = self;
        let has_failed = with.violation.is_some() || without.violation.is_some();
        let why = if has_failed && !evidence.is_about_the_verdict() {
            String::from("a run has failed")
        } else if !with.missed.is_empty() {
            String::from("a line is reported as without effect")
        } else if !evidence.shows(with, without) {
            format!("`{evidence}` does not show")
        } else if evidence.shows(without, without) {
            format!("`{evidence}` shows without the line, too")
        } else {
            return Ok(());
        };
        let scenario = &self.with;
        Err(format!("{name}: {why}\n{scenario}with it:\n{with}\nwithout it:\n{without}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILL: &str = "at 0s kill n1\n  shows elections > 0\n";

    fn cells_of_kill(table: &str) -> Result<Vec<Cell>, String> {
        cells_of(&rows(table)?, [("kill _", "core"), ("kill _", "world")].into_iter())
    }

    #[test]
    fn each_cell_has_one_row_and_each_row_a_cell() {
        for (table, error) in [
            (format!("{KILL}  on core"), "`kill _` on world: show its effect"),
            (format!("{KILL}{KILL}"), "`kill _` on core: it has several rows"),
            (format!("{KILL}{KILL}  on real"), "is for a cell that does not exist"),
            (format!("{KILL}  shows another run"), "would show in any case"),
            (format!("{KILL}  shows gap > 2"), "is no evidence"),
        ] {
            let refusal = cells_of_kill(&table).err().unwrap_or_default();
            assert!(refusal.contains(error), "{table}: {refusal}");
        }
    }

    #[test]
    fn the_evidence_must_come_from_the_line() {
        let cell = cells_of_kill(KILL).expect("it is valid").remove(0);
        let seen = |elections| Observation {
            figures: [("elections", elections)].into(),
            ..Observation::default()
        };
        let failed = Observation { violation: Some("liveness: none".into()), ..seen(1.0) };
        let missed = Observation { missed: vec!["`kill n1`".into()], ..seen(1.0) };
        assert_eq!(cell.check(&seen(1.0), &seen(0.0)), Ok(()));
        for (with, without, error) in [
            (seen(0.0), seen(0.0), "does not show"),
            (seen(1.0), seen(1.0), "shows without the line"),
            (failed, seen(0.0), "a run has failed"),
            (missed, seen(0.0), "reported as without effect"),
        ] {
            let refusal = cell.check(&with, &without).err().unwrap_or_default();
            assert!(refusal.contains(error), "{error}: {refusal}");
        }
    }
}
