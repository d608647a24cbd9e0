//! What a member learns in a survey besides the reports, and how that changes what it waits for.

use super::health::newest_log;
use super::location::is_at_listed_url;
use super::{
    ClaimStage, Contest, MemberStage, Peers, Report, Survey, Wait, best_survivor, silent_peers,
    wait_for_leader,
};
use crate::basics::NodeId;
use alloc::string::String;
use alloc::vec::Vec;

/// Signs of other machines.
#[derive(Clone, Debug, Default)]
pub struct Signs {
    /// The peers that have lately called this member, or one that answers, as members of a cluster.
    pub callers: Peers,
    /// Those that keep calling this member, and cannot be called back. They are alive.
    pub unreached: Peers,
    /// Where other deployments have answered.
    pub strangers: Peers,
    /// The members that do not count for the quorum.
    pub sick: Peers,
    /// The contests for its own URL that this member loses at its peers.
    pub contests: Vec<Contest>,
    /// The stage of a process with its id that has [called too late](super::Claims::late_twin) to be asked.
    pub late_twin: Option<ClaimStage>,
    /// Whether its files have last run under another deployment's name, or their original still does.
    pub has_foreign_files: bool,
}

impl Signs {
    /// Takes in the report of another deployment. It may come from the original of this member's files.
    pub fn note_stranger(&mut self, own: &Report, url: String, report: &Report) {
        self.has_foreign_files |= own.running().zip(report.running()).is_some_and(|(own, it)| {
            (own.cluster.id, own.id) == (it.cluster.id, it.id)
                && own.lists_at(own.id, &url) == Some(true)
        });
        self.strangers.insert(url);
    }

    /// The contest with a machine that has the same id. Raft keeps any other one from voting in its place.
    #[must_use]
    pub fn twin(&self, id: NodeId) -> Option<&Contest> {
        self.contests.iter().filter(|it| it.holder == id).max_by_key(|it| it.is_proven)
    }

    /// Whether the member's files were copied here from another deployment. A new name alone is a rename, and a new
    /// URL alone is a move.
    pub(super) fn is_clone(&self, survey: &Survey) -> bool {
        self.has_foreign_files && !is_at_listed_url(survey) && !mutant!(ClonePassesForMove)
    }

    /// The peer because of which files from another deployment may be left from a drill. Their cluster descends from the
    /// one that the flags name, and would replace it. So they pass for a rename only while no other cluster answers, and
    /// none could: their own has a leader, or each further host in the flags is new.
    pub(crate) fn doubts_rename<'a>(&self, survey: &'a Survey) -> Option<&'a String> {
        if !self.has_foreign_files || mutant!(LeftoverPassesForRename) {
            return None;
        }
        let (own, informed) = (survey.own().running()?, survey.best_informed()?);
        if let Some((url, _)) = survey.running().find(|(_, peer)| peer.cluster.id != own.cluster.id)
        {
            return Some(url);
        }
        if !self.is_unproven_rename(survey) {
            return None;
        }
        let is_known = |url: &String| {
            let stage = survey.reports.get(url).map(|report| &report.stage);
            informed.cluster.listed_at(url).is_some()
                || matches!(
                    stage,
                    Some(MemberStage::Running(_) | MemberStage::Empty { has_served: false, .. })
                )
        };
        survey.own().declared.iter().find(|url| !is_known(url))
    }

    /// Whether files from another deployment would run under this one's name, while their cluster has no leader. A clone
    /// does not: it waits for a recovery, whoever answers.
    pub(crate) fn is_unproven_rename(&self, survey: &Survey) -> bool {
        let Some(own) = survey.own().running() else { return false };
        let is_led = survey.fellows(own).any(|(url, _)| survey.reports[url].may_be_led());
        self.has_foreign_files
            && !is_led
            && !self.is_clone(survey)
            && !mutant!(LeftoverPassesForRename)
    }

    /// What a member that knows no leader waits for.
    #[must_use]
    pub fn wait_for_leader(&self, survey: &Survey) -> Wait {
        let voters = survey.best_informed().into_iter().flat_map(|it| it.cluster.voters());
        let unreached =
            voters.flat_map(|(_, it)| &it.peer_urls).find(|url| self.unreached.contains(*url));
        match (wait_for_leader(survey), unreached) {
            (Wait::Quorum | Wait::Confirmation(_), Some(url)) => Wait::Unreached(url.clone()),
            (Wait::Quorum | Wait::Confirmation(_), None) if self.is_clone(survey) => Wait::Clone,
            (wait, _) => wait,
        }
    }

    /// What a member with an empty log waits for while no peer knows a leader. Without any peer that has a state, there is
    /// nothing to recover.
    #[must_use]
    pub fn wait_for_state(&self, survey: &Survey) -> Wait {
        match self.wait_for_leader(survey) {
            Wait::Quorum if survey.best_informed().is_none() => Wait::Silent(silent_peers(survey)),
            wait => wait,
        }
    }

    /// The member of which an operator may make a new cluster.
    #[must_use]
    pub fn best_survivor<'a>(&self, survey: &'a Survey) -> Option<&'a String> {
        match self.wait_for_leader(survey) {
            _ if self.doubts_rename(survey).is_some() => None,
            Wait::Clone => newest_log(survey),
            // Nothing tells copies of an unnamed deployment, or of an earlier release, from a move.
            Wait::Confirmation(moved) if survey.running().all(|(url, _)| moved.contains(url)) => {
                newest_log(survey)
            }
            Wait::Unreached(_) => None,
            _ => best_survivor(survey),
        }
    }
}
