//! Why roles have changed, as far as the members' own clues show it.

use super::model::{EventKind, MILLISECOND, Micros, RoleChange, SECOND, ShownEvent, ShownRole};
use crate::run::Clue;
use std::ops::RangeInclusive;

/// A member's clue and its own change of role are at most this far apart.
const TOGETHER: Micros = 100 * MILLISECOND;
/// A leader's decision to hand over explains what happens for so long. Its heir may have to catch up first.
const HANDOVER_MAX: Micros = 5 * SECOND;

/// A clue, with its time and its member.
pub(super) type TimedClue = (Micros, usize, Clue);

/// Sorts the changes, and gives a reason to those that have none. Why a process starts, ends or stands still is known
/// only to the caller.
pub(super) fn explain(roles: &mut [RoleChange], mut clues: Vec<TimedClue>, names: &[String]) {
    roles.sort_by_key(|change| change.at);
    clues.sort_unstable();
    let members = names.iter().map(|_| Standing::default()).collect();
    let mut story = RoleStory { clues, names, members, leader: None, vacancy: None };
    for change in roles {
        change.reason = change.reason.take().or_else(|| story.reason(change));
        story.advance(change);
    }
}

/// What has happened up to a change.
struct RoleStory<'a> {
    clues: Vec<TimedClue>,
    names: &'a [String],
    members: Vec<Standing>,
    /// The member that was elected last.
    leader: Option<usize>,
    /// How that member has ceased to lead, if it has.
    vacancy: Option<&'static str>,
}

#[derive(Default)]
struct Standing {
    /// Its last role and term, apart from suspensions.
    last: Option<(ShownRole, u64)>,
    /// When it was elected last.
    elected: Micros,
    /// The last term in which it knew a leader.
    led_term: u64,
    /// Why it has lost its leader, while it has no other.
    loss: Option<String>,
}

impl RoleStory<'_> {
    fn advance(&mut self, change: &RoleChange) {
        let member = &mut self.members[change.member];
        let is_new = member.last != Some((change.role, change.term));
        match (member.last, change.role) {
            (_, ShownRole::Suspended) => return,
            (Some((ShownRole::Follows(_), term)), ShownRole::WithoutLeader) => {
                // A later term is the effect of an election, and not its cause.
                member.loss = change.reason.clone().filter(|_| change.term == term);
            }
            (_, ShownRole::WithoutLeader) => {}
            (_, ShownRole::Down) => member.loss = None,
            (_, ShownRole::Follows(_) | ShownRole::Leads) => {
                (member.loss, member.led_term) = (None, change.term);
            }
        }
        if is_new && change.role == ShownRole::Leads {
            (member.elected, self.leader, self.vacancy) = (change.at, Some(change.member), None);
        } else if is_new && self.leader == Some(change.member) {
            let is_down = change.role == ShownRole::Down;
            self.vacancy.get_or_insert(if is_down { "had gone down" } else { "had stepped down" });
        }
        member.last = Some((change.role, change.term));
    }

    fn reason(&self, change: &RoleChange) -> Option<String> {
        let (role, term) = self.members[change.member].last?;
        match (role, change.role) {
            _ if (role, term) == (change.role, change.term) => None,
            (_, ShownRole::Down | ShownRole::Suspended) | (ShownRole::Down, _) => None,
            (_, ShownRole::Leads) => self.election(change),
            (ShownRole::Leads, _) => Some(self.abdication(change, term)),
            (ShownRole::Follows(leader), ShownRole::WithoutLeader) => {
                self.loss(change, leader, term)
            }
            (_, ShownRole::WithoutLeader) => Some(self.campaign(change)),
            (_, ShownRole::Follows(_)) => Some(self.allegiance(change)),
        }
    }

    /// Why there was an election to win.
    fn election(&self, change: &RoleChange) -> Option<String> {
        let handover = self.leader.and_then(|leader| self.handover(leader, change.at));
        let vacancy = || self.vacancy.map(|how| format!("{} {how}", self.name(self.leader)));
        let any_loss = || self.members.iter().find_map(|member| member.loss.clone());
        self.members[change.member].loss.clone().or(handover).or_else(any_loss).or_else(vacancy)
    }

    fn abdication(&self, change: &RoleChange, led_term: u64) -> String {
        self.handover(change.member, change.at).unwrap_or_else(|| {
            String::from(match self.has(change, Clue::NoQuorum) {
                true => "it heard from no majority",
                false if change.term > led_term => "it learned of a later term",
                // keel does not say why.
                false => "it stepped down, as a leader does that hears from no majority",
            })
        })
    }

    fn loss(&self, change: &RoleChange, leader: Option<usize>, term: u64) -> Option<String> {
        let name = self.name(leader);
        if self.has(change, Clue::LeaderGone) {
            // Its process has ended, or something in between makes it look so.
            return Some(format!("{name} closed its connections and refused new ones"));
        }
        let silence = || format!("{name} was not heard for an election timeout");
        leader
            .and_then(|leader| self.handover(leader, change.at))
            .or_else(|| self.has(change, Clue::PreVote).then(silence))
            .or_else(|| (change.term > term).then(|| self.campaign(change)))
    }

    fn campaign(&self, change: &RoleChange) -> String {
        let candidate = if self.has(change, Clue::Campaign) { "it" } else { "another member" };
        format!("{candidate} began an election")
    }

    fn allegiance(&self, change: &RoleChange) -> String {
        match self.members[change.member].led_term == change.term {
            true => String::from("no other leader was elected"),
            false => format!("it learned who leads in term {}", change.term),
        }
    }

    /// Whether a leader has decided to hand over shortly before this time, and why.
    fn handover(&self, leader: usize, at: Micros) -> Option<String> {
        let since = self.members[leader].elected.max(at.saturating_sub(HANDOVER_MAX));
        let why = match self.clues_of(leader, since..=at + TOGETHER).min()? {
            Clue::SlowDisk => " because its disk was slow or full",
            Clue::SlowReplication => " because its network or its CPU was slow",
            Clue::Priority => " to a member with a higher priority",
            Clue::Stopping => " before it stopped",
            Clue::Asked => " on request",
            Clue::Handover => "",
            Clue::NoQuorum | Clue::LeaderGone | Clue::PreVote | Clue::Campaign => return None,
        };
        Some(format!("{} handed over{why}", self.names[leader]))
    }

    fn has(&self, change: &RoleChange, clue: Clue) -> bool {
        let time = change.at.saturating_sub(TOGETHER)..=change.at + TOGETHER;
        self.clues_of(change.member, time).any(|it| it == clue)
    }

    fn clues_of(&self, member: usize, time: RangeInclusive<Micros>) -> impl Iterator<Item = Clue> {
        let first = self.clues.partition_point(|(at, ..)| at < time.start());
        let within = self.clues[first..].iter().take_while(move |(at, ..)| at <= time.end());
        within.filter(move |(_, of, _)| *of == member).map(|(.., clue)| *clue)
    }

    fn name(&self, leader: Option<usize>) -> &str {
        leader.map_or("the leader", |leader| &self.names[leader])
    }
}

/// The changes as events. The steps of an election that is under way are left to the members' lanes.
pub(super) fn events(roles: &[RoleChange], names: &[String]) -> Vec<ShownEvent> {
    let mut last = vec![ShownRole::Down; names.len()];
    let event = |RoleChange { at, member, role, term, reason }: &RoleChange| {
        let what = match (std::mem::replace(&mut last[*member], *role), *role) {
            (ShownRole::Down, ShownRole::Down) => return None,
            (ShownRole::WithoutLeader, ShownRole::WithoutLeader) => return None,
            (_, ShownRole::Down) => String::from("is down"),
            (_, ShownRole::Suspended) => String::from("stands still"),
            (ShownRole::Suspended, _) if reason.is_none() => String::from("runs again"),
            (ShownRole::Down, ShownRole::WithoutLeader) => String::from("starts"),
            (ShownRole::Leads, ShownRole::WithoutLeader) => String::from("ceases to lead"),
            (_, ShownRole::WithoutLeader) => String::from("has no leader"),
            (_, ShownRole::Leads) => format!("leads in term {term}"),
            (_, ShownRole::Follows(Some(leader))) => format!("follows {}", names[leader]),
            (_, ShownRole::Follows(None)) => String::from("follows a leader"),
        };
        let why = reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let text = format!("{} {what}{why}", names[*member]);
        Some(ShownEvent { at: *at, kind: EventKind::Role, text })
    };
    roles.iter().filter_map(event).collect()
}
