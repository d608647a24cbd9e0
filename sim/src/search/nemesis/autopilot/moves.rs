//! Plans in which an operator renames and replaces hosts, among crashes, partitions and clones.

use super::{Author, Episode};
use crate::language::{Action, Knobs, Scenario, Target};
use crate::search::nemesis::round_to_micros;

impl Author {
    pub(super) fn with_moves(mut self) -> Scenario {
        self.act(Action::Start(Target::All));
        self.now = self.election * 10;
        if self.random.happens(300) {
            self.move_to_second_cluster();
        } else if self.random.happens(300) {
            let member = self.any();
            self.act(Action::StartClone(member));
        } else if self.size > 1 && self.random.happens(600) {
            self.start_stale_clone();
        }
        for _ in 0..self.random.between(1, 4) {
            match self.random.below(6) {
                0 => self.write(Episode::Crash),
                1 => self.rename_without_autopilot(),
                _ => self.rename_some(),
            }
        }
        if self.size > 2 && self.random.happens(250) {
            let dead = self.some(1)[0];
            self.act(Action::WipeDisk(dead));
            self.act(Action::Rename(dead));
        }
        let (run, named) = (round_to_micros(self.now), u64::from(self.random.happens(700)));
        self.scenario.knobs = Knobs { run, named, spare: 0, ..self.scenario.knobs };
        self.scenario
    }

    fn move_to_second_cluster(&mut self) {
        self.act(Action::StartSecondCluster);
        self.now += self.election * 8;
        self.act(Action::MoveToNeighbour);
        self.wait(12);
        self.write(Episode::Crash);
        self.wait(12);
        self.act(Action::RevertMove);
    }

    /// While its original is silent, and another member may lag or be down.
    fn start_stale_clone(&mut self) {
        let (original, other) = (self.some(1)[0], self.any());
        self.act(Action::CopyDisk(original));
        self.act_one_of(&[Action::Kill(other), Action::Heal]);
        self.wait(4);
        self.act_one_of(&[Action::Kill(original), Action::Kill(Target::All)]);
        self.act(Action::StartStaleClone(original));
        for member in self.some(self.size).into_iter().filter(|it| *it != original) {
            self.act(Action::Start(member));
            self.wait(3);
        }
        self.act(Action::Start(Target::All));
        self.wait(4);
        self.act(Action::Heal);
    }

    /// One at a time or all at once. A host that an earlier call has renamed gets its first name back.
    fn rename_some(&mut self) {
        let (count, is_rolling) = (self.random.between(1, self.size), self.random.happens(500));
        if self.random.happens(300) {
            let member = self.any();
            self.separate(member);
        }
        for member in self.some(count) {
            if is_rolling && self.random.happens(400) {
                self.act(Action::UpdateMember(member));
                self.wait(2);
            }
            self.act(Action::Rename(member));
            if is_rolling {
                self.start_roughly(member);
            }
        }
        self.act(Action::Start(Target::All));
        self.wait(4);
        self.act(Action::Heal);
    }

    fn rename_without_autopilot(&mut self) {
        self.act(Action::ToggleAutopilot(Target::All));
        self.wait(4);
        self.rename_some();
        for member in self.some(self.size) {
            self.act(Action::Kill(member));
            self.wait(2);
            self.act(Action::ToggleAutopilot(member));
            self.wait(2);
        }
    }
}
