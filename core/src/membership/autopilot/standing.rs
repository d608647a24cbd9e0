//! Decides from the peers' reports whether a member's files are obsolete, and must be quarantined.
//!
//! While a live leader of its cluster lists the member, only the member's own log can prove that. Otherwise the
//! member waits if one peer reports it as removed. It quarantines its files once a live quorum agrees, because that
//! quorum has the data to replace them. A restored cluster never causes a quarantine, since it does not list the
//! members of its backup as removed. Whether the member may run meanwhile is also up to its [`Fence`](super::Fence).

use super::split::{descends, forked_peer};
use super::{Descent, MemberStage, Report, Running, Survey, Wait, wait_for_leader};
use crate::basics::NodeId;
use alloc::string::String;

/// Whether the files of the member that has made a survey are still wanted. Strings are peer URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing<'a> {
    /// A live leader of its cluster counts on it.
    Confirmed,
    /// Nobody says otherwise.
    Undisputed,
    /// This peer says that it was removed or its cluster replaced, and no quorum agrees yet.
    Disputed(&'a String),
    /// This leader and its quorum have removed it.
    Removed(&'a String),
    /// This leader and its quorum have succeeded its cluster, by a recovery.
    Replaced(&'a String),
    /// This peer has succeeded its cluster, which may have newer writes: its majority was not lost after all, the
    /// successor may be a backup, or both were forced.
    Contested(&'a String),
    /// Its files were copied from another place, as this peer shows.
    Copied(&'a String),
}

impl<'a> Standing<'a> {
    /// Judges a survey.
    #[must_use]
    pub fn of(survey: &'a Survey) -> Standing<'a> {
        let Some(own) = survey.own().running() else { return Standing::Undisputed };
        if let Some(peer) = survey.original() {
            return Standing::Copied(peer);
        }
        let counts_on_me = |(_, it): (_, &Running)| {
            (it.id == it.leader || it.id == own.leader)
                && it.cluster.id == own.cluster.id
                && it.cluster.members.contains_key(&own.id)
        };
        if survey.leaders().any(counts_on_me) {
            return Standing::Confirmed;
        }
        if let Some((url, it)) = forked_peer(survey, own) {
            // The word of a sole voter stops no cluster that has several.
            let counts = it.has_peers() || !own.has_peers();
            return if counts { Standing::Contested(url) } else { Standing::Undisputed };
        }
        let Some(witness) = survey.knows_removed(own.id) else { return Standing::Undisputed };
        let Some((url, leader)) = live_quorum(survey, |it| survey.is_removed_at(it, own.id)) else {
            return Standing::Disputed(witness);
        };
        // A quorum of one voter is only one peer's claim. As for a bootstrap, all members that could contradict it
        // must have answered, and only its flags tell who they are.
        let is_proven = |report: &Report| {
            let have_answered = report.declared.iter().all(|url| survey.reports.contains_key(url));
            leader.has_peers() || report.has_autopilot() && have_answered
        };
        // Up to version 0.3.0 a restore also removed its source, and left no mark that tells it from a recovery.
        let is_marked = |(_, it)| Descent::ALL.into_iter().any(|by| descends(it, own, by));
        match is_proven(&survey.reports[url]) {
            true if leader.cluster.id == own.cluster.id => Standing::Removed(url),
            true if !survey.fellows(leader).any(is_marked) => Standing::Contested(url),
            true if is_proven(survey.own()) => Standing::Replaced(url),
            _ => Standing::Disputed(url),
        }
    }
}

/// What a running member remembers of a recovery. If it has seen a fellow member take the operator's request, it
/// needs no further proof, and does not wait for the members that the operator has given up.
#[derive(Clone, Debug, Default)]
pub struct RecoveryWatch {
    recovering: Option<String>,
    /// Whether its cluster had a leader in the last survey, or could elect one.
    had_majority: bool,
}

impl RecoveryWatch {
    /// Judges each survey of a running member.
    pub fn judge<'a>(&mut self, survey: &'a Survey) -> Standing<'a> {
        let Some(own) = survey.own().running() else { return Standing::Undisputed };
        let mut listed = own.cluster.members.values().flat_map(|it| &it.peer_urls);
        let stage = |url: &String| survey.reports.get(url).map(|it| &it.stage);
        if let Some(url) = listed.find(|url| stage(url) == Some(&MemberStage::Recovering)) {
            self.recovering = Some(url.clone());
        }
        let had_majority =
            core::mem::replace(&mut self.had_majority, wait_for_leader(survey) == Wait::Election);
        let is_foreign = |url: &String| survey.fellows(own).all(|(at, _)| at != url);
        match Standing::of(survey) {
            Standing::Disputed(url) | Standing::Replaced(url) | Standing::Contested(url)
                if had_majority && is_foreign(url) =>
            {
                Standing::Contested(url)
            }
            Standing::Confirmed => {
                self.recovering = None;
                Standing::Confirmed
            }
            Standing::Disputed(url) | Standing::Contested(url)
                if self.recovering.as_ref() == Some(url) =>
            {
                match survey.reports[url].running() {
                    Some(it) if it.cluster.id == own.cluster.id || it.has_peers() => {
                        Standing::Disputed(url)
                    }
                    Some(it) if it.leader == it.id => Standing::Replaced(url),
                    // It is about to elect itself.
                    _ => Standing::Undisputed,
                }
            }
            standing => standing,
        }
    }
}

/// Judges a message in the name of `accuser` that has contradicted a member's log. It may have been a clone's, so it
/// holds only if that member answers as the leader. `None` until that or the opposite is known: with a peer that lags,
/// an old copy could elect a leader that lacks acknowledged writes.
pub(crate) fn upholds_contradiction(survey: &Survey, accuser: NodeId) -> Option<bool> {
    let own = survey.own().running()?;
    let others = || survey.fellows(own).filter(|(_, it)| it.id != own.id);
    // A sole voter has taken itself for the leader.
    let is_accuser = |it: &Running| [it.id, own.id].contains(&accuser);
    let leaders = survey.leaders().filter(|leader| others().any(|it| it.0 == leader.0));
    let knows_no_more = |it: &Running| it.id == accuser && !it.is_led() && it.last <= own.last;
    let is_upheld = leaders.map(|(_, it)| is_accuser(it)).max();
    is_upheld.or(others().any(|(_, it)| knows_no_more(it)).then_some(false))
}

/// Whether a live quorum can give a state to the member that has made the survey.
pub(crate) fn has_replacement(survey: &Survey) -> bool {
    live_quorum(survey, |_| true).is_some()
}

/// A leader that answers, and is followed by a majority of voters that answer and agree. A member without the
/// autopilot does not tell its leader, so it passes for either.
fn live_quorum(survey: &Survey, agrees: impl Fn(&Running) -> bool) -> Option<(&String, &Running)> {
    survey.leaders().find(|(_, leader)| {
        let follows =
            |url, it: &Running| it.leader == leader.id || !survey.reports[url].has_autopilot();
        leader.cluster.is_quorum(|id| {
            survey.fellows(leader).any(|(url, it)| it.id == id && follows(url, it) && agrees(it))
        })
    })
}
