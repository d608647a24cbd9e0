//! The revision in the header of a watch's `created` response.
//!
//! In etcd it is the store's, and programs may read it as that. But Node's `etcd3` and jetcd resume a watch from
//! it. If their connection breaks before the first events of a watch from the past, they skip all of them.

use http::HeaderMap;
use http::header::USER_AGENT;

/// The gRPC libraries of those clients.
const RESUMING_AGENTS: [&str; 2] = ["grpc-node", "grpc-java"];

/// What a client takes that revision for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreatedRevision {
    /// The store's revision.
    OfStore,
    /// The revision up to which the watch has all events.
    ResumePoint,
}

impl CreatedRevision {
    /// For the client of a stream with these headers.
    #[must_use]
    pub fn for_client(headers: &HeaderMap) -> CreatedRevision {
        let agent = headers.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
        match RESUMING_AGENTS.iter().any(|name| agent.contains(name)) {
            true => CreatedRevision::ResumePoint,
            false => CreatedRevision::OfStore,
        }
    }

    /// The revision for a watch from `start`, in a store at `revision`.
    #[must_use]
    pub fn of_watch(self, start: i64, revision: i64) -> i64 {
        match self {
            CreatedRevision::ResumePoint if start > 0 => revision.min(start - 1),
            CreatedRevision::ResumePoint | CreatedRevision::OfStore => revision,
        }
    }
}
