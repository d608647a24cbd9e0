//! Second keys of some settings. etcd reads a file into one of Go's structures, where a field without a key of its own
//! goes by its name. For a revocation list, etcd has no other key.

use super::entries_of;
use super::yaml::Node;
use crate::parser::flags::{CLIENT_NAMES, Flag};

/// A second key of a flag.
pub(super) struct GoName {
    /// The keys that lead to it, outermost first.
    pub(super) keys: &'static [&'static str],
    pub(super) flag: &'static str,
    /// Whether etcd lets the usual key win. Otherwise the two must agree.
    pub(super) yields: bool,
    /// Converts a value to one of the flag's usual key.
    pub(super) convert: fn(&Flag, &Node) -> Result<Node, String>,
}

const CLIENTS: &str = "ClientTLSInfo";
const PEERS: &str = "PeerTLSInfo";

pub(super) const GO_NAMES: &[GoName] = &[
    same(&[CLIENTS, "CRLFile"], flag!("client-crl-file")),
    same(&[PEERS, "CRLFile"], flag!("peer-crl-file")),
    same(&["socket-options", "reuse-port"], flag!("socket-reuse-port")),
    same(&["socket-options", "reuse-address"], flag!("socket-reuse-address")),
    name(&[CLIENTS, "AllowedCN"], CLIENT_NAMES),
    name(&[CLIENTS, "AllowedHostname"], flag!("client-cert-allowed-hostname")),
    name(&[PEERS, "AllowedCN"], flag!("peer-cert-allowed-cn")),
    name(&[PEERS, "AllowedHostname"], flag!("peer-cert-allowed-hostname")),
    urls(&["ListenPeerUrls"], flag!("listen-peer-urls")),
    urls(&["ListenClientUrls"], flag!("listen-client-urls")),
    urls(&["ListenClientHttpUrls"], flag!("listen-client-http-urls")),
    urls(&["ListenMetricsUrls"], flag!("listen-metrics-urls")),
    urls(&["AdvertisePeerUrls"], flag!("initial-advertise-peer-urls")),
    urls(&["AdvertiseClientUrls"], flag!("advertise-client-urls")),
];

const fn same(keys: &'static [&'static str], flag: &'static str) -> GoName {
    GoName { keys, flag, yields: false, convert: |_, value| Ok(value.clone()) }
}

/// One name, where the usual key has a list.
const fn name(keys: &'static [&'static str], flag: &'static str) -> GoName {
    GoName { keys, flag, yields: false, convert: |_, name| Ok(list_of_one(name)) }
}

/// A list of URLs, each in its parts.
const fn urls(keys: &'static [&'static str], flag: &'static str) -> GoName {
    GoName { keys, flag, yields: true, convert: whole_urls }
}

fn list_of_one(name: &Node) -> Node {
    match name {
        Node::Null => Node::Null,
        Node::Text(text) if text.is_empty() => Node::Null,
        name => Node::List(vec![name.clone()]),
    }
}

/// In etcd an empty list takes the default's place, and leaves a member without that port.
fn whole_urls(flag: &Flag, list: &Node) -> Result<Node, String> {
    let misshapen = || String::from("it must be a list such as [{Scheme: http, Host: 'a:2379'}]");
    let urls = match list {
        Node::Null => &[][..],
        Node::List(urls) => urls,
        _ => return Err(misshapen()),
    };
    if urls.is_empty() && !flag.default.is_empty() {
        return Err(format!("it names no URL: name one under the key {}", flag.name));
    }
    urls.iter().map(url).collect::<Option<_>>().map(Node::List).ok_or_else(misshapen)
}

fn url(parts: &Node) -> Option<Node> {
    let part = |key| entries_of(parts, key).filter_map(|entry| entry.value.text()).last();
    let place = String::from_iter(["Host", "Path"].into_iter().filter_map(part));
    let scheme = part("Scheme").unwrap_or("http");
    (!place.is_empty()).then(|| Node::Text(format!("{scheme}://{place}")))
}
