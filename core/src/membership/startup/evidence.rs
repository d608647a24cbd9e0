//! New or wiped? A member with an empty directory may have lost votes and entries that others count on. Only
//! its peers can tell, and any one of them may lag behind. So one voice makes it wiped, and it is new only by the
//! word of all.

use super::awaits_first_start;
use crate::basics::{Index, NodeId, Term};
use crate::command::Member;
use crate::store::Cluster;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The past of a member with an empty directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// No vote that it may have lost is in a later term than this.
    New(Term),
    Wiped,
    /// It depends on these peers.
    Unknown(Vec<String>),
}

/// What a member has in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    /// Its directory is empty, and it does not know yet whether the cluster is new.
    Empty,
    /// It takes the state of the other members.
    Repairing,
    /// It runs. It `was_led` if it knows a leader, or holds a leader's entry or a state that a leader has changed.
    /// A restored state is such a one, although its commit index is that of a new cluster.
    Running { term: Term, commit: Index, was_led: bool },
}

/// A peer's answer to the request for its member list.
#[derive(Clone, Debug)]
pub struct ListReport {
    /// `None` from etcd, which answers only while it runs.
    pub log: Option<LogState>,
    /// Its cluster, if it runs. It is never empty.
    pub list: Option<Cluster>,
}

/// A peer, and its answer if there was one.
pub type AskedPeer = (Member, Option<ListReport>);

/// `--initial-cluster-state`, or `--force-new-cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialMode {
    New,
    Existing,
    Forced,
}

/// What etcd's flags say about a member's cluster.
#[derive(Clone, Debug)]
pub struct InitialFlags {
    pub mode: InitialMode,
    pub cluster: Cluster,
    /// This member's id in `cluster`. The running cluster may know it by another one.
    pub me: NodeId,
    pub advertised: Vec<String>,
}

impl InitialFlags {
    /// Whether a member has the peer URLs that this one advertises, or has in `--initial-cluster`.
    #[must_use]
    pub fn is_me(&self, member: &Member) -> bool {
        [self.urls(true), self.urls(false)].iter().any(|urls| same_urls(&member.peer_urls, urls))
    }

    /// The peer URLs that this member advertises, or else has in `--initial-cluster`.
    pub(super) fn urls(&self, is_advertised: bool) -> &[String] {
        let listed = self.cluster.members.get(&self.me).filter(|_| !is_advertised);
        listed.map_or(&self.advertised, |me| &me.peer_urls)
    }

    /// Finds this member in the list that knows of most client URLs: others may lag.
    pub(super) fn find_me<'a>(
        &self,
        lists: impl Iterator<Item = &'a Cluster>,
    ) -> Option<(NodeId, &'a Cluster)> {
        let with_me = lists.filter_map(|list| {
            Some((*list.members.iter().find(|(_, it)| self.is_me(it))?.0, list))
        });
        with_me.max_by_key(|(_, list)| list.members.values().filter(|it| has_served(it)).count())
    }

    /// Judges the member lists of all peers.
    pub(super) fn past(&self, peers: &[AskedPeer]) -> Past {
        let lists = || self.reports(peers).filter_map(|report| report.list.as_ref());
        let me = || lists().flat_map(|list| &list.members).filter(|(_, it)| self.is_me(it));
        let votes = |(peer, _): &&AskedPeer| {
            lists().next().is_none() || lists().any(|list| self.may_vote(peer, list))
        };
        let voters = || peers.iter().filter(votes);
        let missing = voters().filter_map(|peer| self.why_missing(peer));
        let missing: Vec<_> = missing.filter(|_| !mutant!(FoundsWithoutAnswers)).collect();
        // Where the others are no majority, they cannot give their state. Then one of them is in every
        // majority with this member, so it has not been alone in holding an entry.
        let running = voters().filter_map(|(_, report)| report.as_ref()?.list.as_ref()).count();
        let others_commit = missing.is_empty() && running * 2 > voters().count() + 1;
        // A member votes and acknowledges entries before its client URLs are in the list.
        let is_own_voter =
            |(id, me): (&NodeId, &Member)| !me.learner && !awaits_first_start(*id, me);
        let may_have_voted = self.reports(peers).any(|report| self.has_begun(report))
            && (self.mode == InitialMode::New || others_commit && me().any(is_own_voter));
        if may_have_voted || me().any(|(_, me)| has_served(me)) {
            return Past::Wiped;
        }
        let terms = self.reports(peers).filter_map(|report| match report.log {
            Some(LogState::Running { term, .. }) => Some(term),
            _ => None,
        });
        if missing.is_empty() {
            Past::New(terms.max().unwrap_or_default())
        } else {
            Past::Unknown(missing)
        }
    }

    fn reports<'a>(&self, peers: &'a [AskedPeer]) -> impl Iterator<Item = &'a ListReport> {
        peers.iter().filter_map(|(_, report)| report.as_ref()).filter(|it| !self.is_foreign(it))
    }

    /// Whether a list leaves open that a peer is a voter.
    fn may_vote(&self, peer: &Member, list: &Cluster) -> bool {
        let is_peer = |it: &&Member| peer.peer_urls.iter().all(|url| it.peer_urls.contains(url));
        match list.members.values().find(is_peer) {
            Some(listed) => !listed.learner,
            // It was removed if the list is short of it, and does not lag behind this member's addition.
            None => {
                self.mode == InitialMode::New
                    || list.members.len() >= self.cluster.members.len()
                    || !list.members.values().any(|member| self.is_me(member))
            }
        }
    }

    fn why_missing(&self, (peer, report): &AskedPeer) -> Option<String> {
        let why = match report {
            None => "does not answer",
            Some(report) if !self.is_foreign(report) => return None,
            Some(_) => "has another --initial-cluster or --initial-cluster-token",
        };
        Some(format!("{} at {} {why}", peer.name, peer.peer_urls.join(",")))
    }

    /// Whether a peer belongs to another cluster than the one that this member would bootstrap. A cluster
    /// that has begun and lists this member is its own, whatever the flags say today.
    fn is_foreign(&self, report: &ListReport) -> bool {
        let Some(list) = &report.list else { return false };
        let is_mine = self.has_begun(report) && list.members.values().any(|it| self.is_me(it));
        self.mode == InitialMode::New && list.id != self.cluster.id && !is_mine
    }

    /// Whether a peer knows that the cluster has had a leader.
    fn has_begun(&self, report: &ListReport) -> bool {
        // The first entries of a cluster add its members, and count as committed without a leader.
        let bootstrapped = Index(self.cluster.members.len() as u64);
        match report.log {
            Some(LogState::Empty) => false,
            Some(LogState::Repairing) => true,
            Some(LogState::Running { commit, was_led, .. }) => was_led || commit > bootstrapped,
            None => report.list.iter().flat_map(|list| list.members.values()).any(has_served),
        }
    }
}

/// Whether two lists have the same URLs, in any order.
#[must_use]
pub fn same_urls(one: &[String], other: &[String]) -> bool {
    BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
}

/// A member publishes its client URLs before it serves.
pub(crate) fn has_served(member: &Member) -> bool {
    !member.client_urls.is_empty()
}
