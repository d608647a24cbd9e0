//! The decisions of a member that [replaces its id](crate::startup::rejoin) by itself.

use super::{INSTALLATION, StartMachine};
use crate::autopilot::{Survey, majority, share_request_ids};
use crate::members::Cluster;
use crate::startup::StartAction::{Ask, Fetch, Propose, Quarantine, Record};
use crate::startup::StartPhase::Repairing;
use crate::startup::rejoin::PeerList;
use crate::startup::{
    AskedPeer, DirContents, Rejoin, StartRefusal, StartStage, StateSource, has_served, same_urls,
};
use crate::storage::wal::LogOwner;
use crate::types::NodeId;
use alloc::string::String;
use alloc::vec::Vec;

const NO_QUORUM: &str =
    "waiting for a quorum without this member, which needs a new id: start the other members";
const UNCOMMITTED: &str = "waiting for the cluster to replace this member's id: check that it has a leader, and \
                           that no other machine runs as this member";
const OCCUPIED: &str = "another member has answered at this one's peer URL: stop the unwanted machine, and \
                        restart this member if it is to stay";

impl StartMachine {
    /// The owner of the damaged files, if the cluster that repairs them continues their history.
    ///
    /// Equal ids do not prove that: a restore keeps them. But a restored cluster lists no member as having served
    /// before it has served there, and one that was forced lists only its survivor.
    #[must_use]
    pub fn known_owner(&self) -> Option<LogOwner> {
        self.owner.filter(|_| self.owners_peers.is_some())
    }

    /// All lists must agree, since some peers may have missed a restore. Once the owner is removed, the proof lasts
    /// only while a quorum runs: without one, an operator may be making a new cluster. A paused member misses that
    /// time, but sees that a forced cluster has lost voters.
    pub(super) fn review_owner<'a>(&mut self, lists: impl Iterator<Item = &'a Cluster>) {
        let (Some(LogOwner { cluster, id, .. }), lists) = (self.owner, Vec::from_iter(lists))
        else {
            return;
        };
        let agrees = |it: &&Cluster| {
            it.id == cluster
                && lists.len() >= majority(it.voters().count())
                && it.members.get(&id).map_or(self.owners_peers.is_some(), has_served)
                && self.owners_peers.iter().flatten().all(|peer| it.members.contains_key(peer))
        };
        let agreed = lists.first().filter(|_| lists.iter().all(agrees));
        let peers_in =
            |it: &Cluster| it.voters().map(|(peer, _)| peer).filter(|it| *it != id).collect();
        self.owners_peers =
            agreed.map(|it| self.owners_peers.take().unwrap_or_else(|| peers_in(it)));
    }

    pub(super) fn repair_from(&mut self, peers: &[AskedPeer]) {
        let lists = || peers.iter().filter_map(|(_, report)| report.as_ref()?.list.as_ref());
        let running = Vec::from_iter(peers.iter().filter_map(|(peer, report)| {
            let list = report.as_ref()?.list.as_ref()?;
            let is_peer = |urls: &[String]| urls.iter().any(|url| peer.peer_urls.contains(url));
            Some((*list.members.iter().find(|(_, it)| is_peer(&it.peer_urls))?.0, list))
        }));
        self.review_owner(lists());
        let is_in_place = |(peer, report): &AskedPeer| {
            self.flags.initial.is_me(peer) && report.as_ref().is_some_and(|it| it.list.is_some())
        };
        if peers.iter().any(is_in_place) {
            self.deference.until_restart(OCCUPIED);
        }
        if let Some(reason) = self.deference.reason() {
            self.wait(reason);
        } else if let StartStage::Rejoining(rejoin) = self.stage
            && lists().any(|it| it.id == rejoin.cluster)
        {
            self.rejoin(rejoin, &running);
        } else if let Some((old, cluster)) = self.flags.initial.find_me(lists()) {
            // A list may lag behind its promotion.
            let is_learner = lists().filter_map(|it| it.members.get(&old)).all(|it| it.learner);
            let is_advertised =
                same_urls(&cluster.members[&old].peer_urls, &self.flags.initial.advertised);
            let rejoin = Rejoin {
                cluster: cluster.id,
                id: self.draw_id_for(&running),
                is_learner,
                is_advertised,
            };
            self.rejoin(rejoin, &running);
        } else if lists().all(|list| list.members.is_empty()) {
            self.wait("no other initial member with data answers");
        } else if peers.iter().all(|(_, report)| report.is_some()) {
            self.refuse(StartRefusal::NotListed);
        } else {
            self.wait("those that answer list no member with this one's peer URLs");
        }
    }

    fn rejoin(&mut self, mut rejoin: Rejoin, lists: &[PeerList<'_>]) {
        // A copy of this directory has got further.
        if lists.iter().any(|(_, it)| it.members.get(&rejoin.id).is_some_and(has_served)) {
            rejoin.id = self.draw_id_for(lists);
        }
        let Some(list) = rejoin.find(lists) else {
            let urls = self.flags.initial.urls(rejoin.is_advertised).to_vec();
            return self.propose(rejoin, &urls, lists);
        };
        let source = StateSource::Repair { id: rejoin.id, cluster: list.clone() };
        let reason = self
            .defect
            .as_ref()
            .map(|(reason, _)| *reason)
            .filter(|_| self.contents == DirContents::Member);
        self.plan.extend([Fetch(source), Quarantine(reason)].into_iter().chain(INSTALLATION));
    }

    /// Takes a voter's place under a leader without the autopilot.
    pub(super) fn replace_self(&mut self, survey: &Survey, cluster: u64, urls: &[String]) {
        let rejoin =
            Rejoin { cluster, id: self.vacancy().id, is_learner: false, is_advertised: true };
        let lists = Vec::from_iter(survey.running().map(|(_, it)| (it.id, &it.cluster)));
        match rejoin.find(&lists) {
            Some(list) => self.fill(StateSource::Repair { id: rejoin.id, cluster: list.clone() }),
            None => self.propose(rejoin, urls, &lists),
        }
    }

    fn draw_id_for(&mut self, lists: &[PeerList<'_>]) -> NodeId {
        let listed = || lists.iter().flat_map(|(_, it)| it.members.keys());
        let mut ids = core::iter::repeat_with(|| self.draw_id());
        ids.find(|id| !listed().any(|it| share_request_ids(*id, *it)))
            .expect("the draws do not end")
    }

    fn propose(&mut self, rejoin: Rejoin, urls: &[String], lists: &[PeerList<'_>]) {
        self.turns += 1;
        let Some(proposal) = rejoin.propose(urls, lists, self.turns) else {
            return self.wait(NO_QUORUM);
        };
        if self.phase == Repairing && self.stage != StartStage::Rejoining(rejoin) {
            self.plan.push_back(Record(StartStage::Rejoining(rejoin)));
        }
        let is_repeated =
            self.proposed.replace(proposal.clone()).is_some_and(|it| it.step == proposal.step);
        self.plan.push_back(Propose(proposal));
        if is_repeated { self.wait(UNCOMMITTED) } else { self.plan.push_back(Ask) }
    }
}
