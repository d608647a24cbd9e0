//! Mutation testing with the mutants of version 0.2.0.

use super::Plan;
use crate::language::mutant_named;
use crate::search::mutants::{self, Detection, Trail};
use keel_core::mutant::{Mutant, Mutation};
use std::fmt;

/// The result of the search for a mutant. Its successor is [`Detection`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hunt {
    /// The mutant.
    pub mutant: Mutant,
    /// The number of seeds that were tried; zero if a scenario guards against it.
    pub tried: u64,
    /// Where it was found, and the violation; `None` if it was not found.
    pub caught: Option<(Trail, String)>,
}

impl Hunt {
    /// See [`Detection::violated_invariant`].
    #[must_use]
    pub fn violated_invariant(&self) -> Option<&str> {
        mutants::invariant_of(&self.caught.as_ref()?.1)
    }
}

impl fmt::Display for Hunt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Hunt { mutant, tried, caught } = self.clone();
        Detection { mutant: mutant.into(), tried, caught }.fmt(f)
    }
}

pub(super) fn released(mutation: Mutation) -> Option<Mutant> {
    Mutant::ALL.iter().copied().find(|mutant| Mutation::from(*mutant) == mutation)
}

/// See [`detect`](mutants::detect).
pub fn hunt(mutant: Mutant, seeds: impl IntoIterator<Item = u64>) -> Hunt {
    let Detection { tried, caught, .. } = mutants::detect(mutant.into(), seeds);
    Hunt { mutant, tried, caught }
}

/// See [`why_harmless`](mutants::why_harmless).
#[must_use]
pub fn equivalent(mutant: Mutant) -> Option<&'static str> {
    mutants::why_harmless(mutant.into())
}

/// See [`by_name`](mutant_named).
///
/// # Errors
///
/// If there is no such mutant.
pub fn named(name: &str) -> Result<Mutant, String> {
    released(mutant_named(name)?).ok_or_else(|| format!("unknown mutant {name:?}"))
}

/// See [`select`](mutants::select).
///
/// # Errors
///
/// If a name is unknown, or if this build contains no mutants.
pub fn choose(only: &[String], fast: bool) -> Result<Vec<Mutant>, String> {
    Ok(mutants::select(only, fast)?.into_iter().filter_map(released).collect())
}

/// The plans that guard against a mutant, with their names.
///
/// # Errors
///
/// If the scenarios of this checkout cannot be read.
pub fn guarding_scenarios() -> Result<Vec<(String, Plan)>, String> {
    let guards = mutants::guards()?.into_iter();
    Ok(guards.filter_map(|it| Some((it.name, Plan::exactly(&it.scenario)?))).collect())
}

/// Checks whether a plan has a different result with the mutant that it guards against.
#[must_use]
pub fn check_scenario(mutant: Mutant, name: &str, story: &Plan) -> Hunt {
    let guard =
        mutants::Guard { mutant: mutant.into(), name: name.to_owned(), scenario: story.into() };
    let Detection { tried, caught, .. } = guard.check();
    Hunt { mutant, tried, caught }
}
