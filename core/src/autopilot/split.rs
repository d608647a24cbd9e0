//! Old and cloned volumes can make a second cluster, or a second history of the same one. Raft cannot see that, so
//! members look for it in their surveys. The side that yields keeps its files.

use super::{Running, Survey, majority};
use crate::types::NodeId;
use alloc::string::String;

/// The peer because of which a running member stops serving. Its next start says what it waits for.
#[must_use]
pub fn must_yield(survey: &Survey) -> Option<&String> {
    let own = survey.own().running()?;
    let leads_alone = own.leader == own.id && own.cluster.voters().count() == 1;
    let newer = knows_later_voter(survey, own).filter(|_| leads_alone && own.applied >= own.commit);
    let serves =
        |(url, it): &(&String, &Running)| it.leader != NodeId::NONE && outranks(survey, url, own);
    newer.or_else(|| unrelated(survey, own).find(serves).map(|(url, _)| url))
}

/// Whether a member that starts would serve beside another cluster. A sole voter needs nobody to serve, so a claim
/// to its place is enough to stop it.
pub(crate) fn has_rival(survey: &Survey, is_sole_voter: bool) -> bool {
    let Some(own) = survey.own().running() else { return false };
    unrelated(survey, own).any(|(url, it)| {
        let lists_me = it.cluster.members.values().any(|it| it.peer_urls.contains(&survey.me));
        is_sole_voter && lists_me || outranks(survey, url, own)
    })
}

/// For a sole voter that starts: a peer that has gone on beyond its log.
pub(crate) fn ahead_of_own_log(survey: &Survey) -> Option<&String> {
    let own = survey.own().running()?;
    let ahead = fellows(survey, own).find(|(_, it)| it.applied > own.last.1);
    ahead.map(|(url, _)| url).or_else(|| knows_later_voter(survey, own))
}

/// Whether the files list only members elsewhere, none of which answers. Raft would call them under the id of the
/// member whose volume was cloned.
pub(crate) fn is_misplaced(survey: &Survey) -> bool {
    let Some(own) = survey.own().running() else { return false };
    let mut listed = own.cluster.members.values().flat_map(|it| &it.peer_urls);
    let is_known =
        |url| survey.own().declared.contains(url) || fellows(survey, own).any(|(at, _)| at == url);
    own.cluster.members.len() > 1
        && own.cluster.members.contains_key(&own.id)
        && !listed.any(is_known)
}

/// A sole voter has removed all earlier voters. A peer that lists any other has a history which this log lacks.
fn knows_later_voter<'a>(survey: &'a Survey, own: &Running) -> Option<&'a String> {
    let is_later = |id| id != own.id && !own.cluster.removed.contains(&id);
    let knows = |it: &Running| is_later(it.id) && it.cluster.voters().any(|(id, _)| is_later(id));
    fellows(survey, own).find(|(_, it)| knows(it)).map(|(url, _)| url)
}

/// Whether the cluster of the peer at `url` shares this member's places, can serve, and has at least as many voters.
fn outranks(survey: &Survey, url: &String, own: &Running) -> bool {
    let report = &survey.reports[url];
    let is_stronger = |it| live_voters(survey, it) >= live_voters(survey, own).max(quorum(it));
    survey.own().declared.contains(url)
        && report.declared.contains(&survey.me)
        && report.running().is_some_and(is_stronger)
}

/// The voters of a member's cluster that answer. A leader stands for a quorum, whoever has missed this survey.
fn live_voters(survey: &Survey, member: &Running) -> usize {
    let answers = |id| fellows(survey, member).any(|(_, it)| it.id == id);
    let answering = member.cluster.voters().filter(|(id, _)| answers(*id)).count();
    if member.leader == NodeId::NONE { answering } else { answering.max(quorum(member)) }
}

fn quorum(member: &Running) -> usize {
    majority(member.cluster.voters().count())
}

fn fellows<'a>(
    survey: &'a Survey,
    member: &Running,
) -> impl Iterator<Item = (&'a String, &'a Running)> {
    survey.running().filter(|(_, it)| it.cluster.id == member.cluster.id)
}

/// The members of clusters that are neither a predecessor nor a successor of this member's.
fn unrelated<'a>(
    survey: &'a Survey,
    own: &Running,
) -> impl Iterator<Item = (&'a String, &'a Running)> {
    let succeeds =
        |new: &Running, old: &Running| new.cluster.removed.contains(&NodeId(old.cluster.id));
    survey.running().filter(move |(_, it)| {
        it.cluster.id != own.cluster.id && !succeeds(own, it) && !succeeds(it, own)
    })
}
