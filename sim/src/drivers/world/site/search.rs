//! Tries every sequence of steps, the shorter ones first. A state is kept as the scenario that leads to it. That is
//! replayed once, and each next step runs on a copy of the process.

use super::Site;
use super::fork::Fork;
use super::opening::Opening;
use super::steps::{LONG_WAIT, OperatorStep, append};
use crate::drivers::world::{STACK, World, panics};
use crate::language::{Action, Scenario};
use crate::run::Violation;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use std::{io, thread};

/// A search in breadth.
pub struct Search {
    opening: Opening,
    jobs: usize,
    seen: BTreeSet<String>,
    /// The states whose steps are yet to be tried, with their depths.
    frontier: VecDeque<(u32, Scenario)>,
    pub totals: SearchTotals,
}

/// What a search has covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct SearchTotals {
    pub steps: u64,
    pub states: u64,
    /// The states in which an invariant fails after a broken assumption.
    pub excused: u64,
}

/// The time that a step has taken, the state after it, its violation, and whether that is excused.
type StepResult = (Duration, String, Option<String>, bool);

impl Search {
    /// A search that has tried no step yet.
    #[must_use]
    pub fn new(opening: Opening, is_named: bool, jobs: usize) -> Search {
        let frontier = [(0, opening.scenario(is_named))].into();
        Search { opening, jobs, seen: BTreeSet::new(), frontier, totals: SearchTotals::default() }
    }

    /// The length up to which all sequences are checked.
    #[must_use]
    pub fn depth(&self) -> u32 {
        self.frontier.front().map_or(u32::MAX, |(depth, _)| *depth)
    }

    /// Tries all steps from the next state. Returns the sequences that fail.
    ///
    /// # Errors
    ///
    /// If the process cannot be copied, or a copy dies.
    ///
    /// # Safety
    ///
    /// The process must have no other thread.
    pub unsafe fn advance(&mut self) -> io::Result<Vec<Scenario>> {
        let Some((depth, scenario)) = self.frontier.pop_front() else { return Ok(Vec::new()) };
        panics::install_hook();
        // As each run, it gets a thread without the thread-local state of the last one.
        let results = thread::scope(|scope| {
            // SAFETY: the only other thread waits for this one, and holds no lock meanwhile.
            let run = thread::Builder::new()
                .stack_size(STACK)
                .spawn_scoped(scope, || unsafe { self.try_steps(&scenario) });
            run?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        let mut failures = Vec::new();
        for (step, (took, state, violation, is_excused)) in results? {
            let (mut longer, is_new) = (scenario.clone(), self.seen.insert(state));
            append(&mut longer, &step, took);
            self.totals.steps += 1;
            self.totals.states += u64::from(is_new);
            match violation {
                Some(_) if is_excused => self.totals.excused += u64::from(is_new),
                Some(why) => failures.push(Scenario { why: vec![why], ..longer }),
                None if is_new => self.frontier.push_back((depth + 1, longer)),
                None => {}
            }
        }
        Ok(failures)
    }

    /// # Safety
    ///
    /// As for [`Fork::start`].
    unsafe fn try_steps(&self, scenario: &Scenario) -> io::Result<Vec<(OperatorStep, StepResult)>> {
        let mut world = World::new(scenario.clone(), None, false);
        let mut site = Site::new(&mut world);
        site.play(scenario).map_err(|why| {
            io::Error::other(format!("{why}, before the next step of\n{scenario}"))
        })?;
        let (steps, mut forks, mut results) =
            (site.distinct_steps(self.opening), VecDeque::<Fork>::new(), Vec::new());
        for step in &steps {
            // Steps differ in length and are collected in order, so more of them run than there are cores.
            if forks.len() == 2 * self.jobs {
                results.extend(forks.pop_front().map(Fork::finish));
            }
            let work = || serde_json::json!(self.try_step(&mut site, step)).to_string();
            // SAFETY: the caller has promised it.
            forks.push_back(unsafe { Fork::start(work) }?);
        }
        results.extend(forks.into_iter().map(Fork::finish));
        steps
            .into_iter()
            .zip(results)
            .map(|(step, text)| Ok((step, serde_json::from_str(&text?)?)))
            .collect()
    }

    fn try_step(&self, site: &mut Site<'_>, step: &[Action]) -> StepResult {
        let began = site.now();
        let verdict = site.take(step);
        let (took, state) = (site.now().since(began), site.canonical_state());
        let verdict =
            verdict.and_then(|()| if self.seen.contains(&state) { Ok(()) } else { site.finish() });
        (took, state, verdict.err().map(|it| it.to_string()), site.records.broken.is_some())
    }
}

impl Site<'_> {
    fn take(&mut self, step: &[Action]) -> Result<(), Violation> {
        step.iter().try_for_each(|action| self.run_action(action))?;
        if step.is_empty() {
            self.run_until(self.now().after(LONG_WAIT))?;
        }
        self.settle(|_| false)
    }
}
