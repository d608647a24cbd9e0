//! What a member must learn from the others before its first start.

use crate::member::config::Config;
use crate::member::links::member_list::ask_at;
use keel_core::NodeId;
use keel_core::members::{Cluster, Member};
use keel_core::startup::same_urls;
use keel_host::logger::Logger;
use keel_host::{AnyHost, Failure, Host, Time, advertised_as_listed, check_same_urls};
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout of a request to one member, as in etcd.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the other members are queried before this member's list counts as wrong, and the pause
/// between: the responding member may not know yet that this one was added.
const TRIES: u32 = 10;
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Queries the other initial members in turn until one responds.
async fn fetch_members(host: &AnyHost, config: &Config, patience: Duration) -> Option<Cluster> {
    let mine: BTreeSet<&String> = config.advertise_peer_urls.iter().collect();
    let all = config.cluster.members.values().flat_map(|member| &member.peer_urls);
    let others: BTreeSet<&String> = all.filter(|url| !mine.contains(url)).collect();
    for url in others {
        if let Some(list) = ask_at(host, url, patience).await.and_then(|report| report.list) {
            return Some(list);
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
    let patience = config.node.election + Duration::from_secs(1);
    let remote = fetch_members(host, config, patience).await?;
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
             {}; add this member with `etcdctl member add` first, and use the list that it prints",
            config.cluster.members.len(),
            remote.members.len()
        )));
    }
    let mut me = None;
    for (&id, member) in &remote.members {
        let Some(meant) = find_configured_member(host, config, member).await else {
            return Err(Failure::new(format!(
                "error validating peerURLs: member {id} of the cluster has the peer URLs {:?}, \
                 which --initial-cluster does not list",
                member.peer_urls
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

/// The member in `--initial-cluster` that has the peer URLs of one of the cluster, compared as text
/// first and then by resolved addresses.
async fn find_configured_member<'a>(
    host: &AnyHost,
    config: &'a Config,
    remote: &Member,
) -> Option<&'a Member> {
    let listed = config.cluster.members.values();
    for member in listed.clone() {
        if same_urls(&member.peer_urls, &remote.peer_urls) {
            return Some(member);
        }
    }
    for member in listed {
        if check_same_urls(host, &remote.peer_urls, &member.peer_urls).await.is_ok() {
            return Some(member);
        }
    }
    None
}
