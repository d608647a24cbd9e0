//! New hosts, recoveries and old volumes can make a second cluster, or a second history of the same one. Raft cannot
//! see that, so members look for it in their surveys. The side that yields keeps its files.

use super::{Descent, MemberStage, Running, Survey};
use crate::basics::NodeId;
use crate::membership::startup::has_served;
use alloc::string::String;

/// The peer because of which a running member stops serving. Its next start says what it waits for.
#[must_use]
pub fn must_yield(survey: &Survey) -> Option<&String> {
    let own = survey.own().running()?;
    let leads_alone = own.leader == own.id && !own.has_peers();
    let newer = knows_later_voter(survey, own).filter(|_| leads_alone && own.applied >= own.commit);
    let fork = forked_peer(survey, own).filter(|(_, it)| leads_alone && it.is_led());
    let serves = |(_, it): &(_, &Running)| it.is_led() && outranks(survey, it, own);
    newer.or_else(|| rivals(survey, own).find(serves).or(fork).map(|(url, _)| url))
}

/// A peer in another cluster, of which a member that goes on tells the operator.
#[must_use]
pub fn rival_to_report(survey: &Survey) -> Option<&String> {
    let own = survey.own().running()?;
    // If neither has a leader, the lost quorum matters more.
    rivals(survey, own).find(|(_, it)| own.is_led() || it.is_led()).map(|(url, _)| url)
}

/// The peer beside whose cluster a member that starts must not serve. That of the `last` survey stays one while its
/// cluster restarts.
pub(crate) fn rival_at_start(
    survey: &Survey,
    is_sole_voter: bool,
    last: Option<String>,
) -> Option<String> {
    let own = survey.own().running()?;
    let rival = rivals(survey, own).find(|(url, it)| {
        let has_quorum = it.cluster.is_quorum(|id| survey.fellows(it).any(|(_, it)| it.id == id));
        // A sole voter needs nobody to serve, so a claim to its place is enough to stop it.
        let is_stopped = !it.has_peers() && own.cluster.listed_at(url).is_some();
        let can_serve = it.is_led() || has_quorum && !is_stopped;
        is_sole_voter && it.cluster.listed_at(&survey.me).is_some()
            || can_serve && outranks(survey, it, own)
    });
    let remains = |url: &String| match survey.reports.get(url).map(|it| &it.stage) {
        Some(MemberStage::Running(it)) => {
            it.cluster.id != own.cluster.id && outranks(survey, it, own)
        }
        Some(MemberStage::Empty { .. } | MemberStage::Damaged) => false,
        Some(MemberStage::Recovering) | None => true,
    };
    rival.map(|(url, _)| url.clone()).or(last.filter(remains))
}

/// A peer that has removed the member and still lists one that the member has removed, as after `--force-new-cluster` on
/// both sides. Each may have writes that the other lacks. One whose cluster has several voters comes first.
pub(super) fn forked_peer<'a>(
    survey: &'a Survey,
    own: &Running,
) -> Option<(&'a String, &'a Running)> {
    let drops_me = |it: &Running| it.cluster.removed.contains(&own.id);
    let forks = survey.fellows(own).filter(|(_, it)| drops_me(it) && lists_removed(it, own));
    forks.filter(|_| !drops_me(own)).max_by_key(|(_, it)| it.has_peers())
}

/// Whether a peer lists a member that this one has removed. It is then behind, or in another history.
pub(super) fn lists_removed(peer: &Running, own: &Running) -> bool {
    peer.cluster.members.keys().any(|id| own.cluster.removed.contains(id))
}

/// For a sole voter that starts: a peer that has gone on beyond its log, in the same history.
pub(crate) fn ahead_of_own_log(survey: &Survey) -> Option<&String> {
    let own = survey.own().running()?;
    let ahead =
        survey.fellows(own).find(|(_, it)| it.applied > own.last.1 && !lists_removed(it, own));
    ahead.map(|(url, _)| url).or_else(|| knows_later_voter(survey, own))
}

/// A sole voter has removed all earlier voters. A peer that lists any other has a history which this log lacks.
fn knows_later_voter<'a>(survey: &'a Survey, own: &Running) -> Option<&'a String> {
    let is_later = |id| id != own.id && !own.cluster.removed.contains(&id);
    let knows = |(url, it): &(&String, &Running)| {
        // A new etcd lists all members in its flags as voters, until it has applied their additions.
        let is_applied = |voter| survey.reports[*url].has_autopilot() || has_served(voter);
        is_later(it.id) && it.cluster.voters().any(|(id, voter)| is_later(id) && is_applied(voter))
    };
    survey.fellows(own).filter(|(_, it)| !lists_removed(it, own)).find(knows).map(|(url, _)| url)
}

/// A cluster's right to serve in place of another one. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Precedence {
    /// An operator has made it of the other one.
    is_ordered: bool,
    /// The other one is its backup, restored automatically.
    is_source: bool,
    /// A key may have been written to it. A new store has revision 1, and 0 is unknown.
    has_data: bool,
    /// It has several voters. The word of a sole one stops no such cluster.
    has_peers: bool,
}

impl Precedence {
    fn of(survey: &Survey, member: &Running, other: &Running) -> Precedence {
        Precedence {
            is_ordered: [Descent::Recovery, Descent::NamedRestore]
                .into_iter()
                .any(|by| descends(member, other, by)),
            is_source: descends(other, member, Descent::AutomaticRestore),
            has_data: survey.fellows(member).any(|(_, it)| it.revision != 1),
            has_peers: member.has_peers(),
        }
    }
}

/// In a tie each outranks the other, so neither serves beside the other until the operator has chosen.
fn outranks(survey: &Survey, member: &Running, other: &Running) -> bool {
    Precedence::of(survey, member, other) >= Precedence::of(survey, other, member)
}

/// Whether the flags of any member of one cluster name a host of another.
fn names_hosts(survey: &Survey, member: &Running, other: &Running) -> bool {
    let mut flags = survey.fellows(member).map(|(at, _)| &survey.reports[at].declared);
    flags.any(|declared| survey.fellows(other).any(|(url, _)| declared.contains(url)))
}

pub(super) fn descends(new: &Running, old: &Running, by: Descent) -> bool {
    [NodeId(old.cluster.id), old.id]
        .into_iter()
        .any(|id| new.cluster.removed.contains(&by.mark(id)))
}

/// The members of other clusters that share a history or hosts with this member's. A predecessor is left to its
/// [`Standing`](super::Standing), unless it serves beside a successor that an earlier release may have restored.
fn rivals<'a>(
    survey: &'a Survey,
    own: &Running,
) -> impl Iterator<Item = (&'a String, &'a Running)> {
    let replaces =
        |new: &Running, old: &Running| new.cluster.removed.contains(&NodeId(old.cluster.id));
    survey.running().filter(|(_, it)| it.cluster.id != own.cluster.id).filter(move |(_, it)| {
        let [ours, theirs] = [Precedence::of(survey, own, it), Precedence::of(survey, it, own)];
        let is_settled = replaces(own, it) && (ours.is_ordered || !it.is_led());
        let is_related = [ours, theirs].iter().any(|it| it.is_ordered || it.is_source);
        !is_settled && (is_related || names_hosts(survey, own, it) || names_hosts(survey, it, own))
    })
}
