//! What members tell each other about themselves.

use super::split::lists_removed;
use super::{Peers, majority};
use crate::basics::{Index, NodeId, Term};
use crate::command::Member;
use crate::store::Cluster;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// What a member says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The peer URLs of all members, as its flags declare them. Empty if it runs without the autopilot.
    pub declared: Peers,
    /// What it has.
    pub stage: MemberStage,
}

/// What a member has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberStage {
    /// Nothing but the id that it has drawn.
    Empty {
        /// No process has ever run as this member.
        id: NodeId,
        /// Whether its directory has held a member before, whose files were put aside.
        has_served: bool,
        /// Whether it is fetching a state.
        is_fetching: bool,
    },
    /// Files on which it cannot start.
    Damaged,
    /// The operator's consent to make a new cluster of its state.
    Recovering,
    /// A state, on which it runs.
    Running(Running),
}

/// A member that runs. One without the autopilot tells only its id, its cluster, and whether that has removed the
/// member that asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Running {
    /// Its id.
    pub id: NodeId,
    /// The membership that it has applied. Of the removed ids only those about the one that asks are needed.
    pub cluster: Cluster,
    /// The leader that it knows.
    pub leader: NodeId,
    /// Its commit index.
    pub commit: Index,
    /// Its applied index.
    pub applied: Index,
    /// The last entry of its log, while it knows no leader.
    pub last: (Term, Index),
    /// The revision of its store.
    pub revision: i64,
    /// Whether it has sent its clients away, because it is about to be removed.
    pub is_drained: bool,
}

/// The reports of one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The peer URL of the member that has asked.
    pub me: String,
    /// By peer URL, with its own. Strangers, and who has not answered, are not among them.
    pub reports: BTreeMap<String, Report>,
}

impl Report {
    /// The member, if it runs.
    #[must_use]
    pub fn running(&self) -> Option<&Running> {
        match &self.stage {
            MemberStage::Running(running) => Some(running),
            MemberStage::Empty { .. } | MemberStage::Damaged | MemberStage::Recovering => None,
        }
    }

    /// The id under which its sender runs, or will join; [`NodeId::NONE`] if it has neither.
    #[doc(hidden)]
    #[must_use]
    pub fn member(&self) -> NodeId {
        match self.stage {
            MemberStage::Running(Running { id, .. }) | MemberStage::Empty { id, .. } => id,
            MemberStage::Damaged | MemberStage::Recovering => NodeId::NONE,
        }
    }

    /// Whether its sender has the autopilot.
    pub(crate) fn has_autopilot(&self) -> bool {
        !self.declared.is_empty()
    }

    /// Whether it runs, and its cluster may have a leader: one without the autopilot does not tell.
    #[must_use]
    pub fn may_be_led(&self) -> bool {
        self.running().is_some_and(|it| it.is_led() || !self.has_autopilot())
    }

    /// Whether it has a state, but has not started on it. Until then it reports no commit index.
    pub(super) fn is_waiting(&self) -> bool {
        self.running().is_some_and(|it| it.commit == Index(0) && self.has_autopilot())
    }
}

impl Cluster {
    /// The member that has this peer URL.
    #[doc(hidden)]
    #[must_use]
    pub fn listed_at(&self, url: &String) -> Option<(NodeId, &Member)> {
        self.members.iter().find(|(_, it)| it.peer_urls.contains(url)).map(|(id, it)| (*id, it))
    }

    /// Whether something holds for a majority of the voters.
    pub(crate) fn is_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.voters().filter(|(id, _)| holds(*id)).count() >= majority(self.voters().count())
    }
}

impl Running {
    /// Whether it knows a leader.
    #[doc(hidden)]
    #[must_use]
    pub fn is_led(&self) -> bool {
        self.leader != NodeId::NONE
    }

    /// Whether its cluster has several voters.
    pub(super) fn has_peers(&self) -> bool {
        self.cluster.voters().count() > 1
    }

    /// Whether its list has a member at this URL; `None` if it lacks that member.
    pub(super) fn lists_at(&self, id: NodeId, url: &String) -> Option<bool> {
        self.cluster.members.get(&id).map(|member| member.peer_urls.contains(url))
    }
}

impl Survey {
    /// The report of the member that has asked.
    #[must_use]
    pub fn own(&self) -> &Report {
        &self.reports[&self.me]
    }

    /// The members that run, with their URLs.
    pub fn running(&self) -> impl Iterator<Item = (&String, &Running)> {
        self.reports.iter().filter_map(|(url, report)| Some((url, report.running()?)))
    }

    /// Those of them that are in a member's cluster, with that member.
    pub(crate) fn fellows(&self, member: &Running) -> impl Iterator<Item = (&String, &Running)> {
        self.running().filter(|(_, it)| it.cluster.id == member.cluster.id)
    }

    /// The report from the place of a member. Another one may be there by now.
    #[must_use]
    pub fn at(&self, member: &Member) -> Option<&Report> {
        member.peer_urls.iter().find_map(|url| self.reports.get(url))
    }

    /// The members that may lead: those that say so, and those without the autopilot, which do not tell.
    pub(super) fn leaders(&self) -> impl Iterator<Item = (&String, &Running)> {
        self.running().filter(|(url, it)| it.id == it.leader || !self.reports[*url].has_autopilot())
    }

    /// A voter forgets a silent leader when it campaigns. A learner never does, so its leader counts only if
    /// that answers.
    #[doc(hidden)]
    pub fn forget_silent_leaders(&mut self) {
        let leaders: BTreeSet<_> = self.leaders().map(|(_, it)| (it.cluster.id, it.id)).collect();
        for report in self.reports.values_mut() {
            if let MemberStage::Running(it) = &mut report.stage
                && it.cluster.voters().all(|(id, _)| id != it.id)
                && !leaders.contains(&(it.cluster.id, it.leader))
            {
                it.leader = NodeId::NONE;
            }
        }
    }

    /// The URL of a member that knows that the one that has asked, with this id, was removed: from its cluster,
    /// or with its cluster by a recovery that has made a new one.
    #[must_use]
    pub fn knows_removed(&self, id: NodeId) -> Option<&String> {
        self.running().find(|(_, it)| self.is_removed_at(it, id)).map(|(url, _)| url)
    }

    pub(super) fn is_removed_at(&self, peer: &Running, id: NodeId) -> bool {
        let cluster = self.own().running().map(|own| NodeId(own.cluster.id));
        [id].iter().chain(&cluster).any(|gone| peer.cluster.removed.contains(gone))
    }

    /// The URL of the member of whose volume the one that has asked has a copy. One that runs does not yield to one that
    /// only waits, since it may have voted after a confirmed move. The id of one without the autopilot is only a guess.
    #[must_use]
    pub fn original(&self) -> Option<&String> {
        let (own, informed) = (self.own().running()?, self.best_informed()?);
        let is_listed = |url| informed.lists_at(own.id, url) == Some(true);
        let counts =
            |it: &Report| it.has_autopilot() && (self.own().is_waiting() || !it.is_waiting());
        let mut twins = self.fellows(own).filter(|(_, it)| it.id == own.id).map(|(url, _)| url);
        twins.find(|url| is_listed(url) && !is_listed(&self.me) && counts(&self.reports[*url]))
    }

    /// The member that knows most about the cluster of the one that has asked. For one without a state that is
    /// a cluster with a leader, if there is any.
    #[must_use]
    pub fn best_informed(&self) -> Option<&Running> {
        // `--force-new-cluster` keeps the cluster's id, and the history that it has left may be the longer one.
        let shares_history = |it: &Running, own: &Running| {
            own.cluster.id == it.cluster.id && !(it.applied > own.applied && lists_removed(it, own))
        };
        let members = self.running().map(|(_, running)| running);
        let members =
            members.filter(|it| self.own().running().is_none_or(|own| shares_history(it, own)));
        members.max_by_key(|it| (it.is_led(), it.applied))
    }
}
