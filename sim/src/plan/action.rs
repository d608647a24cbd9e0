//! Actions on a cluster, and their targets.

use super::{Knobs, Span, parse_duration};
use std::fmt;
use std::time::Duration;

/// An action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Kill the process and empty its disk: the member cannot continue under the same identity.
    Forget(Target),
    /// Drop all messages between these members, in both directions.
    Cut(Target, Target),
    /// Drop the messages from the first to the second members. The other direction works.
    Mute(Target, Target),
    /// Hold back the messages between these members until [`Action::Release`].
    Hold(Target, Target),
    /// Deliver all messages that were held back.
    Release,
    /// End every cut, hold and drag, and make all members reachable for clients.
    Heal,
    /// Make these members unreachable for clients.
    Hide(Target),
    /// Kill the process. The page cache survives.
    Kill(Target),
    /// Cut the power. Data that was not synced may be lost or damaged.
    PowerOff(Target),
    /// Start the process, if it does not run.
    Start(Target),
    /// Suspend the process, including its timers, for this time.
    Pause(Target, Duration),
    /// Delay each later sync of the disk by this time.
    Slow(Target, Duration),
    /// Let all later syncs of the disk fail.
    Break(Target),
    /// Fill the disk.
    Fill(Target),
    /// Free space on the disk.
    Free(Target),
    /// Ask the leader to transfer its leadership to this member.
    Transfer(Target),
    /// Drop all messages from the next elected leader, this long after its election.
    Doom(Duration),
    /// Kill the next elected leader, this long after its election.
    Strike(Duration),
    /// Change a knob during the run.
    Turn(String, String),
    /// Compact at the newest revision.
    Compact,
    /// Defragment these members.
    Defragment(Target),
    /// Disconnect these members from all others and from clients until the end, including the
    /// quiescent phase.
    Abandon(Target),
    /// Delay messages from and to these members by this factor.
    Drag(Target, u64),
    /// Let the clocks of these members run at this many thousandths of the normal speed.
    Drift(Target, u64),
    /// Set the date of these machines back. The monotonic clock does not change.
    SetBack(Target, Duration),
    /// Set the date of these machines ahead.
    SetAhead(Target, Duration),
    /// Let the next write fail after its first half.
    Short(Target),
    /// Cut the power during the n-th disk operation from now.
    Trip(Target, u64),
    /// Flip a bit of old data on the disk before the next start, if the other members can restore
    /// it.
    Rot(Target),
    /// Flip a bit at once, even if the other members cannot restore the data.
    Spoil(Target),
    /// Enable authentication, and give clients these permissions.
    Permit(Rights),
    /// Copy the disks of these members.
    Keep(Target),
    /// Kill the process and restore the copy of its disk: the member cannot continue under the same
    /// identity.
    Revert(Target),
    /// Let syncs of the disk report success without writing anything.
    Lie(Target),
    /// End the cuts between these members, and no others.
    Mend(Target, Target),
    /// Ask the leader to add this member, and start it.
    Add(Target),
    /// Ask the leader to add this member as a learner, and start it.
    Teach(Target),
    /// Ask the leader to promote this learner.
    Promote(Target),
    /// Ask the leader to remove this member.
    Remove(Target),
    /// Begin a rollout of this declared size. One that is under way is given up.
    Resize(u64),
    /// Ask the best survivor for a recovery, if a status page names one.
    Recover,
    /// Cut the power, and give the machine another address. Its name has the old one until [`Action::Heal`].
    Move(Target),
    /// Point the names of these members to an address that nobody has.
    Unname(Target),
    /// Point the names of the first members to the address of the second.
    Misname(Target, Target),
}

/// Permissions of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// Read and write all keys.
    All,
    /// Only read.
    Reading,
}

/// The target of an action, resolved when the action is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader of the highest term, if there is one.
    Leader,
    /// The first running member that is not the leader.
    Follower,
    /// All members except the leader.
    Others,
    /// All members.
    All,
    /// The member with this number, counted from one.
    Member(usize),
}

impl Action {
    /// The first target, if the action has one.
    #[must_use]
    pub fn first_target(&self) -> Option<Target> {
        match self {
            Action::Release
            | Action::Heal
            | Action::Compact
            | Action::Doom(_)
            | Action::Strike(_)
            | Action::Permit(_)
            | Action::Resize(_)
            | Action::Recover
            | Action::Turn(..) => None,
            Action::Forget(these)
            | Action::Defragment(these)
            | Action::Cut(these, _)
            | Action::Mute(these, _)
            | Action::Hold(these, _)
            | Action::Mend(these, _)
            | Action::Hide(these)
            | Action::Kill(these)
            | Action::PowerOff(these)
            | Action::Start(these)
            | Action::Pause(these, _)
            | Action::SetBack(these, _)
            | Action::SetAhead(these, _)
            | Action::Short(these)
            | Action::Slow(these, _)
            | Action::Break(these)
            | Action::Fill(these)
            | Action::Free(these)
            | Action::Transfer(these)
            | Action::Abandon(these)
            | Action::Drag(these, _)
            | Action::Drift(these, _)
            | Action::Trip(these, _)
            | Action::Rot(these)
            | Action::Spoil(these)
            | Action::Keep(these)
            | Action::Revert(these)
            | Action::Lie(these)
            | Action::Add(these)
            | Action::Teach(these)
            | Action::Promote(these)
            | Action::Move(these)
            | Action::Unname(these)
            | Action::Misname(these, _)
            | Action::Remove(these) => Some(*these),
        }
    }

    pub(super) fn parse(words: &[&str]) -> Result<Action, String> {
        Ok(match words {
            ["cut", these, "from", those] => Action::Cut(target(these)?, target(those)?),
            ["mute", these, "to", those] => Action::Mute(target(these)?, target(those)?),
            ["hold", these, "from", those] => Action::Hold(target(these)?, target(those)?),
            ["release"] => Action::Release,
            ["heal"] => Action::Heal,
            ["hide", these] => Action::Hide(target(these)?),
            ["kill", these] => Action::Kill(target(these)?),
            ["power-off", these] => Action::PowerOff(target(these)?),
            ["forget", these] => Action::Forget(target(these)?),
            ["start", these] => Action::Start(target(these)?),
            ["pause", these, long] => Action::Pause(target(these)?, parse_duration(long)?),
            ["slow", these, long] => Action::Slow(target(these)?, parse_duration(long)?),
            ["break", these] => Action::Break(target(these)?),
            ["fill", these] => Action::Fill(target(these)?),
            ["free", these] => Action::Free(target(these)?),
            ["transfer", this] => Action::Transfer(target(this)?),
            ["doom", soon] => Action::Doom(parse_duration(soon)?),
            ["strike", soon] => Action::Strike(parse_duration(soon)?),
            ["turn", knob, value] => turn(knob, value)?,
            ["compact"] => Action::Compact,
            ["defragment", these] => Action::Defragment(target(these)?),
            ["permit", "all"] => Action::Permit(Rights::All),
            ["permit", "reading"] => Action::Permit(Rights::Reading),
            ["abandon", these] => Action::Abandon(target(these)?),
            ["drag", these, times] => Action::Drag(target(these)?, number(times)?),
            ["drift", these, rate] => Action::Drift(target(these)?, parse_clock_rate(rate)?),
            ["set-back", these, long] => Action::SetBack(target(these)?, parse_duration(long)?),
            ["set-ahead", these, long] => Action::SetAhead(target(these)?, parse_duration(long)?),
            ["short", these] => Action::Short(target(these)?),
            ["trip", these, nth] => Action::Trip(target(these)?, number(nth)?),
            ["rot", these] => Action::Rot(target(these)?),
            ["spoil", these] => Action::Spoil(target(these)?),
            ["keep", these] => Action::Keep(target(these)?),
            ["revert", these] => Action::Revert(target(these)?),
            ["lie", these] => Action::Lie(target(these)?),
            ["mend", these, "and", those] => Action::Mend(target(these)?, target(those)?),
            ["add", this] => Action::Add(target(this)?),
            ["teach", this] => Action::Teach(target(this)?),
            ["promote", this] => Action::Promote(target(this)?),
            ["remove", this] => Action::Remove(target(this)?),
            ["resize", size] => Action::Resize(number(size)?),
            ["recover"] => Action::Recover,
            ["move", these] => Action::Move(target(these)?),
            ["unname", these] => Action::Unname(target(these)?),
            ["misname", these, "as", that] => Action::Misname(target(these)?, target(that)?),
            _ => return Err(format!("{:?} is not an action", words.join(" "))),
        })
    }
}

/// The knobs that are read throughout a run, and so can be changed during it.
const CHANGEABLE_KNOBS: [&str; 11] = [
    "delay",
    "drop",
    "duplicate",
    "straggle",
    "queue",
    "sync",
    "write-back",
    "think",
    "store-faults",
    "store-losses",
    "store-refuses",
];

fn turn(knob: &str, value: &str) -> Result<Action, String> {
    if !CHANGEABLE_KNOBS.contains(&knob) {
        return Err(format!("{knob:?} cannot be changed, only {}", CHANGEABLE_KNOBS.join(", ")));
    }
    Knobs::default().set(knob, value)?;
    Ok(Action::Turn(knob.to_owned(), value.to_owned()))
}

/// Parses a positive number.
fn number(word: &str) -> Result<u64, String> {
    let number = word.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("{word:?} is not a positive number"))
}

/// Parses the speed of a clock, in thousandths. Real clocks are never further off than these
/// limits.
fn parse_clock_rate(word: &str) -> Result<u64, String> {
    let rate = number(word)?;
    let near = (500..=1500).contains(&rate);
    near.then_some(rate).ok_or_else(|| format!("a clock's rate is 500 to 1500, not {rate}"))
}

fn target(word: &str) -> Result<Target, String> {
    let member = || word.strip_prefix('n')?.parse().ok().filter(|number| *number > 0);
    match word {
        "leader" => Ok(Target::Leader),
        "follower" => Ok(Target::Follower),
        "others" => Ok(Target::Others),
        "all" => Ok(Target::All),
        _ => member().map(Target::Member).ok_or_else(|| {
            format!(
                "{word:?} is not a member: use leader, follower, others, all or a name such as n1"
            )
        }),
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Cut(these, those) => write!(f, "cut {these} from {those}"),
            Action::Mute(these, those) => write!(f, "mute {these} to {those}"),
            Action::Hold(these, those) => write!(f, "hold {these} from {those}"),
            Action::Release => write!(f, "release"),
            Action::Heal => write!(f, "heal"),
            Action::Hide(these) => write!(f, "hide {these}"),
            Action::Kill(these) => write!(f, "kill {these}"),
            Action::PowerOff(these) => write!(f, "power-off {these}"),
            Action::Forget(these) => write!(f, "forget {these}"),
            Action::Start(these) => write!(f, "start {these}"),
            Action::Pause(these, long) => write!(f, "pause {these} {}", Span(*long)),
            Action::Slow(these, long) => write!(f, "slow {these} {}", Span(*long)),
            Action::Break(these) => write!(f, "break {these}"),
            Action::Fill(these) => write!(f, "fill {these}"),
            Action::Free(these) => write!(f, "free {these}"),
            Action::Transfer(this) => write!(f, "transfer {this}"),
            Action::Doom(soon) => write!(f, "doom {}", Span(*soon)),
            Action::Strike(soon) => write!(f, "strike {}", Span(*soon)),
            Action::Turn(knob, value) => write!(f, "turn {knob} {value}"),
            Action::Compact => write!(f, "compact"),
            Action::Defragment(these) => write!(f, "defragment {these}"),
            Action::Permit(Rights::All) => write!(f, "permit all"),
            Action::Permit(Rights::Reading) => write!(f, "permit reading"),
            Action::Abandon(these) => write!(f, "abandon {these}"),
            Action::Drag(these, times) => write!(f, "drag {these} {times}"),
            Action::Drift(these, rate) => write!(f, "drift {these} {rate}"),
            Action::SetBack(these, long) => write!(f, "set-back {these} {}", Span(*long)),
            Action::SetAhead(these, long) => write!(f, "set-ahead {these} {}", Span(*long)),
            Action::Short(these) => write!(f, "short {these}"),
            Action::Trip(these, nth) => write!(f, "trip {these} {nth}"),
            Action::Rot(these) => write!(f, "rot {these}"),
            Action::Spoil(these) => write!(f, "spoil {these}"),
            Action::Keep(these) => write!(f, "keep {these}"),
            Action::Revert(these) => write!(f, "revert {these}"),
            Action::Lie(these) => write!(f, "lie {these}"),
            Action::Mend(these, those) => write!(f, "mend {these} and {those}"),
            Action::Add(this) => write!(f, "add {this}"),
            Action::Teach(this) => write!(f, "teach {this}"),
            Action::Promote(this) => write!(f, "promote {this}"),
            Action::Remove(this) => write!(f, "remove {this}"),
            Action::Resize(size) => write!(f, "resize {size}"),
            Action::Recover => write!(f, "recover"),
            Action::Move(these) => write!(f, "move {these}"),
            Action::Unname(these) => write!(f, "unname {these}"),
            Action::Misname(these, that) => write!(f, "misname {these} as {that}"),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Leader => write!(f, "leader"),
            Target::Follower => write!(f, "follower"),
            Target::Others => write!(f, "others"),
            Target::All => write!(f, "all"),
            Target::Member(number) => write!(f, "n{number}"),
        }
    }
}
