//! The reference of the scenario language, generated from the parser's tables.

use super::KNOBS;
use super::action::{ACTIONS, CHANGEABLE_KNOBS};
use super::expectation::{EXPECTATIONS, MEASURING};
use super::platform::{DRIVERS, Drivers, EVERYWHERE, REAL, names};
use crate::language::CoveragePoint;

/// All actions, expectations and knobs, as Markdown.
#[must_use]
pub fn reference() -> String {
    let expectations =
        EXPECTATIONS.map(|(form, meaning)| format!("| `expect {form}` | {meaning} |"));
    format!(
        include_str!("reference.md"),
        actions = actions().join("\n"),
        changeable = code_list(CHANGEABLE_KNOBS),
        measuring = on(MEASURING),
        expectations = expectations.join("\n"),
        real_knobs = knobs(true).join("\n"),
        simulated_knobs = knobs(false).join("\n"),
        points = code_list(CoveragePoint::ALL),
    )
}

/// Each cell of the tables: the first spelling of an action or the name of a knob, and a driver that can do it.
pub(crate) fn abilities() -> impl Iterator<Item = (&'static str, &'static str)> {
    let actions = ACTIONS.iter().map(|action| (action.spellings[0], action.drivers));
    let knobs = KNOBS.iter().map(|knob| (knob.names[0], knob.drivers));
    actions.chain(knobs).flat_map(|(line, drivers)| {
        DRIVERS.iter().filter(move |(bit, ..)| drivers & bit != 0).map(move |it| (line, it.1))
    })
}

fn actions() -> Vec<String> {
    let rows = ACTIONS.iter().map(|action| {
        let usage = action.usage(action.spellings[0]);
        let aliases = code_list(action.spellings[1..].iter().map(|alias| action.usage(alias)));
        format!("| `{usage}` |{} | {} | {aliases} |", action.description, on(action.drivers))
    });
    rows.collect()
}

fn knobs(are_real: bool) -> Vec<String> {
    let rows = KNOBS.iter().filter(|knob| (knob.drivers & REAL != 0) == are_real).map(|knob| {
        let (names, default) = (code_list(knob.names), knob.default_value());
        let limits = (knob.limits)().join(" to ");
        format!("| {names} | {default} |{} | {limits} | {} |", knob.description, on(knob.drivers))
    });
    rows.collect()
}

fn on(drivers: Drivers) -> String {
    if drivers == EVERYWHERE { String::from("all") } else { names(drivers) }
}

fn code_list(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    words.into_iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}
