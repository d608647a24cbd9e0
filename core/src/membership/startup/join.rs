//! The one way to join, which is etcd's: a member runs with an empty log under an id that has never run, and the leader
//! sends it the rest. That id was recorded in its directory before its addition, or an operator has added it.
//!
//! A member that has lost its files has forgotten its votes and what it acknowledged, and its old machine may boot
//! again. So its old id is removed and a new one added, and raft itself fences the old process. Where no autopilot on
//! the leader does that, the member proposes both changes at a peer port, as followers forward theirs. etcd and all
//! releases take that, also with authentication.
//!
//! It asks for its former role. A learner would have nobody to promote it, and a cluster may admit no further one. A
//! change that is proposed twice, or on an old list, is refused when it is applied.

use super::{AskedPeer, InitialFlags, LogState, has_served, same_urls};
use crate::basics::{Index, NodeId, Rng};
use crate::command::Member;
use crate::membership::autopilot::{Survey, majority, share_request_ids};
use crate::raft::ChangeStep;
use crate::storage::wal::checksum;
use crate::store::Cluster;
use alloc::string::String;
use alloc::vec::Vec;

/// How many of the last bits of a drawn id are random. The others are a checksum of these.
const RANDOM_BITS: u32 = 40;

/// The id for a directory without a member. Any later directory can tell it from one that an operator has added.
pub fn draw_id(random: &mut Rng) -> NodeId {
    with_checksum(NodeId(random.next_u64()))
}

fn with_checksum(id: NodeId) -> NodeId {
    let random = id.0 & ((1 << RANDOM_BITS) - 1);
    NodeId(u64::from(checksum(0, &[&random.to_le_bytes()]) | 1) << RANDOM_BITS | random)
}

/// Whether `member add` has made this entry, and no process has introduced itself under it. A drawn id is not free for
/// another directory, since its own may have voted before it could say so.
#[must_use]
pub fn awaits_first_start(id: NodeId, member: &Member) -> bool {
    !member.is_started() && !has_served(member) && with_checksum(id) != id
}

/// The place that a member takes again. It is recorded, because no list shows it between the two changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub cluster: u64,
    pub is_learner: bool,
    /// Whether its peer URLs are the advertised ones, and not others in `--initial-cluster`.
    pub is_advertised: bool,
}

/// A membership change by which a member replaces its id, and the peer that gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejoinProposal {
    pub cluster: u64,
    /// The member under its new id.
    pub me: (NodeId, Member),
    pub step: ChangeStep,
    pub peer: (NodeId, Member),
}

/// The member lists of the peers that run, however they were asked.
pub struct PeerLists<'a> {
    /// Each with the id of its sender.
    lists: Vec<(NodeId, &'a Cluster)>,
    /// The highest commit index that they report. etcd reports none.
    pub(super) commit: Index,
}

impl<'a> PeerLists<'a> {
    pub(super) fn of_survey(survey: &'a Survey) -> PeerLists<'a> {
        let peers = || survey.running().filter(|(url, _)| **url != survey.me).map(|(_, it)| it);
        let commit = peers().map(|it| it.commit).max().unwrap_or_default();
        PeerLists { lists: peers().map(|it| (it.id, &it.cluster)).collect(), commit }
    }

    /// The lists in the answers of the other members.
    #[must_use]
    pub fn of_reports(flags: &InitialFlags, peers: &'a [AskedPeer]) -> PeerLists<'a> {
        let mut all = PeerLists { lists: Vec::new(), commit: Index(0) };
        for (peer, report) in peers.iter().filter(|(peer, _)| !flags.is_me(peer)) {
            let Some(report) = report else { continue };
            let sender = |list| listed_at(list, &peer.peer_urls).unwrap_or(NodeId::NONE);
            all.lists.extend(report.list.iter().map(|list| (sender(list), list)));
            if let Some(LogState::Running { commit, .. }) = report.log {
                all.commit = all.commit.max(commit);
            }
        }
        all
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &'a Cluster> {
        self.lists.iter().map(|(_, list)| *list)
    }

    /// A list that has this id.
    #[must_use]
    pub fn with(&self, id: NodeId) -> Option<&'a Cluster> {
        self.all().find(|it| it.members.contains_key(&id))
    }

    /// Whether a peer belongs to the cluster of this place.
    pub(super) fn know(&self, place: Place) -> bool {
        self.all().any(|it| it.id == place.cluster)
    }

    /// Whether a peer lists only one voter in the cluster of this place.
    pub(super) fn know_sole_voter(&self, place: Place) -> bool {
        self.all().any(|it| it.id == place.cluster && it.voters().count() == 1)
    }

    fn entries(&self, id: NodeId) -> impl Iterator<Item = &'a Member> {
        self.all().filter_map(move |it| it.members.get(&id))
    }

    /// Whether a drawn id cannot be used: a copy of its directory has got further, or it clashes with a member's.
    #[must_use]
    pub fn spoil(&self, id: NodeId) -> bool {
        let mut listed = self.all().flat_map(|it| it.members.keys());
        self.entries(id).any(has_served)
            || self.with(id).is_none() && listed.any(|it| share_request_ids(id, *it))
    }

    /// The ids that an operator has added at a URL, and that no peer has seen run. Of a majority of the other voters, one
    /// has each entry that was committed with its help, and so its introduction. After `--force-new-cluster`, old members
    /// may list another id than the forced one does.
    pub(super) fn added_at(&self, url: &String) -> impl Iterator<Item = NodeId> {
        let has_witnesses = |id, list| {
            let (others, answers) = self.other_voters(list, Some(id));
            answers >= majority(others)
        };
        self.all().filter_map(|list| list.listed_at(url)).map(|(id, _)| id).filter(move |id| {
            self.entries(*id).all(|it| awaits_first_start(*id, it))
                && self.lists.iter().all(|(peer, _)| peer != id)
                && self.with(*id).is_some_and(|list| has_witnesses(*id, list))
        })
    }

    /// The place of the member that has this id in a list.
    #[must_use]
    pub fn place_of(&self, id: NodeId, list: &Cluster, flags: &InitialFlags) -> Place {
        Place {
            cluster: list.id,
            // A list may lag behind its promotion.
            is_learner: self.entries(id).all(|it| it.learner),
            is_advertised: same_urls(&list.members[&id].peer_urls, &flags.advertised),
        }
    }

    /// The next change that gives a place to this id, for each peer that could take it. There is none while the others
    /// are no quorum without the member.
    #[must_use]
    pub fn proposals(&self, id: NodeId, place: Place, flags: &InitialFlags) -> Vec<RejoinProposal> {
        let peer_urls = flags.urls(place.is_advertised).to_vec();
        let me = Member { peer_urls, learner: place.is_learner, ..Member::default() };
        let proposal = |(peer, list): &(NodeId, &Cluster)| {
            let old = listed_at(list, &me.peer_urls);
            let step = match old {
                Some(old) => ChangeStep::Remove(old),
                None if me.learner => ChangeStep::AddLearner(id),
                None => ChangeStep::AddVoter(id),
            };
            let peer = (*peer, list.members.get(peer)?.clone());
            let (others, answers) = self.other_voters(list, old);
            let has_quorum = answers >= majority(others + usize::from(!me.learner));
            has_quorum.then(|| RejoinProposal {
                cluster: list.id,
                me: (id, me.clone()),
                step,
                peer,
            })
        };
        self.lists.iter().filter(|(_, it)| it.id == place.cluster).filter_map(proposal).collect()
    }

    /// How many voters a list has besides a member, and how many of those answer.
    fn other_voters(&self, list: &Cluster, member: Option<NodeId>) -> (usize, usize) {
        let others = || list.voters().map(|(id, _)| id).filter(|id| Some(*id) != member);
        let answers =
            |id: &NodeId| self.lists.iter().any(|(peer, it)| (peer, it.id) == (id, list.id));
        (others().count(), others().filter(answers).count())
    }
}

/// The member that has any of these peer URLs.
fn listed_at(list: &Cluster, urls: &[String]) -> Option<NodeId> {
    urls.iter().find_map(|url| list.listed_at(url)).map(|(id, _)| id)
}
