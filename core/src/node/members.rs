//! Membership changes, links to peers, the cluster version and leadership transfers.
//!
//! A membership change is checked twice. Before it is proposed, the member that received the
//! request also checks its links to the peers. When it is applied, all members check nothing but
//! the membership itself, so that all reach the same decision.

use super::{Node, change_fields};
use crate::command::{Command, Refusal, Reply};
use crate::entry::Payload;
use crate::input::Order;
use crate::members::{Member, minor};
use crate::note::Note;
use crate::output::Output;
use crate::raft::{Change, ChangeStep};
use crate::types::{Instant, NodeId, Ticket};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// How long the link to a peer must have been up before the peer counts as connected.
pub(crate) const LINK_UPTIME_MIN: Duration = Duration::from_secs(5);

/// The cluster version while some members' versions are unknown.
const VERSION_MIN: (u64, u64) = (3, 0);

/// A learner can be promoted once its log reaches this many tenths of the leader's last index.
const READY_TENTHS: u64 = 9;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PeerLink {
    /// When the link came up; `None` while it is down.
    up_since: Option<Instant>,
    /// The version that the peer reported; empty before the first report.
    version: String,
}

crate::code::code!(struct PeerLink { up_since, version });

/// The links to all peers, except those that were never up.
#[derive(Debug, Default)]
pub(super) struct PeerLinks(BTreeMap<NodeId, PeerLink>);

crate::code::code!(newtype PeerLinks);

impl PeerLinks {
    fn up(&mut self, now: Instant, peer: NodeId, version: String) {
        let link =
            self.0.entry(peer).or_insert(PeerLink { up_since: None, version: String::new() });
        link.up_since.get_or_insert(now);
        link.version = version;
    }

    fn down(&mut self, peer: NodeId) {
        if let Some(link) = self.0.get_mut(&peer) {
            link.up_since = None;
        }
    }

    fn is_up(&self, peer: NodeId) -> bool {
        self.0.get(&peer).is_some_and(|link| link.up_since.is_some())
    }

    /// Whether the link to a peer has been up for long enough.
    fn connected(&self, now: Instant, peer: NodeId) -> bool {
        let since = self.0.get(&peer).and_then(|link| link.up_since);
        since.is_some_and(|since| now.since(since) >= LINK_UPTIME_MIN)
    }

    /// The peer whose link has been up for the longest time.
    fn longest_connected(&self, peers: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let since = |peer: NodeId| {
            let since = self.0.get(&peer).and_then(|link| link.up_since)?;
            Some((since, peer))
        };
        peers.filter_map(since).min().map(|(_, peer)| peer)
    }

    /// The version of a peer whose link is up. One that is down may come back with another.
    fn version(&self, peer: NodeId) -> Option<&str> {
        let link = self.0.get(&peer).filter(|link| link.up_since.is_some());
        link.map(|link| link.version.as_str()).filter(|version| !version.is_empty())
    }
}

/// The quorum of a number of voters.
fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl Node {
    /// The link to a peer came up, or the peer reported another version.
    pub(super) fn link_up(&mut self, peer: NodeId, version: String) {
        self.links.up(self.now, peer, version);
        self.update_cluster_version();
    }

    /// The link to a peer went down: messages that were sent may be lost.
    pub(super) fn link_down(&mut self, peer: NodeId) {
        self.links.down(peer);
        self.raft.link_down(peer);
    }

    /// Proposes a membership change, with this member's limit of learners.
    pub(super) fn admit_change(&mut self, ticket: Ticket, bytes: Bytes, change: Arc<Change>) {
        let bytes = match change_fields::needs_learner_limit(&change) {
            true => change_fields::with_learner_limit(&bytes, self.config.learners_max),
            false => bytes,
        };
        self.propose_change(ticket, bytes, change);
    }

    /// Checks a membership change and proposes it. A retry is checked, too: the members may be others by
    /// then.
    pub(super) fn propose_change(&mut self, ticket: Ticket, bytes: Bytes, change: Arc<Change>) {
        let verdict = self.check_change(&change);
        let payload = Payload::Change { bytes, change };
        match verdict.and_then(|()| self.submit(payload.clone())) {
            Ok(term) => self.track_in_flight(ticket, term, payload),
            Err(refusal) => self.send_reply(ticket, Err(refusal)),
        }
    }

    /// The checks before a proposal, in etcd's order.
    fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        if change.promote && !self.leads {
            return Err(Refusal::NotLeader);
        }
        let Some(&step) = change.steps.first() else { return Ok(()) };
        match step {
            ChangeStep::AddVoter(id) if change.promote => self.check_promotion(id),
            ChangeStep::AddVoter(_) | ChangeStep::AddLearner(_) if !self.config.strict_reconfig => {
                Ok(())
            }
            ChangeStep::AddVoter(_) => {
                let (voters, started) = self.voters_without(NodeId::NONE);
                let first_joiner = started == 1 && voters == 1;
                if !first_joiner && started < majority(voters + 1) {
                    return Err(Refusal::NotEnoughStarted);
                }
                self.check_quorum_with(1)
            }
            ChangeStep::AddLearner(_) => self.check_quorum_with(0),
            ChangeStep::Remove(id) => self.check_removal(id),
            ChangeStep::Update(_) => Ok(()),
        }
    }

    fn check_promotion(&self, id: NodeId) -> Result<(), Refusal> {
        let mine = self.raft.matched(self.config.id).unwrap_or_default();
        let theirs = self.raft.matched(id).ok_or(Refusal::MemberNotFound)?;
        let is_learner = self.cluster.members.get(&id).is_some_and(|member| member.learner);
        if is_learner && theirs.0 * 10 < mine.0 * READY_TENTHS {
            return Err(Refusal::LearnerNotReady);
        }
        let (voters, started) = self.voters_without(NodeId::NONE);
        if self.config.strict_reconfig && started + 1 < majority(voters + 1) {
            return Err(Refusal::NotEnoughStarted);
        }
        Ok(())
    }

    fn check_removal(&self, id: NodeId) -> Result<(), Refusal> {
        let known = self.cluster.members.get(&id);
        // Without a voter the cluster could never change again.
        let is_checked = self.config.strict_reconfig || self.raft.config().only_voter_is(id);
        if !is_checked || known.is_some_and(|member| member.learner) {
            return Ok(());
        }
        let (voters, started) = self.voters_without(id);
        if started < majority(voters) {
            return Err(Refusal::NotEnoughStarted);
        }
        let me = self.config.id;
        // A voter that is not connected does not help to form a quorum, so its removal costs
        // nothing. Whether a member exists is checked when the change is applied.
        if id != me && (known.is_none() || !self.links.is_up(id)) {
            return Ok(());
        }
        let all = self.cluster.voters().count();
        if self.connected_voters().saturating_sub(1) < 1 + all.saturating_sub(1) / 2 {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    /// The number of voters besides this one, and how many of them have ever started.
    fn voters_without(&self, id: NodeId) -> (usize, usize) {
        let voters = || self.cluster.voters().filter(|(voter, _)| *voter != id);
        (voters().count(), voters().filter(|(_, member)| member.is_started()).count())
    }

    fn connected_voters(&self) -> usize {
        self.cluster.voters().filter(|(id, _)| self.is_connected(*id)).count()
    }

    pub(super) fn is_connected(&self, id: NodeId) -> bool {
        id == self.config.id || self.links.connected(self.now, id)
    }

    /// Checks that a quorum would still be connected with so many more voters.
    fn check_quorum_with(&self, added: usize) -> Result<(), Refusal> {
        let voters = self.cluster.voters().count();
        let healthy = voters == 1 || self.connected_voters() >= majority(voters + added);
        if healthy { Ok(()) } else { Err(Refusal::Unhealthy) }
    }

    /// Applies a committed membership change to raft's configuration and to the list of members. If
    /// the change is invalid, neither changes.
    pub(super) fn apply_change(&mut self, bytes: &[u8], change: &Change) {
        let stated = change_fields::learner_limit(bytes).filter(|_| !mutant!(LearnerLimitOfToday));
        if stated.is_none() && change_fields::needs_learner_limit(change) {
            // The next start may have another flag, and must not decide again.
            self.checkpoints.require(self.applied.0.next());
        }
        let learners_max = stated.unwrap_or(self.config.learners_max);
        let reply = match self.cluster.validate_change(change, self.raft.config(), learners_max) {
            Ok(()) => {
                self.raft.apply_change(change);
                self.change_members(change);
                if let Some(declaration) = change_fields::declaration(bytes) {
                    Arc::make_mut(&mut self.auth).declare(Some(declaration));
                }
                Ok(Reply::Members(Arc::clone(&self.cluster)))
            }
            Err(refusal) => Err(refusal),
        };
        if change.ticket != Ticket::default() {
            self.send_reply(change.ticket, reply);
        }
    }

    fn change_members(&mut self, change: &Change) {
        Arc::make_mut(&mut self.cluster).apply_change(change);
        self.emit_members();
        self.update_cluster_version();
        self.disarm_orphans();
        if self.cluster.removed.contains(&self.config.id) {
            self.note(Note::RemovedSelf);
            self.outputs.push_back(Output::Leave);
        }
    }

    /// Hands the membership to the driver.
    pub(super) fn emit_members(&mut self) {
        self.outputs.push_back(Output::Members(Arc::clone(&self.cluster)));
    }

    /// Applies the name and client URLs that a member published.
    pub(super) fn on_published(&mut self, id: NodeId, name: &str, client_urls: &[String]) {
        // The member may have been removed meanwhile.
        if let Some(member) = Arc::make_mut(&mut self.cluster).members.get_mut(&id) {
            member.name = name.into();
            member.client_urls = client_urls.to_vec();
        }
    }

    /// On the leader, proposes a change of the cluster version if one is due: up to the lowest
    /// version of all members, or down to the target of a downgrade. Ends a downgrade when all
    /// members run the target version.
    pub(super) fn update_cluster_version(&mut self) {
        if !self.leads || self.raft.begins_term() || self.own.values().any(|own| own.is_version()) {
            return;
        }
        if let Some(command) = self.next_version() {
            self.propose_internal(command, super::InternalProposal::Version);
        }
    }

    fn next_version(&self) -> Option<Command> {
        let set = |(major, minor)| Command::ClusterVersion(alloc::format!("{major}.{minor}.0"));
        let others = self.cluster.members.keys().filter(|id| **id != self.config.id);
        let others = others.map(|id| self.links.version(*id).and_then(minor));
        let spoken: Option<Vec<(u64, u64)>> =
            core::iter::once(minor(&self.config.version)).chain(others).collect();
        let Some(now) = minor(&self.cluster.version) else {
            // While some members' versions are unknown, the lowest possible one.
            let lowest = spoken.and_then(|spoken| spoken.into_iter().min());
            return Some(set(lowest.unwrap_or(VERSION_MIN)));
        };
        let spoken = spoken?;
        let lowest = spoken.iter().copied().min()?;
        let Some(target) = self.cluster.target().and_then(minor) else {
            return (now < lowest).then(|| set(lowest));
        };
        if spoken.iter().all(|version| *version == target) {
            return Some(Command::Downgrade { target: String::new() });
        }
        // A downgrade goes back by one minor version. Members may run the target version already.
        let one_back = target.0 == now.0 && target.1 + 1 == now.1;
        (one_back && target <= lowest).then(|| set(target))
    }

    /// Transfers the leadership, and replies when the new leader is known.
    pub(super) fn admit_transfer(&mut self, ticket: Ticket, order: &Order) {
        if !self.leads {
            return self.send_reply(ticket, Err(Refusal::NotLeader));
        }
        let me = self.config.id;
        let to = match *order {
            Order::MoveLeader { to } => to,
            // The voter whose link has been up for the longest time is most likely up to date.
            _ => {
                let voters = || self.cluster.voters().map(|(id, _)| id).filter(|id| *id != me);
                let fit =
                    self.links.longest_connected(voters().filter(|id| !self.raft.is_unfit(*id)));
                match fit.or_else(|| self.links.longest_connected(voters())) {
                    Some(to) => to,
                    None => return self.send_reply(ticket, Ok(Reply::Done)),
                }
            }
        };
        let votes = self.cluster.members.get(&to).is_some_and(|member: &Member| !member.learner);
        if !votes {
            return self.send_reply(ticket, Err(Refusal::BadTransferee));
        }
        if to == me {
            return self.send_reply(ticket, Ok(Reply::Done));
        }
        self.transfers.push((ticket, to));
        self.raft.transfer_leader(self.now, to);
    }

    /// Answers the transfers whose target is the new leader.
    pub(super) fn answer_transfers(&mut self) {
        let leader = self.leader;
        let (done, waiting) =
            core::mem::take(&mut self.transfers).into_iter().partition(|(_, to)| *to == leader);
        self.transfers = waiting;
        let done: alloc::vec::Vec<(Ticket, NodeId)> = done;
        for (ticket, _) in done {
            self.send_reply(ticket, Ok(Reply::Done));
        }
    }

    /// Whether a request waits for a leadership transfer.
    pub(super) fn is_transfer(&self, ticket: Ticket) -> bool {
        self.transfers.iter().any(|(waiting, _)| *waiting == ticket)
    }
}
