//! The members that a cluster shall have, and how it decides while the members' flags disagree.
//!
//! A cluster grows as soon as one member declares more: a rollout may wait for the new members before it
//! restarts the old ones. It drops a member only when all who stay declare so. What the others declare at
//! that moment is recorded as outdated, and counts again when it has changed. So a rollout cannot flap.
//!
//! A growth may be taken back before any old member has had the new flags. Then nothing changes that they
//! declare, so a declaration also lapses when all who answer have agreed on another one for a long time.

use super::Survey;
use crate::members::{Cluster, Member};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// The peer URLs of all members, one for each.
pub type Peers = BTreeSet<String>;

/// The declaration that is in force. It is committed in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declaration {
    /// Who shall be a member.
    pub peers: Peers,
    /// By URL, the digests of declarations that this one has overruled.
    pub outdated: BTreeMap<String, u32>,
}

crate::code::code!(struct Declaration { peers, outdated });

impl Declaration {
    /// What holds for a cluster that has none: the members that it has. `preferred` picks among several URLs of
    /// one member.
    #[must_use]
    pub fn of_members(cluster: &Cluster, preferred: &Peers) -> Declaration {
        let url = |member: &Member| {
            let urls = &member.peer_urls;
            urls.iter().find(|url| preferred.contains(*url)).or(urls.first()).cloned()
        };
        let peers = cluster.members.values().filter_map(url).collect();
        Declaration { peers, outdated: BTreeMap::new() }
    }

    /// Whether a member shall stay.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.peers.contains(url))
    }

    /// The declaration that follows from this one and from what the members of a cluster declare now.
    pub(super) fn next(&self, cluster: u64, survey: &Survey) -> Declaration {
        let declared = declared(cluster, survey);
        let mut next = self.clone();
        next.outdated.retain(|url, old| declared.get(url).is_none_or(|now| digest(now) == *old));
        let wishes =
            next.wishes(&declared).filter(|wish| self.dissenter(wish, &declared).is_none());
        let Some(peers) = wishes.max_by_key(|wish| wish.len()) else { return next };
        // Who is silent still has the flags that it had.
        let silent = self.peers.iter().map(|url| (url.clone(), digest(&self.peers)));
        let heard = declared.iter().map(|(url, peers)| ((*url).clone(), digest(peers)));
        let mut outdated: BTreeMap<_, _> =
            silent.chain(next.outdated.clone()).chain(heard).collect();
        outdated.retain(|_, old| *old != digest(peers) && !mutant!(OverruledSizeCounts));
        Declaration { peers: peers.clone(), outdated }
    }

    /// What takes this one's place if all who answer go on declaring `agreed`. It overrules nobody: a silent
    /// member may bring this one back.
    pub(super) fn lapsed(&self, cluster: u64, survey: &Survey, agreed: &Peers) -> Option<Self> {
        let is_whole = self.dissenter(agreed, &declared(cluster, survey)).is_none();
        (is_whole && *agreed != self.peers && !mutant!(DeclarationNeverLapses))
            .then(|| Declaration { peers: agreed.clone(), outdated: BTreeMap::new() })
    }

    /// A declaration that waits for a member to agree: its size, and that member's URL.
    pub(super) fn pending(&self, cluster: u64, survey: &Survey) -> Option<(usize, String)> {
        let declared = declared(cluster, survey);
        let mut wishes = self.wishes(&declared);
        wishes.find_map(|wish| Some((wish.len(), self.dissenter(wish, &declared)?.clone())))
    }

    /// The declarations that differ from this one and are not outdated. A stranger's must name it.
    fn wishes<'a>(
        &self,
        declared: &BTreeMap<&String, &'a Peers>,
    ) -> impl Iterator<Item = &'a Peers> {
        let counts = |(url, peers): &(&&String, &&Peers)| {
            let is_concerned = self.peers.contains(**url) || peers.contains(**url);
            is_concerned && ***peers != self.peers && !self.outdated.contains_key(**url)
        };
        declared.iter().filter(counts).map(|(_, peers)| *peers)
    }

    /// A member whose agreement to another declaration is needed and missing.
    fn dissenter(&self, wish: &Peers, declared: &BTreeMap<&String, &Peers>) -> Option<&String> {
        if self.peers.is_subset(wish) {
            return None;
        }
        let agrees = |url: &&String| declared.get(url) == Some(&wish);
        // If nobody stays, all must agree, and one of the new members must exist: a pattern may have a mistake.
        if self.peers.is_disjoint(wish) {
            let is_real = wish.iter().any(|url| agrees(&url));
            return self.peers.iter().find(|url| !is_real || !agrees(url));
        }
        self.peers.iter().find(|url| wish.contains(*url) && !agrees(url))
    }
}

/// What the members of a cluster declare, if all who answer declare the same.
pub(super) fn unanimous(cluster: u64, survey: &Survey) -> Option<&Peers> {
    let mut declared = declared(cluster, survey).into_values();
    declared.next().filter(|first| declared.all(|other| other == *first))
}

/// What those declare who have the autopilot, and do not belong to another cluster.
fn declared(cluster: u64, survey: &Survey) -> BTreeMap<&String, &Peers> {
    let reports = survey.reports.iter().filter(|(_, report)| {
        !report.declared.is_empty() && report.running().is_none_or(|it| it.cluster.id == cluster)
    });
    reports.map(|(url, report)| (url, &report.declared)).collect()
}

fn digest(peers: &Peers) -> u32 {
    peers.iter().fold(0, |sum, url| crate::wal::checksum(sum, &[url.as_bytes(), b","]))
}
