//! Finds out, once after each start, whether this member lacks what the others have applied.
//!
//! Earlier releases could leave a member that refused writes which the others applied, or that took a
//! learner which they refused. No log tells which, and hashes do not show it while the member's
//! history is a prefix of theirs. But whatever a peer has applied is committed, so a linearizable
//! read after the peer's answer must include it.

use super::corruption::Corruption;
use crate::Services;
use crate::member::links::member_list;
use crate::peer::corruption::{CorruptionChecker, RevisionCompacted};
use keel_core::{NodeId, View};
use keel_host::{Host, Time};
use std::time::Duration;

/// The pause before each attempt at a linearizable read.
const READ_PAUSE: Duration = Duration::from_millis(500);
/// How long a peer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// etcd is asked for a revision that is ahead by the writes of so many pauses.
const LEAD_PAUSES: i64 = 4;

/// What a peer has applied.
#[derive(Debug)]
struct PeerState {
    id: NodeId,
    /// A revision that it has reached.
    revision: i64,
    members: Vec<NodeId>,
}

impl Corruption {
    /// Raises the CORRUPT alarm for this member if a majority of the voters has writes that it lacks.
    /// Other differences are logged, since they do not tell which member is right.
    pub(super) async fn check_divergence(self, services: Services) {
        let before = self.read_linearizable(&services).await;
        let mut peers = Vec::new();
        for (id, member) in before.cluster.members.iter().filter(|(id, _)| **id != self.me.member) {
            for url in &member.peer_urls {
                let asked =
                    self.host.time().within(ANSWER_TIMEOUT, self.ask_state(*id, url, &services));
                if let Ok(Some(state)) = asked.await {
                    peers.push(state);
                    break;
                }
            }
        }
        self.logger.debug("asked the peers what they have applied", &[]);
        if peers.is_empty() {
            return;
        }
        let mine = self.read_linearizable(&services).await;
        let is_ahead = |peer: &&PeerState| peer.revision > mine.kv.revision();
        let votes = |peer: &&PeerState| mine.cluster.voters().any(|(id, _)| id == peer.id);
        if peers.iter().filter(is_ahead).filter(votes).count() > mine.cluster.voters().count() / 2 {
            match CorruptionChecker::new(&services).raise_alarm(self.me.member).await {
                Ok(()) => return self.log_corrupt_member(self.me.member),
                Err(error) => self.log_failed_check(&error),
            }
        }
        let is_known =
            |id| mine.cluster.members.contains_key(id) || mine.cluster.removed.contains(id);
        for peer in peers.iter().filter(|peer| is_ahead(peer) || !peer.members.iter().all(is_known))
        {
            let advice = "compare `etcdctl endpoint status` and `member list` of all members; start \
                          those that are wrong with an empty directory and --self-repair, one at a time";
            let fields =
                [("remote-peer-id", peer.id.to_string().into()), ("advice", advice.into())];
            self.logger.error("a peer has writes or members that this member lacks", &fields);
        }
    }

    /// Raises the CORRUPT alarm for the whole cluster, so that an operator chooses between two histories before
    /// they differ more.
    pub(super) async fn report_lost_writes(self, services: Services) {
        let advice = "restore this member's copy with `etcdctl autopilot quarantine restore`, or accept \
                      the loss with `etcdctl alarm disarm`";
        self.logger.error("the cluster has lost committed writes", &[("advice", advice.into())]);
        loop {
            self.read_linearizable(&services).await;
            match CorruptionChecker::new(&services).raise_alarm(NodeId::NONE).await {
                Ok(()) => return,
                Err(error) => self.log_failed_check(&error),
            }
        }
    }

    async fn read_linearizable(&self, services: &Services) -> View {
        loop {
            self.host.time().sleep(READ_PAUSE).await;
            if let Ok(view) = services.context().handle.read().await {
                return view;
            }
        }
    }

    /// Asks a peer; `None` if it does not answer, or belongs to another cluster.
    async fn ask_state(&self, id: NodeId, url: &str, services: &Services) -> Option<PeerState> {
        let report = member_list::ask_at(&self.host, url, &[], ANSWER_TIMEOUT).await?;
        let cluster = report.list.filter(|it| it.id == self.me.cluster)?;
        let revision = match report.log {
            Some(_) => self.ask_keel(id, url, services).await,
            None => self.ask_etcd(id, url, services).await,
        };
        let members = cluster.members.into_keys().collect();
        Some(PeerState { id, revision: revision.unwrap_or(0), members })
    }

    /// A revision that a keel member has reached. It serves writes while it hashes.
    async fn ask_keel(&self, id: NodeId, url: &str, services: &Services) -> Option<i64> {
        let mine = services.view().kv;
        // Only the revision in the answer counts, and this hash is the one that a peer has ready.
        match self.ask_at(id, url, mine.compacted().max(1)).await {
            Ok(answer) => Some(answer.current_revision),
            // The peer has compacted more. Only one that is ahead knows the next revision.
            Err(_) => self.ask_if_reached(id, url, mine.revision() + 1).await,
        }
    }

    /// A revision that an etcd member has reached, if it is ahead. It would stall its writes and read its whole
    /// database for any revision that it has, so it is asked for one that a sound cluster has yet to reach.
    async fn ask_etcd(&self, id: NodeId, url: &str, services: &Services) -> Option<i64> {
        let earlier = services.view().kv.revision();
        let now = self.read_linearizable(services).await.kv.revision();
        self.ask_if_reached(id, url, now + 1 + (now - earlier) * LEAD_PAUSES).await
    }

    /// That revision or a later one, if the peer has reached it.
    async fn ask_if_reached(&self, id: NodeId, url: &str, revision: i64) -> Option<i64> {
        match self.ask_at(id, url, revision).await {
            Ok(answer) => Some(answer.current_revision),
            Err(error) => error.get_ref()?.is::<RevisionCompacted>().then_some(revision),
        }
    }
}
