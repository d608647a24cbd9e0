//! Second keys of some settings. etcd reads a file into one of Go's structures, where a field without a key of its own
//! goes by its name. For a revocation list, etcd has no other key.

use super::values_of;
use crate::server::flags::CLIENT_NAMES;
use serde_json::{Value, json};

/// A second key of a flag.
pub(super) struct GoName {
    /// The keys that lead to it, outermost first.
    pub(super) keys: &'static [&'static str],
    pub(super) flag: &'static str,
    /// The key counts only if neither its flag nor this one is set.
    pub(super) rival: Option<&'static str>,
    /// Converts a value to one of the flag's usual key.
    pub(super) convert: fn(&Value) -> Option<Value>,
}

const CLIENTS: &str = "ClientTLSInfo";
const PEERS: &str = "PeerTLSInfo";
const CLIENT_HOSTS: &str = flag!("client-cert-allowed-hostname");
const PEER_NAMES: &str = flag!("peer-cert-allowed-cn");
const PEER_HOSTS: &str = flag!("peer-cert-allowed-hostname");

pub(super) const GO_NAMES: &[GoName] = &[
    same(&[CLIENTS, "CRLFile"], flag!("client-crl-file")),
    same(&[PEERS, "CRLFile"], flag!("peer-crl-file")),
    same(&["socket-options", "reuse-port"], flag!("socket-reuse-port")),
    same(&["socket-options", "reuse-address"], flag!("socket-reuse-address")),
    name(&[CLIENTS, "AllowedCN"], CLIENT_NAMES, CLIENT_HOSTS),
    name(&[CLIENTS, "AllowedHostname"], CLIENT_HOSTS, CLIENT_NAMES),
    name(&[PEERS, "AllowedCN"], PEER_NAMES, PEER_HOSTS),
    name(&[PEERS, "AllowedHostname"], PEER_HOSTS, PEER_NAMES),
    urls(&["ListenPeerUrls"], flag!("listen-peer-urls")),
    urls(&["ListenClientUrls"], flag!("listen-client-urls")),
    urls(&["ListenClientHttpUrls"], flag!("listen-client-http-urls")),
    urls(&["ListenMetricsUrls"], flag!("listen-metrics-urls")),
    urls(&["AdvertisePeerUrls"], flag!("initial-advertise-peer-urls")),
    urls(&["AdvertiseClientUrls"], flag!("advertise-client-urls")),
];

const fn same(keys: &'static [&'static str], flag: &'static str) -> GoName {
    GoName { keys, flag, rival: None, convert: |value| Some(value.clone()) }
}

/// One name, where the usual key has a list.
const fn name(keys: &'static [&'static str], flag: &'static str, rival: &'static str) -> GoName {
    GoName { keys, flag, rival: Some(rival), convert: |name| Some(json!([name])) }
}

/// A list of URLs, each in its parts.
const fn urls(keys: &'static [&'static str], flag: &'static str) -> GoName {
    GoName { keys, flag, rival: None, convert: |all| all.as_array()?.iter().map(url).collect() }
}

fn url(parts: &Value) -> Option<String> {
    let part = |key| values_of(parts, key).filter_map(Value::as_str).last();
    let place = String::from_iter(["Host", "Path"].into_iter().filter_map(part));
    (!place.is_empty()).then(|| format!("{}://{place}", part("Scheme").unwrap_or("http")))
}
