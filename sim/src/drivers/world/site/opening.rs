//! The states from which sequences begin.

use super::layout::Layout;
use super::steps::{OperatorStep, machine};
use crate::language::Action::{CopyDisk, MoveLeader, Start, ToggleAutopilot, UsePlainFlags};
use crate::language::{Action, Knobs, Level, Scenario};
use std::time::Duration;

/// What runs before the first step, and which steps follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Opening {
    /// Three members that have served since their disks were saved, under an operator who knows machines.
    Serving,
    /// Two empty members that wait for the third, under that operator.
    Empty,
    /// A serving cluster under an operator who knows etcd's manual.
    Manual(FirstCluster),
}

/// The cluster to which an operator applies etcd's manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum FirstCluster {
    /// Three members with the autopilot.
    Adopted,
    /// Three members with etcd's flags.
    Plain,
    /// A leader with the autopilot, a member with --self-repair, and one with etcd's flags.
    Mixed,
    /// One member with the autopilot.
    Single,
    /// One member with etcd's flags.
    PlainSingle,
}

impl Opening {
    /// The scenario before the first step.
    pub(super) fn scenario(self, is_named: bool) -> Scenario {
        let (members, spare, run) = match self {
            Opening::Serving => (3, 3, 12),
            Opening::Empty => (3, 3, 0),
            Opening::Manual(FirstCluster::Single | FirstCluster::PlainSingle) => (1, 3, 6),
            Opening::Manual(_) => (3, 1, 12),
        };
        let knobs = Knobs {
            primitive: 1,
            may_lose_writes: 1,
            members,
            spare,
            named: is_named.into(),
            think: Duration::from_secs(2),
            run: Duration::from_secs(run),
            ..Knobs::miniature()
        };
        let timed = |(second, action)| (Duration::from_secs(second), action);
        let actions = self.actions().into_iter().map(timed).collect();
        Scenario { level: Level::Autopilot, actions, ..Scenario::without_actions(knobs) }
    }

    /// Each action comes with its second.
    fn actions(self) -> Vec<(u64, Action)> {
        let first = |count: usize, second: u64, action: fn(_) -> Action| {
            Vec::from_iter((0..count).map(|at| (second, action(machine(at)))))
        };
        let plain = |count| [first(count, 0, UsePlainFlags), first(count, 0, Start)].concat();
        match self {
            Opening::Serving => [first(3, 0, Start), first(3, 9, CopyDisk)].concat(),
            Opening::Empty => first(2, 0, Start),
            Opening::Manual(FirstCluster::Adopted) => first(3, 0, Start),
            Opening::Manual(FirstCluster::Single) => first(1, 0, Start),
            Opening::Manual(FirstCluster::Plain) => plain(3),
            Opening::Manual(FirstCluster::PlainSingle) => plain(1),
            Opening::Manual(FirstCluster::Mixed) => {
                // The second toggle leaves `--self-repair`.
                let repairing = vec![(3, ToggleAutopilot(machine(1)))];
                let leading = first(1, 8, MoveLeader);
                [plain(3), first(2, 3, ToggleAutopilot), repairing, leading].concat()
            }
        }
    }

    /// All steps that can come next, by kind.
    pub(super) fn steps(self, layout: &Layout) -> Vec<Vec<OperatorStep>> {
        match self {
            Opening::Serving | Opening::Empty => layout.machine_steps(),
            Opening::Manual(_) => layout.manual_steps(),
        }
    }
}
