//! The reference of the scenario language, generated from the parser's tables.

use super::KNOBS;
use super::action::{ACTIONS, CHANGEABLE_KNOBS, PRIMITIVE_ONLY, PRIMITIVE_TOO, verb};
use super::expectation::EXPECTATIONS;
use super::platform::{EVERYWHERE, Platforms, REAL, names};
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
        primitive_only = code_list(PRIMITIVE_ONLY),
        primitive_too = code_list(PRIMITIVE_TOO.map(verb)),
        expectations = expectations.join("\n"),
        real_knobs = knobs(true).join("\n"),
        simulated_knobs = knobs(false).join("\n"),
        points = code_list(CoveragePoint::ALL),
    )
}

fn actions() -> Vec<String> {
    let rows = ACTIONS.iter().map(|action| {
        let usage = action.usage(action.spellings[0]);
        let aliases = code_list(action.spellings[1..].iter().map(|alias| action.usage(alias)));
        format!("| `{usage}` |{} | {} | {aliases} |", action.description, on(action.platforms))
    });
    rows.collect()
}

fn knobs(are_real: bool) -> Vec<String> {
    let rows = KNOBS.iter().filter(|knob| (knob.platforms & REAL != 0) == are_real).map(|knob| {
        let (names, default) = (code_list(knob.names), knob.default_value());
        let limits = (knob.limits)().join(" to ");
        format!("| {names} | {default} |{} | {limits} | {} |", knob.description, on(knob.platforms))
    });
    rows.collect()
}

fn on(platforms: Platforms) -> String {
    if platforms == EVERYWHERE { String::from("all") } else { names(platforms) }
}

fn code_list(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    words.into_iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}
