//! What a page shows, wherever its runs come from. Members are numbers, counted from zero.

use super::summary::CallSummary;
use keel_core::Instant;
use std::ops::Range;

/// Microseconds since a scenario's `0s`, or since 1970 in a recording.
pub(super) type Micros = u64;

pub(super) const MILLISECOND: Micros = 1000;
pub(super) const SECOND: Micros = 1000 * MILLISECOND;

pub(super) fn micros(at: Instant) -> Micros {
    at.0 / 1000
}

#[derive(Debug, Default)]
pub(super) struct PageModel {
    pub(super) title: String,
    /// Where the runs come from, such as "on real processes".
    pub(super) platform: &'static str,
    /// The verdict on all runs, in a sentence.
    pub(super) headline: String,
    /// What the reader must know in order to trust the page.
    pub(super) remarks: Vec<String>,
    /// The text of the scenario, if there is one.
    pub(super) scenario: Option<String>,
    pub(super) has_dates: bool,
    pub(super) runs: Vec<RunModel>,
}

/// One cluster over time.
#[derive(Debug, Default)]
pub(super) struct RunModel {
    /// What its members run.
    pub(super) server: String,
    /// `None` if nothing was checked.
    pub(super) has_passed: Option<bool>,
    pub(super) finding: Option<Finding>,
    /// Labels and values.
    pub(super) figures: Vec<(&'static str, String)>,
    pub(super) time: Range<Micros>,
    /// The figures leave out the calls before this time.
    pub(super) measured_from: Micros,
    /// When the faults have ended and the recovery has begun.
    pub(super) quiet: Option<Micros>,
    pub(super) longest_gap: Option<Range<Micros>>,
    pub(super) members: Vec<String>,
    pub(super) faults: Vec<ShownFault>,
    /// By time.
    pub(super) roles: Vec<RoleChange>,
    /// Commit indexes by time, each with its member.
    pub(super) commits: Vec<(Micros, usize, u64)>,
    /// Counts every call, also one that `calls` lacks.
    pub(super) summary: CallSummary,
    pub(super) calls: Vec<ShownCall>,
    pub(super) messages: Vec<ShownMessage>,
    /// Before this time, `calls` lacks some.
    pub(super) calls_from: Micros,
    /// Before this time, `messages` lacks some.
    pub(super) messages_from: Micros,
    /// Without the faults and the changes of roles.
    pub(super) events: Vec<ShownEvent>,
}

/// A violation, for a reader who does not know the checks.
#[derive(Debug)]
pub(super) struct Finding {
    /// A clause, such as "a read returned stale data".
    pub(super) summary: &'static str,
    /// More sentences, which may speak of calls by their [numbers](CallMark::Numbered).
    pub(super) story: String,
    /// The check's own words.
    pub(super) detail: String,
    pub(super) time: Range<Micros>,
}

/// An action of a scenario, or a stall that a recording shows.
#[derive(Clone, Debug)]
pub(super) struct ShownFault {
    pub(super) time: Range<Micros>,
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShownRole {
    Down,
    Suspended,
    WithoutLeader,
    /// The leader is `None` if it is no member of the page.
    Follows(Option<usize>),
    Leads,
}

/// A member's role and term from a time on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RoleChange {
    pub(super) at: Micros,
    pub(super) member: usize,
    pub(super) role: ShownRole,
    pub(super) term: u64,
    /// A clause, if the reason is known.
    pub(super) reason: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct ShownCall {
    pub(super) time: Range<Micros>,
    pub(super) member: Option<usize>,
    pub(super) request: String,
    pub(super) response: String,
    pub(super) has_failed: bool,
    pub(super) mark: Option<CallMark>,
}

/// The part of a call in a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallMark {
    /// The explanation speaks of it by this number.
    Numbered(usize),
    /// It is one of many.
    Involved,
}

#[derive(Debug)]
pub(super) struct ShownMessage {
    pub(super) sent: Micros,
    pub(super) from: usize,
    pub(super) to: usize,
    /// Its place in [`KINDS`](super::words::KINDS).
    pub(super) kind: usize,
    pub(super) text: String,
    pub(super) fate: MessageFate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageFate {
    Arrives(Micros),
    Lost,
    Held,
    /// Its receiver was not recorded at that time.
    Unknown,
}

#[derive(Debug)]
pub(super) struct ShownEvent {
    pub(super) at: Micros,
    pub(super) kind: EventKind,
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EventKind {
    Violation,
    Fault,
    /// A member has begun or ceased to lead, to run, or to know a leader.
    Role,
    Note,
    /// A warning in a member's log.
    Warning,
}
