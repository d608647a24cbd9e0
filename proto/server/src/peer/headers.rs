//! The headers of requests between members, and the checks that etcd makes of them.

use http::{HeaderMap, HeaderValue, Response, StatusCode};
use keel_core::NodeId;
use keel_core::storage::state::TRANSFER_VERSION;
use keel_core::store::minor;
use keel_wire::messages::VERSION;
use std::sync::Arc;

const CLUSTER: &str = "x-etcd-cluster-id";
const FROM: &str = "x-server-from";
const SERVER_VERSION: &str = "x-server-version";
const MIN_VERSION: &str = "x-min-cluster-version";
const TO: &str = "x-raft-to";
const PEER_URLS: &str = "x-peerurls";
/// A header that only this server sends: the sender appends proposals that name a term in that term
/// only. etcd's members neither send nor read it.
const CHECKS_TERM: &str = "x-keel-checks-term";
/// Another one, in responses: the version of the format in which the member takes a state as it lies in files.
const TAKES_STATE: &str = "x-keel-takes-state";
/// Another one: the sender takes [extensions](keel_core::raft::Message::is_extension) on its streams. The value
/// is 2, since a writer of 0.6.0 compresses the archive only if all its peers say so.
const TAKES_EXTENSIONS: &str = "x-keel-extensions";
/// Another one: the request is for the leader, which the sender cannot reach.
const RELAY: &str = "x-keel-relay";

/// The oldest cluster version that this server supports.
const MIN_CLUSTER_VERSION: &str = "3.0.0";
/// The version of a request without one.
const BEFORE_VERSIONS: &str = "2.0.0";

/// What this member tells its peers about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: NodeId,
    /// The member's peer URLs.
    pub peer_urls: Arc<[String]>,
}

impl PeerIdentity {
    /// The headers of a request to a peer.
    #[must_use]
    pub fn request_headers(&self, to: NodeId) -> HeaderMap {
        let mut headers = self.response_headers();
        let mut set = |name, text: String| {
            // Ids are hexadecimal.
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        };
        set(MIN_VERSION, MIN_CLUSTER_VERSION.to_owned());
        set(TO, to.to_string());
        set(CHECKS_TERM, String::from("1"));
        set(TAKES_EXTENSIONS, String::from("2"));
        write_peer_urls(&self.peer_urls, &mut headers);
        headers
    }

    /// The headers of a response to a peer. Unlike etcd's, they say which member answers.
    #[must_use]
    pub(crate) fn response_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, id) in [(CLUSTER, self.cluster), (FROM, self.member.0)] {
            headers.insert(name, HeaderValue::try_from(format!("{id:x}")).expect("it has digits"));
        }
        headers.insert(SERVER_VERSION, HeaderValue::from_static(VERSION));
        headers
    }

    /// Checks that a request comes from a member of this cluster with a compatible version.
    ///
    /// # Errors
    ///
    /// etcd's status and text.
    pub fn admit(&self, headers: &HeaderMap) -> Result<(), (StatusCode, &'static str)> {
        let version = |name| minor(text(headers, name).unwrap_or(BEFORE_VERSIONS));
        let (theirs, least) = (version(SERVER_VERSION), version(MIN_VERSION));
        let fits = theirs >= minor(MIN_CLUSTER_VERSION) && least <= minor(VERSION);
        if !fits {
            return Err((StatusCode::PRECONDITION_FAILED, "incompatible version"));
        }
        if cluster(headers) != Some(self.cluster) {
            return Err((StatusCode::PRECONDITION_FAILED, "cluster ID mismatch"));
        }
        Ok(())
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

fn id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// The cluster id in a request or response.
#[must_use]
pub fn cluster(headers: &HeaderMap) -> Option<u64> {
    text(headers, CLUSTER).and_then(id)
}

/// Whether a member of this cluster refuses a stream because its reader was removed. The status alone proves nothing:
/// any web server may have a peer's address for a while.
pub(crate) fn proves_removal<B>(response: &Response<B>, cluster_id: u64) -> bool {
    response.status() == StatusCode::GONE && cluster(response.headers()) == Some(cluster_id)
}

/// The sender's member id.
#[must_use]
pub(crate) fn sender_id(headers: &HeaderMap) -> Option<NodeId> {
    text(headers, FROM).and_then(id).map(NodeId)
}

/// States the sender's peer URLs, which were validated when they were parsed.
pub(crate) fn write_peer_urls(urls: &[String], headers: &mut HeaderMap) {
    if let Ok(value) = HeaderValue::try_from(urls.join(",")) {
        headers.insert(PEER_URLS, value);
    }
}

/// The sender's peer URLs, if it sends them.
#[must_use]
pub fn peer_urls(headers: &HeaderMap) -> Vec<String> {
    let urls = text(headers, PEER_URLS).unwrap_or_default();
    urls.split(',').filter(|url| !url.is_empty()).map(String::from).collect()
}

/// The member that a stream's reader wants to reach.
#[must_use]
pub(crate) fn receiver_id(headers: &HeaderMap) -> Option<NodeId> {
    text(headers, TO).and_then(id).map(NodeId)
}

/// Whether the sender may be sent proposals that name a term.
#[must_use]
pub(crate) fn checks_term(headers: &HeaderMap) -> bool {
    headers.contains_key(CHECKS_TERM)
}

pub(crate) fn takes_extensions(headers: &HeaderMap) -> bool {
    headers.contains_key(TAKES_EXTENSIONS)
}

pub(crate) fn ask_to_relay(headers: &mut HeaderMap) {
    headers.insert(RELAY, HeaderValue::from_static("1"));
}

pub(crate) fn asks_to_relay(headers: &HeaderMap) -> bool {
    headers.contains_key(RELAY)
}

/// Says in a response that this member takes a state without its conversion to etcd's database.
pub(crate) fn offer_native_transfer(headers: &mut HeaderMap) {
    headers.insert(TAKES_STATE, TRANSFER_VERSION.into());
}

/// Whether a response says so.
pub(crate) fn offers_native_transfer(headers: &HeaderMap) -> bool {
    headers.get(TAKES_STATE) == Some(&TRANSFER_VERSION.into())
}

/// Replaces the version in the headers of a response.
pub(crate) fn set_version(headers: &mut HeaderMap, version: &str) {
    headers.insert(SERVER_VERSION, version.parse().expect("a version is digits and dots"));
}

/// The sender's version.
#[must_use]
pub fn version(headers: &HeaderMap) -> Option<String> {
    text(headers, SERVER_VERSION).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me() -> PeerIdentity {
        let peer_urls = ["http://localhost:2380".to_owned()].into();
        PeerIdentity { cluster: 0xc, member: NodeId(0xa), peer_urls }
    }

    #[test]
    fn a_request_of_the_same_cluster_is_admitted() {
        let headers = me().request_headers(NodeId(0xb));
        assert_eq!(me().admit(&headers), Ok(()));
        assert_eq!(
            (sender_id(&headers), receiver_id(&headers)),
            (Some(NodeId(0xa)), Some(NodeId(0xb)))
        );
        assert_eq!(version(&headers).as_deref(), Some(VERSION));
        assert_eq!(peer_urls(&headers), ["http://localhost:2380"]);
        assert!(peer_urls(&me().response_headers()).is_empty());
        assert!(checks_term(&headers) && !checks_term(&HeaderMap::new()));
    }

    #[test]
    fn a_request_lets_the_last_release_compress_the_archive() {
        assert_eq!(text(&me().request_headers(NodeId(0xb)), "x-keel-extensions"), Some("2"));
    }

    #[test]
    fn strangers_and_the_future_are_refused_in_etcds_words() {
        let stranger = PeerIdentity { cluster: 0xd, ..me() }.request_headers(NodeId(0xb));
        let refused = me().admit(&stranger).expect_err("another cluster");
        assert_eq!(refused, (StatusCode::PRECONDITION_FAILED, "cluster ID mismatch"));
        let mut future = me().request_headers(NodeId(0xb));
        future.insert(MIN_VERSION, HeaderValue::from_static("4.0.0"));
        let refused = me().admit(&future).expect_err("a newer cluster");
        assert_eq!(refused, (StatusCode::PRECONDITION_FAILED, "incompatible version"));
        let refused = me().admit(&HeaderMap::new()).expect_err("etcd 2");
        assert_eq!(refused.1, "incompatible version");
    }
}
