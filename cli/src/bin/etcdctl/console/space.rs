//! How much of the space is history.

use crate::client::CtlClient;
use crate::usage::{self, SpaceShares};
use keel_tools::exit::ExitError;
use serde_json::{Value, json};

/// Reads all keys, and the history unless that would delay an etcd's writes.
pub(super) async fn shares(client: &CtlClient) -> Result<Value, ExitError> {
    let SpaceShares { revision, compacted, in_use, living, history } =
        usage::space_shares(client).await?;
    // Without a count, all that the living keys do not explain may be history.
    let stored = match history {
        Some(history) => Some(living.stored_bytes + history.stored_bytes),
        None => in_use.map(i64::unsigned_abs),
    };
    let percent = |all: u64| 100 * all.saturating_sub(living.stored_bytes) / all.max(1);
    Ok(json!({
        "revision": revision,
        "compacted": compacted,
        "living": living.bytes,
        "history": history.map(|old| json!({ "versions": old.versions, "bytes": old.bytes })),
        "historyPercent": stored.map(percent),
    }))
}
