//! Log entries in the format of the v2 API.
//!
//! Members up to 3.5 publish their names and the cluster version as writes to the v2 store, which
//! has no other use left. These entries mean the same as those of v3, so members of all versions
//! reach the same state.

use super::request::no_effect;
use crate::messages::DecodeError;
use bytes::Bytes;
use keel_core::command::Command;
use keel_core::store::minor;
use keel_core::{NodeId, Ticket};
use prost::Message;
use serde::Deserialize;

/// The fields of etcd 3.5's `etcdserverpb.Request` that are used here.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(string, tag = "4")]
    value: String,
}

/// The field `v2` that `InternalRaftRequest` had up to 3.6.
#[derive(Clone, PartialEq, Message)]
struct V2Field {
    #[prost(message, optional, tag = "2")]
    v2: Option<V2Request>,
}

/// The attributes that a member publishes.
#[derive(Deserialize)]
struct V2Attributes {
    #[serde(default)]
    name: String,
    #[serde(rename = "clientURLs", default)]
    client_urls: Option<Vec<String>>,
}

/// Parses an entry that is a bare v2 request; `None` if it is not.
pub(super) fn bare(bytes: &Bytes) -> Option<Result<(Ticket, Command), DecodeError>> {
    V2Request::decode(bytes.clone()).ok().and_then(read)
}

/// Parses the v2 request inside an `InternalRaftRequest`; `None` if there is none.
pub(super) fn wrapped(bytes: &Bytes) -> Option<Result<(Ticket, Command), DecodeError>> {
    V2Field::decode(bytes.clone()).ok()?.v2.and_then(read)
}

/// The path in the v2 store that an entry sets, if it is such a request.
pub(crate) fn written_path(bytes: &Bytes) -> Option<String> {
    let writes = |request: &V2Request| matches!(request.method.as_str(), "PUT" | "POST");
    let bare = V2Request::decode(bytes.clone()).ok().filter(writes);
    Some(bare.or_else(|| V2Field::decode(bytes.clone()).ok()?.v2.filter(writes))?.path)
}

fn read(request: V2Request) -> Option<Result<(Ticket, Command), DecodeError>> {
    if !matches!(request.method.as_str(), "PUT" | "POST" | "DELETE" | "SYNC" | "QGET") {
        return None;
    }
    let ticket = Ticket(request.id);
    Some(command(&request).map(|command| (ticket, command)).ok_or_else(|| {
        let V2Request { method, path, .. } = request;
        DecodeError::Message(format!("{method} {path:?} of the v2 API, which is not supported"))
    }))
}

fn command(request: &V2Request) -> Option<Command> {
    let V2Request { method, path, value, .. } = request;
    match method.as_str() {
        // With `--enable-v2`, a 3.5 member checks its own health by a read through the log.
        "QGET" => Some(no_effect()),
        "PUT" if path == "/0/version" => {
            minor(value).map(|_| Command::ClusterVersion(value.clone()))
        }
        "PUT" => {
            let member = path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
            let member = u64::from_str_radix(member, 16).ok().map(NodeId)?;
            let V2Attributes { name, client_urls } = serde_json::from_str(value).ok()?;
            let client_urls = client_urls.unwrap_or_default();
            Some(Command::Publish { member, name, client_urls })
        }
        _ => None,
    }
}
