//! A member that has lost its files replaces itself, where no autopilot on the leader does that.
//!
//! It has forgotten its votes and what it acknowledged, and its old machine may boot again. So it has its old id
//! removed and a new one added, and raft itself fences the old process. It proposes both changes at a peer port, as
//! followers forward theirs. etcd and all releases take that, also with authentication.
//!
//! A voter is added as a voter: the cluster then has the size and the quorum that it had before. A change that is
//! proposed twice, or on an old list, is refused when it is applied.

use super::same_urls;
use crate::autopilot::majority;
use crate::members::{Cluster, Member};
use crate::raft::ChangeStep;
use crate::types::NodeId;
use alloc::string::String;
use alloc::vec::Vec;

/// The place that a member takes again. It is recorded, because no list shows it between the two changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejoin {
    pub cluster: u64,
    /// The new id, under which no process has run.
    pub id: NodeId,
    pub is_learner: bool,
    /// Whether its peer URLs are the advertised ones, and not others in `--initial-cluster`.
    pub is_advertised: bool,
}

/// A membership change, and the peer that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejoinProposal {
    pub rejoin: Rejoin,
    pub step: ChangeStep,
    /// The peer URLs of the member that rejoins.
    pub urls: Vec<String>,
    pub peer: (NodeId, Member),
}

/// The id of a peer that runs, and its member list.
pub(super) type PeerList<'a> = (NodeId, &'a Cluster);

impl Rejoin {
    /// A list that has the new id.
    pub(super) fn find<'a>(&self, lists: &[PeerList<'a>]) -> Option<&'a Cluster> {
        lists
            .iter()
            .map(|(_, it)| *it)
            .find(|it| it.id == self.cluster && it.members.contains_key(&self.id))
    }

    /// The next change for a member at these URLs; `None` while the others are no quorum without it. Any peer may be
    /// cut off from the leader, so they take turns.
    pub(super) fn propose(
        self,
        urls: &[String],
        lists: &[PeerList<'_>],
        turn: usize,
    ) -> Option<RejoinProposal> {
        let lists = || lists.iter().filter(|(_, it)| it.id == self.cluster);
        let proposal = |(peer, list): &PeerList<'_>| {
            let old = list
                .members
                .iter()
                .find(|(_, it)| same_urls(&it.peer_urls, urls))
                .map(|(id, _)| *id);
            let others = || list.voters().map(|(id, _)| id).filter(|id| Some(*id) != old);
            let running = others().filter(|id| lists().any(|(peer, _)| peer == id)).count();
            let step = match old {
                Some(old) => ChangeStep::Remove(old),
                None if self.is_learner => ChangeStep::AddLearner(self.id),
                None => ChangeStep::AddVoter(self.id),
            };
            let peer = (*peer, list.members.get(peer)?.clone());
            let has_quorum = running >= majority(others().count() + usize::from(!self.is_learner));
            has_quorum.then(|| RejoinProposal { rejoin: self, step, urls: urls.into(), peer })
        };
        let proposals = Vec::from_iter(lists().filter_map(proposal));
        proposals.get(turn.checked_rem(proposals.len())?).cloned()
    }
}
