//! What a member without the autopilot must learn from the others while it has no log.

use crate::member::config::{Config, InitialMembership};
use crate::member::links::member_list::ask_at;
use keel_core::NodeId;
use keel_core::members::{Cluster, Member};
use keel_core::membership::startup::{AskedPeer, InitialFlags, InitialMode, ListReport, same_urls};
use keel_host::logger::Logger;
use keel_host::{AnyHost, Failure, Host, Time, advertised_as_listed, check_same_urls};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The timeout of a request to one member, as in etcd.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the other members are queried before this member's list counts as wrong, and the pause
/// between: the responding member may not know yet that this one was added.
const TRIES: u32 = 10;
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) fn initial_flags(config: &Config) -> InitialFlags {
    let mode = match config.initial {
        InitialMembership::New => InitialMode::New,
        InitialMembership::Existing => InitialMode::Existing,
        InitialMembership::Alone => InitialMode::Forced,
    };
    let (cluster, advertised) = (config.cluster.clone(), config.advertise_peer_urls.clone());
    InitialFlags { mode, cluster, me: config.node.id, advertised }
}

/// Queries the other initial members in turn until one responds.
async fn fetch_members(host: &AnyHost, config: &Config, patience: Duration) -> Option<Cluster> {
    let all = config.cluster.members.values().flat_map(|member| &member.peer_urls);
    let others: BTreeSet<_> = all.filter(|url| !config.advertise_peer_urls.contains(url)).collect();
    for url in others {
        if let Some(list) = ask_at(host, url, &[], patience).await.and_then(|report| report.list) {
            return Some(list);
        }
    }
    None
}

/// How long a peer may take to answer a member that can do without it, or asks again.
fn patience(config: &Config) -> Duration {
    config.node.election + Duration::from_secs(1)
}

/// Asks every other member that the flags name, and every one that those list beside this member. During a repair
/// the lists lack it for a while.
pub(super) async fn ask_all(host: &AnyHost, config: &Config, is_repair: bool) -> Vec<AskedPeer> {
    let flags = initial_flags(config);
    let at = |url: &String| Member { peer_urls: vec![url.clone()], ..Member::default() };
    let named = config.cluster.members.values().cloned().chain(config.repair_from.iter().map(at));
    let (mut unasked, mut asked) = (VecDeque::from_iter(named), Vec::<AskedPeer>::new());
    while let Some(member) = unasked.pop_front() {
        let shares_url = |urls: &[String]| urls.iter().any(|url| member.peer_urls.contains(url));
        let is_asked = asked.iter().any(|(other, _)| shares_url(&other.peer_urls));
        if is_asked || flags.is_me(&member) || shares_url(&flags.advertised) {
            continue;
        }
        let report = ask(host, config, &member).await;
        let list = report.as_ref().and_then(|report| report.list.as_ref());
        let with_me =
            list.filter(|list| is_repair || list.members.values().any(|it| flags.is_me(it)));
        unasked.extend(with_me.into_iter().flat_map(|list| list.members.values().cloned()));
        asked.push((member, report));
    }
    if is_repair {
        // Its own URL may lead to another machine, which still runs as this member.
        let me = Member { peer_urls: flags.advertised, ..Member::default() };
        asked.extend(ask(host, config, &me).await.map(|report| (me, Some(report))));
    }
    asked
}

/// Asks a member at each of its peer URLs until it responds.
async fn ask(host: &AnyHost, config: &Config, member: &Member) -> Option<ListReport> {
    // A URL that the flags lack may be another spelling of one that they have.
    let named = || config.cluster.members.values().map(|it| &it.peer_urls);
    let is_named = named().any(|urls| same_urls(urls, &member.peer_urls));
    let others = named().filter(|urls| is_named && !same_urls(urls, &member.peer_urls));
    let others = Vec::from_iter(others.flatten().cloned());
    for url in &member.peer_urls {
        if let Some(report) = ask_at(host, url, &others, patience(config)).await {
            return Some(report);
        }
    }
    None
}

/// Checks that this member advertises the peer URLs that `--initial-cluster` has for it.
pub(crate) async fn check_advertised(host: &AnyHost, config: &Config) -> Result<(), Failure> {
    let Some(listed) = config.cluster.members.get(&config.node.id) else { return Ok(()) };
    advertised_as_listed(host, &config.node.name, &config.advertise_peer_urls, &listed.peer_urls)
        .await
}

/// This member's entry in a peer's list of the cluster that it would bootstrap.
///
/// If members of another cluster are there, this one waits for them to be replaced, as when a cluster
/// is restored on its own hosts. Otherwise the log says what to mend.
pub(crate) async fn entry_in_new(
    host: &AnyHost,
    config: &Config,
    logger: &Logger,
) -> Option<Member> {
    let remote = fetch_members(host, config, patience(config)).await?;
    // A member that does not serve yet may be the misconfigured one.
    let serves = remote.members.values().any(|member| !member.client_urls.is_empty());
    if serves && remote.id != config.cluster.id {
        let fields = [
            ("remote-cluster-id", format!("{:x}", remote.id).into()),
            ("cluster-id", format!("{:x}", config.cluster.id).into()),
        ];
        let message = "the members at the URLs of --initial-cluster belong to another cluster; \
                       --initial-cluster and --initial-cluster-token must be the same on all \
                       members; use --initial-cluster-state=existing for a cluster that was changed \
                       since";
        logger.error(message, &fields);
        return None;
    }
    // After a repair, it has another id than its flags give it.
    let repaired =
        remote.members.values().find(|it| same_urls(&it.peer_urls, &config.advertise_peer_urls));
    remote.members.get(&config.node.id).or(repaired).cloned()
}

/// Returns this member's id and the members of an existing cluster. This member was added to it
/// before, so it is found by its peer URLs.
pub(crate) async fn existing(
    host: &AnyHost,
    config: &Config,
) -> Result<(NodeId, Cluster), Failure> {
    for tried in 1.. {
        let Some(remote) = fetch_members(host, config, MEMBER_LIST_TIMEOUT).await else { break };
        let found = match_members(host, config, remote).await;
        if found.is_ok() || tried == TRIES {
            return found;
        }
        host.time().sleep(JOIN_RETRY_DELAY).await;
    }
    Err(Failure::new(
        "cannot fetch cluster info from peer urls: no other member of --initial-cluster answers; \
         start them, or use --initial-cluster-state=new for a new cluster",
    ))
}

/// Matches this member, and all others in `--initial-cluster`, with the members in a response.
async fn match_members(
    host: &AnyHost,
    config: &Config,
    remote: Cluster,
) -> Result<(NodeId, Cluster), Failure> {
    if remote.members.len() != config.cluster.members.len() {
        return Err(Failure::new(format!(
            "error validating peerURLs: --initial-cluster names {} members, but the cluster has \
             {}; {}",
            config.cluster.members.len(),
            remote.members.len(),
            advice_on_list(config, &remote)
        )));
    }
    let mut me = None;
    for (&id, member) in &remote.members {
        let Some(meant) = find_configured_member(host, config, member).await else {
            return Err(Failure::new(format!(
                "error validating peerURLs: member {id} of the cluster has the peer URLs {:?}, \
                 which --initial-cluster does not list; {}",
                member.peer_urls,
                advice_on_list(config, &remote)
            )));
        };
        if meant.name == config.node.name {
            me = Some(id);
        }
    }
    let Some(me) = me else {
        return Err(Failure::new(format!(
            "couldn't find local name {:?} in the initial cluster configuration",
            config.node.name
        )));
    };
    Ok((me, remote))
}

/// What to do about an `--initial-cluster` that differs from the cluster's list. A listed member that has never served
/// needs no `member add`. It gets the URLs here, since `member list` needs a quorum, which may be waiting for it.
fn advice_on_list(config: &Config, remote: &Cluster) -> String {
    let is_awaited = |it: &Member| {
        same_urls(&it.peer_urls, &config.advertise_peer_urls) && it.client_urls.is_empty()
    };
    if !remote.members.values().any(is_awaited) {
        return "add this member with `etcdctl member add` first, and use the list that it prints"
            .into();
    }
    let urls = remote.members.values().flat_map(|it| &it.peer_urls).map(String::as_str);
    format!("name exactly the members at {}", Vec::from_iter(urls).join(", "))
}

/// The member in `--initial-cluster` that has the peer URLs of one of the cluster, compared as text
/// first and then by resolved addresses.
async fn find_configured_member<'a>(
    host: &AnyHost,
    config: &'a Config,
    remote: &Member,
) -> Option<&'a Member> {
    let listed = config.cluster.members.values();
    if let Some(member) = listed.clone().find(|it| same_urls(&it.peer_urls, &remote.peer_urls)) {
        return Some(member);
    }
    for member in listed {
        if check_same_urls(host, &remote.peer_urls, &member.peer_urls).await.is_ok() {
            return Some(member);
        }
    }
    None
}
