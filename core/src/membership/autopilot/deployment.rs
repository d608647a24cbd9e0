//! Which deployment a member belongs to.
//!
//! Cluster ids change with each restore and recovery, and whatever is stored in the state travels with its copies.
//! So the identity is a name in the flags: it outlives all volumes, and a copy elsewhere has another.

use super::{MemberStage, Report, Running};
use alloc::string::String;

/// The identity of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    name: String,
    is_named: bool,
}

impl Deployment {
    /// One that the operator has named (`--autopilot-name`).
    #[must_use]
    pub fn named(name: &str) -> Deployment {
        Deployment { name: name.into(), is_named: true }
    }

    /// One that goes by the first entry of `--autopilot-peers`, which no resize changes.
    #[must_use]
    pub fn unnamed(first_peer: &str) -> Deployment {
        Deployment { name: first_peer.into(), is_named: false }
    }

    /// What reports and the archive call it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the operator has chosen the name.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.is_named
    }

    /// What a data directory remembers of the deployment in which it has last run.
    #[must_use]
    pub fn stamp(&self) -> u64 {
        if self.is_named { crate::archive::digest(&self.name).max(1) } else { 0 }
    }

    /// Whether a peer belongs to another deployment, so that its answer counts as silence. Each report comes with
    /// its peer URL. etcd and earlier releases state no deployment.
    #[must_use]
    pub fn is_stranger(
        &self,
        (me, own): (&String, &Report),
        (url, report): (&String, &Report),
        stated: Option<&Deployment>,
    ) -> bool {
        let fellows =
            own.running().zip(report.running()).filter(|(own, it)| own.cluster.id == it.cluster.id);
        // The list of a member that has moved proves nothing: it may be a clone's.
        let has_moved = own.running().is_some_and(|own| {
            let by_peer = fellows.and_then(|(_, it)| it.lists_at(own.id, me));
            by_peer.or(own.lists_at(own.id, me)) == Some(false)
        });
        // Raft counts on a listed member anyway, so a rolling restart can set or change the name.
        let is_listed =
            !has_moved && fellows.is_some_and(|(own, it)| own.lists_at(it.id, url) == Some(true));
        // A plain cluster of one has no name and no second URL, and takes in nobody without `member add`.
        let is_asked_to_grow = matches!(own.stage, MemberStage::Empty { .. })
            && own.declared.contains(url)
            && !report.has_autopilot()
            && listed(report).eq([url]);
        if is_listed || is_asked_to_grow || mutant!(StrangerCounts) {
            return false;
        }
        // A cluster of one moves unconfirmed, so its word does not count against its original.
        let has_forked = |(own, it): (&Running, &Running)| {
            it.id == own.id
                && it.cluster.members.len() == 1
                && [own.lists_at(it.id, me), it.lists_at(it.id, url)] == [Some(true); 2]
        };
        if fellows.is_some_and(has_forked) {
            return true;
        }
        if let Some(stated) = stated.filter(|it| self.is_named && it.is_named) {
            return stated.name != self.name;
        }
        // Its own URL may be a reused address, so it must share another one, unless it knows none.
        let is_ours = |it: &String| {
            it == me || own.declared.contains(it) || !has_moved && listed(own).any(|url| url == it)
        };
        // A cloned volume lists the URLs of its source, so a list counts only at one of these.
        let known = report.declared.iter().chain(listed(report).filter(|_| is_ours(url)));
        if self.is_named || stated.is_some_and(Deployment::is_named) {
            // No single address draws a named deployment into another one.
            let mut shared = known.chain([url]).filter(|it| is_ours(it));
            return shared.next().is_none_or(|first| shared.all(|it| it == first));
        }
        let mut others = known.filter(|it| *it != url).peekable();
        if others.peek().is_none() { !is_ours(url) } else { !others.any(is_ours) }
    }
}

/// The peer URLs in a member's state.
fn listed(report: &Report) -> impl Iterator<Item = &String> {
    let members = report.running().into_iter().flat_map(|it| it.cluster.members.values());
    members.flat_map(|member| &member.peer_urls)
}
