//! The guards that keep a random run recoverable.
//!
//! Drivers do what a line says, even if no cluster survives it. Whether one does can depend on all that has happened
//! before, which a seed cannot know when it draws its faults. So a draft is rehearsed: it runs, each action is left
//! out if its guard forbids it at that moment, and what has happened is the seed's scenario. That replays the
//! rehearsal bit for bit.

use crate::drivers::{walk, world};
use crate::language::{Action, Level, Scenario};
use crate::machine::membership::{Consent, Redundancy};
use crate::run::Report;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread;

/// Whether a cluster can afford an action.
type ActionGuard = fn(Redundancy) -> bool;

fn guard_of(action: &Action) -> Option<ActionGuard> {
    match action {
        // A repair needs a majority of the others, and no cluster survives two lost disks of three. With two voters,
        // the one that stays may need the vote of the removed one, as with etcd.
        Action::WipeDisk(_) | Action::Corrupt(_) | Action::Remove(_) => {
            Some(|left| left.other_voters >= 2 && !left.is_unsettled)
        }
        Action::IsolateForever(_) => Some(|left| !left.lacks_a_log),
        _ => None,
    }
}

impl Scenario {
    /// Runs it without the actions that the cluster cannot afford. Returns the scenario of what has happened, and the
    /// report of that run or its panic.
    #[doc(hidden)]
    pub fn rehearse(self) -> (Scenario, thread::Result<Report>) {
        let (record, answers) = mpsc::channel();
        let ended = self.run_guarded(record);
        if !self.needs_rehearsal() {
            return (self, ended);
        }
        let answered = self.actions.iter().zip(answers.try_iter());
        let actions =
            answered.filter(|(_, is_allowed)| *is_allowed).map(|(line, _)| line.clone()).collect();
        (Scenario { actions, ..self }, ended)
    }

    /// Records for each action that the run reaches whether it is allowed.
    fn run_guarded(&self, record: mpsc::Sender<bool>) -> thread::Result<Report> {
        let consent: Consent = Box::new(move |action, left| {
            let is_allowed = guard_of(action).is_none_or(|guard| guard(left));
            record.send(is_allowed).expect("the receiver outlives the run");
            is_allowed
        });
        catch_unwind(AssertUnwindSafe(|| match self.level {
            _ if !self.needs_rehearsal() => self.run(),
            Level::Core => walk::run_with_consent(self, consent),
            Level::World | Level::Autopilot => world::run_with_consent(self, consent),
        }))
    }

    /// Whether the guards allow all its actions.
    pub(super) fn is_survivable(&self) -> bool {
        let (record, answers) = mpsc::channel();
        if self.needs_rehearsal() {
            // A run that fails has answered for all that happened before.
            let _ = self.run_guarded(record);
        }
        answers.try_iter().all(|is_allowed| is_allowed)
    }

    /// The same scenario without the actions that the cluster cannot afford. Finding them may take a run.
    pub(crate) fn vetted(self) -> Scenario {
        if self.needs_rehearsal() { self.rehearse().0 } else { self }
    }

    /// The autopilot's level has an operator for what is lost, and so needs no guards.
    fn needs_rehearsal(&self) -> bool {
        self.level != Level::Autopilot && self.actions.iter().any(|(_, it)| guard_of(it).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_keeps_what_the_cluster_can_afford_and_is_replayed_exactly() {
        for (level, lines, kept) in [
            (
                "world",
                "at 3s wipe-disk n1; at 3100ms wipe-disk n2; at 4s start all",
                "wipe-disk n1; start all",
            ),
            ("world", "at 0s wipe-disk n1; at 1ms isolate-forever n2; at 3s kill n3", "kill n3"),
            (
                "world",
                "strict 0; at 3s remove n1; at 3s corrupt n2; at 4550ms remove n3",
                "remove n1",
            ),
            ("core", "at 3s corrupt n1; at 3s corrupt n2; at 4s remove n3", "corrupt n1"),
            ("core", "strict 0; at 3s remove n1; at 4s remove n2", "remove n1"),
        ] {
            let text = format!("level {level}; miniature 1; think 200ms; run 5s; {lines}");
            let (vetted, report) =
                Scenario::parse(&text.replace("; ", "\n")).expect(lines).rehearse();
            let actions = Vec::from_iter(vetted.actions.iter().map(|(_, it)| it.to_string()));
            assert_eq!(actions.join("; "), kept);
            assert_eq!(
                report.expect(lines).compared_with(&vetted.run()).violation,
                None,
                "{lines}"
            );
        }
    }
}
