//! The links to peers: since when they are up, and which versions the peers run.

use super::Config;
use crate::basics::{Instant, NodeId};
use crate::command::Command;
use crate::store::{Cluster, minor};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// How long the link to a peer must have been up before the peer counts as connected.
pub(crate) const LINK_UPTIME_MIN: Duration = Duration::from_secs(5);

/// The cluster version while some members' versions are unknown.
const VERSION_MIN: (u64, u64) = (3, 0);

#[derive(Clone, Debug, PartialEq, Eq)]
struct PeerLink {
    /// When the link came up; `None` while it is down.
    up_since: Option<Instant>,
    /// The version that the peer reported; empty before the first report.
    version: String,
}

code!(struct PeerLink { up_since, version });

#[derive(Debug)]
pub(super) struct PeerLinks {
    /// The links to all peers, except those that were never up.
    links: BTreeMap<NodeId, PeerLink>,
    /// When the peers that ran at this member's start should have connected.
    expected_by: Instant,
}

code!(struct PeerLinks { links, expected_by });

impl PeerLinks {
    pub(super) fn new(expected_by: Instant) -> PeerLinks {
        PeerLinks { links: BTreeMap::new(), expected_by }
    }

    pub(super) fn up(&mut self, now: Instant, peer: NodeId, version: String) {
        let link =
            self.links.entry(peer).or_insert(PeerLink { up_since: None, version: String::new() });
        link.up_since.get_or_insert(now);
        link.version = version;
    }

    pub(super) fn down(&mut self, peer: NodeId) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.up_since = None;
        }
    }

    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.up_since.is_some())
    }

    /// Whether the link to a peer is up, or has not had the time for that.
    pub(super) fn may_be_up(&self, now: Instant, peer: NodeId) -> bool {
        self.is_up(peer) || now < self.expected_by
    }

    /// Whether the link to a peer has been up for long enough.
    pub(super) fn connected(&self, now: Instant, peer: NodeId) -> bool {
        let since = self.links.get(&peer).and_then(|link| link.up_since);
        since.is_some_and(|since| now.since(since) >= LINK_UPTIME_MIN)
    }

    /// The peer whose link has been up for the longest time.
    pub(super) fn longest_connected(&self, peers: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let since = |peer: NodeId| {
            let since = self.links.get(&peer).and_then(|link| link.up_since)?;
            Some((since, peer))
        };
        peers.filter_map(since).min().map(|(_, peer)| peer)
    }

    /// The change of the cluster version that is due, if any.
    pub(super) fn next_version(&self, config: &Config, cluster: &Cluster) -> Option<Command> {
        let set = |(major, minor)| Command::ClusterVersion(alloc::format!("{major}.{minor}.0"));
        let others = cluster.members.keys().filter(|id| **id != config.id);
        let others = others.map(|id| self.version(*id).and_then(minor));
        let spoken: Option<Vec<(u64, u64)>> =
            core::iter::once(minor(&config.version)).chain(others).collect();
        let Some(now) = minor(&cluster.version) else {
            // While some members' versions are unknown, the lowest possible one.
            let lowest = spoken.and_then(|spoken| spoken.into_iter().min());
            return Some(set(lowest.unwrap_or(VERSION_MIN)));
        };
        let spoken = spoken?;
        let lowest = spoken.iter().copied().min()?;
        let Some(target) = cluster.target().and_then(minor) else {
            return (now < lowest).then(|| set(lowest));
        };
        if spoken.iter().all(|version| *version == target) {
            return Some(Command::Downgrade { target: String::new() });
        }
        // A downgrade goes back by one minor version. Members may run the target version already.
        let one_back = target.0 == now.0 && target.1 + 1 == now.1;
        (one_back && target <= lowest).then(|| set(target))
    }

    /// The version of a peer whose link is up. One that is down may come back with another.
    fn version(&self, peer: NodeId) -> Option<&str> {
        let link = self.links.get(&peer).filter(|link| link.up_since.is_some());
        link.map(|link| link.version.as_str()).filter(|version| !version.is_empty())
    }
}
