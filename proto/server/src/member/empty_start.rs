//! Decides how a member with `--self-repair` starts on an empty directory: it may be new, or it may
//! have lost votes and entries that others count on. Only the other members can tell, and any one of
//! them may lag behind. So the member counts as new only when all of them have answered.

use super::config::{Config, InitialMembership};
use super::join::{ClusterAnswer, InitialFlags};
use super::peer_reports::{AskedPeer, LogState, PeerReport, ask_all};
use keel_core::members::Member;
use keel_core::mutant::{Mutation, is_active};
use keel_core::{Index, Term};
use keel_host::{Host, Logger, Time};

/// How the member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmptyStart {
    /// As a new member. No vote that it may have lost is in a later term than this one.
    AsNew(Term),
    /// With the state of the other members.
    Repair,
}

/// Asks the other members until their answers decide.
pub(super) async fn wait_for_peers<H: Host>(
    host: &H,
    config: &Config,
    logger: &Logger,
) -> EmptyStart {
    let mut logged = String::new();
    loop {
        let missing = match decide(InitialFlags::of(config), &ask_all(host, config).await) {
            Ok(start) => return start,
            Err(missing) => missing,
        };
        if missing != logged {
            let message = "the data directory is empty: waiting for all other members to tell \
                           whether this one has run before; start them, or leave out \
                           --self-repair if this member is new";
            logger.warn(message, &[("waiting-for", missing.as_str().into())]);
            logged = missing;
        }
        host.time().sleep(config.node.heartbeat).await;
    }
}

/// The decision, or the members whose answers it lacks.
fn decide(flags: InitialFlags<'_>, peers: &[AskedPeer]) -> Result<EmptyStart, String> {
    let reports = || {
        let all = peers.iter().filter_map(|(_, report)| report.as_ref());
        all.filter(|report| !is_foreign(flags, report))
    };
    let lists = || reports().filter_map(|report| report.list.as_ref());
    let me = || lists().flat_map(|list| list.members.values()).filter(|it| flags.is_me(it));
    if me().any(has_served) {
        return Ok(EmptyStart::Repair);
    }
    // A member votes and acknowledges entries before its client URLs are in the list.
    let has_begun = reports().any(|report| has_begun(flags, report));
    if has_begun && flags.initial == InitialMembership::New {
        return Ok(EmptyStart::Repair);
    }
    let votes = |(peer, _): &&AskedPeer| {
        let mut lists = lists().peekable();
        lists.peek().is_none() || lists.any(|list| may_vote(flags, peer, list))
    };
    let voters: Vec<_> = peers.iter().filter(votes).collect();
    let missing: Vec<String> = voters.iter().filter_map(|peer| lacks(flags, peer)).collect();
    if !missing.is_empty() && !is_active(Mutation::FoundsWithoutAnswers) {
        return Err(missing.join(", "));
    }
    // Where the others are no majority, they cannot give their state. Then one of them is in every
    // majority with this member, so it has not been alone in holding an entry.
    let runs = |(_, report): &&&AskedPeer| report.as_ref().is_some_and(|it| it.list.is_some());
    let others_commit = voters.iter().filter(runs).count() * 2 > voters.len() + 1;
    if has_begun && others_commit && me().any(|me| !me.learner) {
        return Ok(EmptyStart::Repair);
    }
    let terms = reports().filter_map(|report| match report.log {
        Some(LogState::Running { term, .. }) => Some(term),
        _ => None,
    });
    Ok(EmptyStart::AsNew(terms.max().unwrap_or_default()))
}

/// Whether a list leaves open that another member is a voter.
fn may_vote(flags: InitialFlags<'_>, peer: &Member, list: &ClusterAnswer) -> bool {
    let find = |is: &dyn Fn(&Member) -> bool| list.members.values().find(|member| is(member));
    match find(&|member| peer.peer_urls.iter().all(|url| member.peer_urls.contains(url))) {
        Some(listed) => !listed.learner,
        // It was removed if the list is short of it, and does not lag behind this member's addition.
        None => {
            flags.initial == InitialMembership::New
                || list.members.len() >= flags.cluster.members.len()
                || find(&|member| flags.is_me(member)).is_none()
        }
    }
}

/// Why a member's answer is still needed, if it is.
fn lacks(flags: InitialFlags<'_>, (peer, report): &AskedPeer) -> Option<String> {
    let why = match report {
        None => "does not answer",
        Some(report) if is_foreign(flags, report) => {
            "has another --initial-cluster or --initial-cluster-token"
        }
        Some(_) => return None,
    };
    Some(format!("{} at {} {why}", peer.name, peer.peer_urls.join(",")))
}

/// Whether a member belongs to another cluster than the one that this member would found. A cluster
/// that has begun and lists this member is its own, whatever the flags say today.
fn is_foreign(flags: InitialFlags<'_>, report: &PeerReport) -> bool {
    let Some(ClusterAnswer { cluster, members }) = &report.list else { return false };
    let is_mine = has_begun(flags, report) && members.values().any(|it| flags.is_me(it));
    flags.initial == InitialMembership::New && *cluster != flags.cluster.id && !is_mine
}

/// Whether a member knows that the cluster has had a leader.
fn has_begun(flags: InitialFlags<'_>, report: &PeerReport) -> bool {
    // The first entries of a cluster add its members, and count as committed without a leader.
    let founded = Index(flags.cluster.members.len() as u64);
    match report.log {
        Some(LogState::Empty) => false,
        Some(LogState::Repairing) => true,
        Some(LogState::Running { commit, was_led, .. }) => was_led || commit > founded,
        None => report.list.iter().flat_map(|list| list.members.values()).any(has_served),
    }
}

/// A member publishes its client URLs before it serves.
fn has_served(member: &Member) -> bool {
    !member.client_urls.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::NodeId;
    use keel_core::members::Cluster;

    const CLUSTER: u64 = 7;

    fn member(id: u64) -> Member {
        let peer_urls = vec![format!("http://m{id}")];
        Member { name: format!("m{id}"), peer_urls, ..Member::default() }
    }

    /// A response in words. This member is the first of `size`.
    fn report(words: &str, size: u64) -> Option<PeerReport> {
        let has = |word: &str| words.split('+').any(|one| one == word);
        let log = match words {
            "silent" => return None,
            "empty" => return Some(PeerReport { log: Some(LogState::Empty), list: None }),
            "repairing" => return Some(PeerReport { log: Some(LogState::Repairing), list: None }),
            _ if has("etcd") => None,
            _ => Some(LogState::Running {
                term: Term(if has("campaigned") { 4 } else { 1 }),
                commit: Index(size + u64::from(has("committed"))),
                was_led: has("led"),
            }),
        };
        let members = (1..=size).filter(|id| !has(&format!("without{id}"))).map(|id| {
            let served = has(&format!("served{id}")).then(|| String::from("http://client"));
            let learner = has(&format!("learner{id}"));
            (NodeId(id), Member { client_urls: Vec::from_iter(served), learner, ..member(id) })
        });
        let cluster = CLUSTER + u64::from(has("foreign"));
        Some(PeerReport { log, list: Some(ClusterAnswer { cluster, members: members.collect() }) })
    }

    fn decision(initial: InitialMembership, peers: &str) -> String {
        let size = peers.split(' ').count() as u64 + 1;
        let members = (1..=size).map(|id| (NodeId(id), member(id))).collect();
        let cluster = Cluster { id: CLUSTER, members, ..Cluster::default() };
        let flags = InitialFlags { initial, cluster: &cluster, me: NodeId(1), advertised: &[] };
        let reports = peers.split(' ').map(|words| report(words, size));
        let peers: Vec<_> = cluster.members.values().skip(1).cloned().zip(reports).collect();
        match decide(flags, &peers) {
            Ok(EmptyStart::AsNew(term)) => format!("new after term {}", term.0),
            Ok(EmptyStart::Repair) => String::from("repair"),
            Err(missing) => missing,
        }
    }

    #[test]
    fn a_cluster_is_founded_only_if_no_member_knows_of_a_leader() {
        let other = "m2 at http://m2 has another --initial-cluster or --initial-cluster-token";
        for (peers, expected) in [
            ("empty empty", "new after term 0"),
            ("founded empty", "new after term 1"),
            ("campaigned", "new after term 4"),
            ("etcd etcd", "new after term 0"),
            ("founded silent", "m3 at http://m3 does not answer"),
            ("empty silent", "m3 at http://m3 does not answer"),
            ("foreign empty", other),
            ("founded led", "repair"),
            ("silent committed", "repair"),
            ("repairing empty", "repair"),
            ("etcd+served2 silent", "repair"),
            ("foreign+led+served1 silent", "repair"),
        ] {
            assert_eq!(decision(InitialMembership::New, peers), expected, "{peers}");
        }
    }

    #[test]
    fn an_added_member_joins_only_if_no_entry_can_depend_on_it() {
        for (peers, expected) in [
            ("led", "new after term 1"),
            ("led+learner1 led+learner1", "new after term 1"),
            ("led+learner3 silent", "new after term 1"),
            ("led+without3 silent", "new after term 1"),
            ("led+without1+without3 silent", "m3 at http://m3 does not answer"),
            ("led+learner1 silent", "m3 at http://m3 does not answer"),
            ("led+learner1 led", "repair"),
            ("led led", "repair"),
            ("led+served1 silent", "repair"),
        ] {
            assert_eq!(decision(InitialMembership::Existing, peers), expected, "{peers}");
        }
    }
}
