//! Adds to a finished plan what happens around a cluster: neighbours, old copies, and an operator's second
//! thoughts. They have a stream of their own, so the rest of a seed's plan does not depend on them.

use super::Author;
use crate::language::{Action, Target};
use crate::machine::random::Random;
use std::time::Duration;

impl Author {
    pub(super) fn add_surroundings(&mut self) {
        let knobs = &mut self.scenario.knobs;
        (self.random, self.size) = (Random::stream(knobs.seed, "surroundings"), knobs.members);
        knobs.named = u64::from(self.random.happens(700));
        knobs.auth = u64::from(self.random.happens(150));
        if self.random.happens(300) {
            self.add_neighbour();
        }
        if self.random.happens(80) {
            self.add_restore();
        }
        if self.random.happens(250) {
            self.add_rollback();
        }
        if self.random.happens(150) {
            self.add_old_copy();
        }
    }

    fn add_neighbour(&mut self) {
        use Action::{StartClone, StartNeighbour, StartRestoredCopy, StartTwin, StartWebServer};
        let member = self.some(1)[0];
        // Nothing but the name tells a twin from the member.
        let twin = if self.scenario.knobs.named > 0 { StartTwin(member) } else { StartNeighbour };
        let kinds = [
            StartNeighbour,
            StartRestoredCopy,
            StartRestoredCopy,
            StartClone(member),
            twin,
            StartWebServer,
        ];
        self.jump_between(0, 60);
        self.act_one_of(&kinds);
        for nth in 0..self.random.between(1, 3) {
            self.wait(4);
            let moved = if nth == 0 { member } else { self.any() };
            self.act(Action::ReuseAddress(moved));
            // Members believe most while they start, and when they are empty.
            let other = self.any();
            match self.random.below(6) {
                0 => self.stop(Target::All),
                1 => self.act(Action::WipeDisk(other)),
                2 => self.lose_all_but(moved),
                _ => {}
            }
            self.wait_long();
            self.act(Action::Start(Target::All));
            self.wait(4);
            self.act(Action::Heal);
        }
    }

    fn lose_all_but(&mut self, survivor: Target) {
        for member in self.some(self.size).into_iter().filter(|it| *it != survivor) {
            self.act(Action::WipeDisk(member));
            self.act(Action::Start(member));
        }
    }

    fn add_restore(&mut self) {
        self.jump_between(15, 40);
        self.act(Action::SaveSnapshot);
        self.wait(4);
        self.act(Action::RestoreSnapshot);
        self.start_roughly(Target::All);
        if self.random.happens(400) {
            self.wait(10);
            self.lose(&[Target::All]);
        }
    }

    /// Interrupts a rollout, and may undo that.
    fn add_rollback(&mut self) {
        let rollouts =
            self.scenario.actions.iter().filter(|(_, it)| matches!(it, Action::Resize(_)));
        let times: Vec<Duration> = rollouts.map(|(at, _)| *at).collect();
        if times.is_empty() {
            return;
        }
        self.now = *self.random.pick(&times);
        for _ in 0..self.random.between(1, 2) {
            self.wait(6);
            self.act(Action::RollBack);
        }
    }

    /// The copy returns after all other faults: together with a member that lags, it could outvote the data.
    fn add_old_copy(&mut self) {
        let member = self.some(1)[0];
        self.jump_between(10, 100);
        self.act(Action::CopyDisk(member));
        self.now = self.scenario.knobs.run;
        self.act(Action::RevertDiskAtRest(member));
    }

    /// Goes to a time between two percentages of the run.
    fn jump_between(&mut self, from: u64, to: u64) {
        let percent = u32::try_from(self.random.between(from, to)).expect("it is small");
        self.now = self.scenario.knobs.run / 100 * percent;
    }
}
