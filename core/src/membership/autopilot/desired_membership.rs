//! The members that a cluster shall have, and how it decides while the members' flags disagree.
//!
//! One member's flags are enough to grow: a rollout may wait for the new members before it restarts the old ones.
//! Dropping a live member takes the flags of all. So no flags that are heard can undo a change, and the rule needs no
//! memory: it does not matter whether a rollout is under way, was reverted, or was overtaken by another one.

use super::{Survey, Wait};
use crate::command::Member;
use crate::store::{Cluster, DesiredMembership, Peers};
use alloc::collections::BTreeMap;
use alloc::string::String;

/// What members declare, by their URLs.
type Wishes<'a> = BTreeMap<&'a String, &'a Peers>;

impl DesiredMembership {
    /// What holds for a cluster that has none: the members that it has. `preferred` picks among several URLs of
    /// one member.
    #[must_use]
    pub fn of_members(cluster: &Cluster, preferred: &Peers) -> DesiredMembership {
        let url = |member: &Member| {
            let urls = &member.peer_urls;
            urls.iter().find(|url| preferred.contains(*url)).or(urls.first()).cloned()
        };
        let peers = cluster.members.values().filter_map(url).collect();
        DesiredMembership { peers }
    }

    /// All that the flags of a cluster's members, and of hosts without a state, ask for.
    pub(super) fn of_flags(cluster: u64, survey: &Survey) -> DesiredMembership {
        let reports = survey.reports.values();
        let ours = reports.filter(|it| it.running().is_none_or(|it| it.cluster.id == cluster));
        let peers = ours.flat_map(|it| &it.declared).cloned().collect();
        DesiredMembership { peers }
    }

    /// Whether a member shall stay.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.peers.contains(url))
    }

    /// The same with a new URL in place of old ones.
    pub(super) fn replacing(&self, old: &[String], new: &String) -> DesiredMembership {
        let peers = self.peers.iter().filter(|url| !old.contains(url)).chain([new]);
        DesiredMembership { peers: peers.cloned().collect() }
    }

    /// The declaration that replaces this one, by what the members of a cluster declare now. Once the leader
    /// `has_waited`, a member that would be dropped need not answer.
    pub(super) fn next(&self, cluster: u64, survey: &Survey, has_waited: bool) -> Option<Self> {
        let wishes = self.wishes(cluster, survey);
        let others = wishes.values().filter(|wish| ***wish != self.peers);
        let accepted = others.filter(|wish| self.obstacle(wish, &wishes, has_waited).is_none());
        let peers = Peers::clone(accepted.max_by_key(|wish| wish.len())?);
        Some(DesiredMembership { peers })
    }

    /// Why a member's flags are not in force.
    pub(super) fn pending(&self, cluster: u64, survey: &Survey) -> Option<Wait> {
        let wishes = self.wishes(cluster, survey);
        wishes.values().find_map(|wish| self.obstacle(wish, &wishes, false))
    }

    /// Whether any flags ask for a URL that it lacks.
    pub(super) fn is_disputed(&self, cluster: u64, survey: &Survey) -> bool {
        self.wishes(cluster, survey).values().any(|wish| !wish.is_subset(&self.peers))
    }

    /// The flags that count: those of declared members, and of those that ask to become one.
    fn wishes<'a>(&self, cluster: u64, survey: &'a Survey) -> Wishes<'a> {
        let reports = survey.reports.iter().filter(|(url, report)| {
            report.has_autopilot()
                && report.running().is_none_or(|it| it.cluster.id == cluster)
                && (self.peers.contains(*url) || report.declared.contains(*url))
        });
        reports.map(|(url, report)| (url, &report.declared)).collect()
    }

    /// What keeps one of the wishes from coming into force.
    fn obstacle(&self, wish: &Peers, wishes: &Wishes<'_>, has_waited: bool) -> Option<Wait> {
        if self.peers.is_subset(wish) {
            return None;
        }
        let counts = |url: &String| !mutant!(OverruledSizeCounts) || wish.contains(url);
        let supporter = wishes.iter().find(|(_, it)| **it == wish);
        let opponent = wishes.iter().find(|(url, it)| **it != wish && counts(url));
        if let Some((supporter, opponent)) = supporter.zip(opponent) {
            let sides = [supporter, opponent].map(|(url, it)| (String::clone(url), it.len()));
            return Some(Wait::Rollout(sides));
        }
        let may_be_silent =
            |url| has_waited && !wish.contains(url) && !mutant!(DeclarationNeverLapses);
        let silent =
            self.peers.iter().find(|url| !wishes.contains_key(url) && !may_be_silent(*url));
        // A pattern with a mistake names nobody.
        let names_nobody = !wish.iter().any(|url| wishes.contains_key(url));
        let url = silent.or(wish.first().filter(|_| names_nobody))?;
        Some(Wait::Silent([url.clone()].into()))
    }
}
