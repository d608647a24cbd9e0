//! The two references of the scenario language, for users and for work on keel, generated from the parser's tables.

use super::action::{ACTIONS, ActionSyntax, CHANGEABLE_KNOBS};
use super::expectation::{EXPECTATIONS, MEASURING};
use super::knobs::KnobSyntax;
use super::parse::WITH_USERS_FILES;
use super::platform::{DRIVERS, Drivers, EVERYWHERE, REAL, WORLD, names};
use super::{Action, CoveragePoint, KNOBS, Tuning};
use std::collections::BTreeMap;

/// The actions, expectations and knobs for users, as Markdown.
#[must_use]
pub fn reference() -> String {
    let actions = ACTIONS.iter().filter(|it| it.is_for_users()).map(|action| {
        let only = match (action.drivers & WORLD, action.drivers & REAL) {
            (0, _) => "real",
            (_, 0) => "simulated",
            _ => "",
        };
        format!("{} {only} |", action.row())
    });
    let expectations =
        EXPECTATIONS.map(|(form, meaning)| format!("| `expect {form}` | {meaning} |"));
    format!(
        include_str!("reference.md"),
        flags = code_list(Tuning::names().map(|name| format!("--{name}"))),
        actions = lines(actions),
        expectations = lines(expectations),
        knobs = lines(KNOBS.iter().filter(|it| it.is_for_users()).map(KnobSyntax::row)),
    )
}

/// The rest of the language, as Markdown.
#[must_use]
pub fn internal_reference() -> String {
    let actions = ACTIONS.iter().filter(|it| !it.is_for_users());
    let knobs = KNOBS.iter().filter(|it| !it.is_for_users());
    format!(
        include_str!("internal_reference.md"),
        drivers = lines(drivers_of_users_lines()),
        actions = lines(actions.map(|it| format!("{} {} |", it.row(), on(it.drivers)))),
        changeable = code_list(CHANGEABLE_KNOBS),
        knobs = lines(knobs.map(|it| format!("{} {} |", it.row(), on(it.drivers)))),
        points = code_list(CoveragePoint::ALL),
    )
}

/// Each cell of the tables: the spelling of an action or the name of a knob, and a driver that can do it.
pub(crate) fn abilities() -> impl Iterator<Item = (&'static str, &'static str)> {
    let actions = ACTIONS.iter().map(|action| (action.spelling, action.drivers));
    let knobs = KNOBS.iter().map(|knob| (knob.name, knob.drivers));
    actions.chain(knobs).flat_map(|(line, drivers)| {
        DRIVERS.iter().filter(move |(bit, ..)| drivers & bit != 0).map(move |it| (line, it.1))
    })
}

impl ActionSyntax {
    /// The playbook concerns only the simulator's own `naive` clients.
    fn is_for_users(&self) -> bool {
        self.drivers & (WORLD | REAL) != 0 && self.spelling != Action::Playbook.spelling()
    }

    fn row(&self) -> String {
        format!("| `{}` |{} |", self.usage(), self.description)
    }
}

impl KnobSyntax {
    fn is_for_users(&self) -> bool {
        self.drivers & REAL != 0
    }

    fn row(&self) -> String {
        let (default, limits) = (self.default_value(), (self.limits)().join(" to "));
        format!("| `{}` | {default} |{} | {limits} |", self.name, self.description)
    }
}

/// A row for each set of drivers.
fn drivers_of_users_lines() -> impl Iterator<Item = String> {
    let actions = ACTIONS.iter().filter(|it| it.is_for_users());
    let actions = actions.map(|it| (it.drivers, without_arguments(it.spelling)));
    let knobs = KNOBS.iter().filter(|it| it.is_for_users()).map(|it| (it.drivers, it.name));
    let others =
        [(WITH_USERS_FILES, "snapshot"), (WITH_USERS_FILES, "flags"), (MEASURING, "expect FIGURE")];
    let mut by_drivers = BTreeMap::<Drivers, Vec<String>>::new();
    for (drivers, line) in actions.chain(knobs.chain(others).map(|(on, it)| (on, it.to_owned()))) {
        by_drivers.entry(drivers).or_default().push(line);
    }
    by_drivers
        .into_iter()
        .rev()
        .map(|(drivers, all)| format!("| {} | {} |", on(drivers), code_list(all)))
}

/// The words of a spelling, with `…` for the arguments between them.
fn without_arguments(spelling: &str) -> String {
    spelling.trim_end_matches([' ', '_']).replace("_ _", "_").replace('_', "…")
}

fn on(drivers: Drivers) -> String {
    if drivers == EVERYWHERE { String::from("all") } else { names(drivers) }
}

fn lines(rows: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(rows).join("\n")
}

fn code_list(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    words.into_iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}
