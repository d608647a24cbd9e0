//! What the logs of keel and etcd tell about a run. A line's other fields may quote requests, so only its message and
//! a few named fields reach the page.

use super::model::{
    EventKind, MILLISECOND, Micros, RoleChange, SECOND, ShownEvent, ShownFault, ShownRole, micros,
};
use super::reasons::TimedClue;
use super::words::with_names;
use crate::run::{Clue, LogLine, ProcessState, Timeline};
use std::collections::BTreeMap;

/// The messages that are events at any level.
const NOTABLE: [&str; 6] = [
    "applied snapshot",
    "defragmenting",
    "finished defragmenting directory",
    "finished scheduled compaction",
    "alarm raised",
    "alarm disarmed",
];
const SHOWN_FIELDS: [&str; 2] = ["alarm", "took"];
/// A message that comes again within this time is counted with its first.
const REPETITION: Micros = 10 * SECOND;
/// One step of raft may log a new term, and then its leader.
const ONE_STEP: Micros = 50 * MILLISECOND;

/// The logs of all members, by time.
pub(super) struct MemberLogs {
    lines: Vec<(Micros, usize, LogLine)>,
    /// The member of each id. A member that was replaced has several.
    ids: BTreeMap<String, usize>,
}

impl MemberLogs {
    /// A neighbouring deployment also logs, and is left out.
    pub(super) fn of(timeline: &Timeline, members: usize) -> MemberLogs {
        let parse = |(at, member, text): &(_, usize, String)| {
            let line = LogLine::parse(text).filter(|line| line.field("level") != "debug")?;
            (*member < members).then(|| (micros(*at), *member, line))
        };
        let mut lines = Vec::from_iter(timeline.log_lines.iter().filter_map(parse));
        lines.sort_by_key(|(at, ..)| *at);
        let id = |(_, member, line): &(_, usize, LogLine)| {
            Some((RaftLine::parse(line.message())?.id.to_owned(), *member))
        };
        MemberLogs { ids: lines.iter().filter_map(id).collect(), lines }
    }

    pub(super) fn clues(&self) -> impl Iterator<Item = TimedClue> {
        let lines = self.lines.iter();
        lines.filter_map(|(at, member, line)| Some((*at, *member, Clue::of_log(line.message())?)))
    }

    /// The roles of a member of which only the process and the log can be seen.
    pub(super) fn roles(&self, member: usize, timeline: &Timeline) -> Vec<RoleChange> {
        let processes = timeline.processes.iter().filter(|(_, of, _)| *of == member);
        let mut processes = processes.map(|(at, _, state)| (micros(*at), *state)).peekable();
        let mut lane = LoggedRoles::new(member);
        for (at, _, line) in self.lines.iter().filter(|(_, of, _)| *of == member) {
            let Some(line) = RaftLine::parse(line.message()) else { continue };
            while let Some((since, state)) = processes.next_if(|(since, _)| since <= at) {
                lane.on_process(since, state);
            }
            lane.on_line(*at, &line, &self.ids);
        }
        processes.for_each(|(since, state)| lane.on_process(since, state));
        lane.changes
    }

    /// Warnings and notable lines. Those of a cluster's start before `0s` are left out.
    pub(super) fn events(&self, names: &[String]) -> Vec<ShownEvent> {
        let named = self.ids.iter().map(|(id, member)| (id.clone(), &*names[*member])).collect();
        let (mut events, mut firsts) = (Vec::<(ShownEvent, u64)>::new(), BTreeMap::new());
        for (at, member, line) in self.lines.iter().filter(|(at, ..)| *at > 0) {
            let kind = match line.field("level") {
                _ if line.injected_fault().is_some() => continue,
                _ if NOTABLE.contains(&line.message()) => EventKind::Note,
                "info" => continue,
                _ => EventKind::Warning,
            };
            let first: &mut usize = firsts.entry((member, line.message())).or_insert(usize::MAX);
            match events.get_mut(*first) {
                Some((event, count))
                    if kind == EventKind::Warning && at - event.at < REPETITION =>
                {
                    *count += 1;
                }
                _ => {
                    *first = events.len();
                    let text = format!("{}: {}", names[*member], with_names(&text(line), &named));
                    events.push((ShownEvent { at: *at, kind, text }, 1));
                }
            }
        }
        let counted = |(event, count): (ShownEvent, u64)| match count {
            1 => event,
            _ => ShownEvent { text: format!("{}, {count} times", event.text), ..event },
        };
        events.into_iter().map(counted).collect()
    }

    /// The faults that a user has given to members on turmoil.
    pub(super) fn injected_faults(&self, names: &[String]) -> impl Iterator<Item = ShownFault> {
        self.lines.iter().filter_map(|(at, member, line)| {
            let text = format!(
                "{} {} {}",
                line.injected_fault()?,
                names[*member],
                line.field("sync-time")
            );
            Some(ShownFault { time: *at..*at, text: text.trim_end().to_owned() })
        })
    }
}

fn text(line: &LogLine) -> String {
    let fields = SHOWN_FIELDS.iter().map(|name| line.field(name)).filter(|it| !it.is_empty());
    fields.fold(line.message().to_owned(), |text, field| format!("{text} ({field})"))
}

/// A line by which raft tells a member's term, and perhaps its leader.
struct RaftLine<'a> {
    id: &'a str,
    term: u64,
    news: RaftNews<'a>,
}

enum RaftNews<'a> {
    /// The member is a follower or a candidate.
    DoesNotLead,
    Leader(&'a str),
    LostLeader,
}

impl RaftLine<'_> {
    fn parse(message: &str) -> Option<RaftLine<'_>> {
        let (words, term) = message.rsplit_once(" at term ")?;
        let (id, news) = match words.split(' ').collect::<Vec<_>>()[..] {
            [id, "became", "leader"] => (id, RaftNews::Leader(id)),
            [id, "became", _] => (id, RaftNews::DoesNotLead),
            ["raft.node:", id, "lost", "leader", _] => (id, RaftNews::LostLeader),
            ["raft.node:", id, "elected" | "changed", .., leader] => (id, RaftNews::Leader(leader)),
            _ => return None,
        };
        Some(RaftLine { id, term: term.parse().ok()?, news })
    }
}

/// Follows one member's process and log.
struct LoggedRoles {
    member: usize,
    process: ProcessState,
    /// The role that it has while it runs.
    role: ShownRole,
    term: u64,
    /// Whether the last change is from a line that did not name the leader.
    is_provisional: bool,
    changes: Vec<RoleChange>,
}

impl LoggedRoles {
    fn new(member: usize) -> LoggedRoles {
        let (process, role) = (ProcessState::Down, ShownRole::WithoutLeader);
        LoggedRoles { member, process, role, term: 0, is_provisional: false, changes: Vec::new() }
    }

    fn on_process(&mut self, at: Micros, state: ProcessState) {
        if [self.process, state].contains(&ProcessState::Down) {
            self.role = ShownRole::WithoutLeader;
        }
        (self.process, self.is_provisional) = (state, false);
        self.show(at);
    }

    fn on_line(&mut self, at: Micros, line: &RaftLine, ids: &BTreeMap<String, usize>) {
        self.role = match line.news {
            RaftNews::Leader(leader) if leader == line.id => ShownRole::Leads,
            RaftNews::Leader(leader) => ShownRole::Follows(ids.get(leader).copied()),
            RaftNews::DoesNotLead if self.role != ShownRole::Leads => self.role,
            RaftNews::DoesNotLead | RaftNews::LostLeader => ShownRole::WithoutLeader,
        };
        self.term = line.term;
        if self.is_provisional {
            self.changes.pop_if(|last| at - last.at < ONE_STEP);
        }
        let is_follower = matches!(self.role, ShownRole::Follows(_));
        self.is_provisional =
            self.show(at) && is_follower && matches!(line.news, RaftNews::DoesNotLead);
    }

    /// Returns whether anything has changed.
    fn show(&mut self, at: Micros) -> bool {
        let role = match self.process {
            ProcessState::Down => ShownRole::Down,
            ProcessState::Suspended => ShownRole::Suspended,
            ProcessState::Runs => self.role,
        };
        // Of all that happens before `0s`, only the result is shown.
        self.changes.pop_if(|_| at == 0);
        let is_new = self.changes.last().is_none_or(|it| (it.role, it.term) != (role, self.term));
        if is_new {
            let (member, term) = (self.member, self.term);
            self.changes.push(RoleChange { at, member, role, term, reason: None });
        }
        is_new
    }
}
