//! The actions of version 0.2.0.

use crate::language::{self, Rights, Target};
use std::fmt;
use std::time::Duration;

macro_rules! frozen_actions {
    ($($name:ident $(($($argument:ident: $type:ty),+))? => $successor:ident,)+) => {
        /// An action of a [`Plan`](super::Plan). Its successor is [`language::Action`].
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Action {
            $(
                #[doc = concat!("[`language::Action::", stringify!($successor), "`].")]
                $name $(($($type),+))?,
            )+
        }

        impl From<Action> for language::Action {
            fn from(action: Action) -> Self {
                match action {
                    $(Action::$name $(($($argument),+))? => Self::$successor $(($($argument),+))?,)+
                }
            }
        }

        impl Action {
            pub(super) fn of(action: language::Action) -> Option<Action> {
                match action {
                    $(language::Action::$successor $(($($argument),+))? => {
                        Some(Action::$name $(($($argument),+))?)
                    })+
                    _ => None,
                }
            }
        }
    };
}

frozen_actions! {
    Forget(these: Target) => WipeDisk,
    Cut(these: Target, those: Target) => Cut,
    Mute(these: Target, those: Target) => CutOneWay,
    Hold(these: Target, those: Target) => Hold,
    Release => Release,
    Heal => Heal,
    Hide(these: Target) => BlockClients,
    Kill(these: Target) => Kill,
    PowerOff(these: Target) => PowerOff,
    Start(these: Target) => Start,
    Pause(these: Target, time: Duration) => Pause,
    Slow(these: Target, time: Duration) => SlowDisk,
    Break(these: Target) => FailDisk,
    Fill(these: Target) => FillDisk,
    Free(these: Target) => FreeDisk,
    Transfer(to: Target) => MoveLeader,
    Doom(after: Duration) => IsolateNextLeader,
    Strike(after: Duration) => KillNextLeader,
    Turn(knob: String, value: String) => Set,
    Compact => Compact,
    Defragment(these: Target) => Defragment,
    Abandon(these: Target) => IsolateForever,
    Drag(these: Target, factor: u64) => SlowLinks,
    Drift(these: Target, per_mille: u64) => ClockSpeed,
    SetBack(these: Target, time: Duration) => SetDateBack,
    SetAhead(these: Target, time: Duration) => SetDateAhead,
    Short(these: Target) => TearWrite,
    Trip(these: Target, operation: u64) => PowerOffAt,
    Rot(these: Target) => Corrupt,
    Spoil(these: Target) => CorruptNow,
    Permit(rights: Rights) => Permit,
    Keep(these: Target) => CopyDisk,
    Revert(these: Target) => RevertDisk,
    Lie(these: Target) => IgnoreSyncs,
    Mend(these: Target, those: Target) => Reconnect,
    Add(this: Target) => Add,
    Teach(this: Target) => AddLearner,
    Promote(this: Target) => Promote,
    Remove(this: Target) => Remove,
    Resize(members: u64) => Resize,
    Recover => Recover,
    Move(these: Target) => ChangeAddress,
    Unname(these: Target) => BreakDns,
    Misname(these: Target, that: Target) => RedirectDns,
}

impl Action {
    /// The first target, if the action has one.
    #[must_use]
    pub fn first_target(&self) -> Option<Target> {
        language::Action::from(self.clone()).targets().next()
    }
}

impl fmt::Display for Action {
    /// Prints the oldest spelling.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = language::Action::from(self.clone());
        f.write_str(&action.spelled(action.spellings().last().expect("each has a spelling")))
    }
}
