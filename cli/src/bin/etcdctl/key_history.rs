//! Reads what the history holds of some keys: the versions that the next compaction
//! removes.
//!
//! No request lists old versions. But a watch from the compacted revision on tells every change since
//! then and the version that it replaced, and these are all old versions that are still stored.

use super::client::CtlClient;
use super::key_pages::compacted_meanwhile;
use super::watch::{COMPACTED, reason};
use super::watcher::{WatchUpdate, Watcher};
use keel_tools::exit::ExitError;
use keel_tools::key_levels::behind_prefix;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use std::time::Duration;

/// The longest history that is read from an etcd unasked, in revisions. For each thousand revisions that
/// a watch in the past gets, etcd loads all that are left, and writes wait meanwhile: 50 ms at this length,
/// and up to a second at ten times as much.
pub(super) const CHEAP: i64 = 10_000;

/// The keys whose history is read.
#[derive(Clone, Debug)]
pub(super) struct KeyRange {
    key: Vec<u8>,
    end: Vec<u8>,
}

impl KeyRange {
    pub(super) fn of_prefix(prefix: &[u8]) -> KeyRange {
        let key = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        KeyRange { key, end: behind_prefix(prefix) }
    }

    pub(super) fn of_key(key: &[u8]) -> KeyRange {
        KeyRange { key: key.to_vec(), end: Vec::new() }
    }
}

/// The compacted revision: the oldest one that is readable; 0 before the first compaction.
pub(super) async fn compacted(client: &CtlClient, range: &KeyRange) -> Result<i64, ExitError> {
    // A watch at a compacted revision is answered with the compacted one. Any other would make the
    // server read the whole history, so it has to be known that the first revision is compacted.
    let request = pb::RangeRequest {
        key: range.key.clone().into(),
        revision: 1,
        count_only: true,
        serializable: true,
        ..Default::default()
    };
    match client.short(client.kv().await?.range(request)).await {
        Ok(_) => return Ok(0),
        Err(failed) if failed.line == COMPACTED => {}
        Err(failed) => return Err(failed),
    }
    let mut watcher = Watcher::on_history(client, watch_from(1, range));
    loop {
        let WatchUpdate { answer, .. } = client.in_time(watcher.next()).await?;
        match answer.compact_revision {
            0 if answer.canceled => return Err(ExitError::new(reason(&answer))),
            0 => {}
            compacted => return Ok(compacted),
        }
    }
}

/// The history behind the compacted revision, up to another one.
pub(super) struct KeyHistory<'a> {
    client: &'a CtlClient,
    watcher: Watcher,
    last: i64,
    /// Whether the changes of the last revision have come.
    is_over: bool,
    pause: Duration,
}

impl KeyHistory<'_> {
    /// `version` is the server's, if it is known.
    pub(super) fn new<'a>(
        client: &'a CtlClient,
        range: &KeyRange,
        (compacted, last): (i64, i64),
        version: Option<&str>,
    ) -> KeyHistory<'a> {
        let watcher = Watcher::on_history(client, watch_from(compacted + 1, range));
        KeyHistory { client, watcher, last, is_over: compacted >= last, pause: pause(version) }
    }

    /// The next changes, with the versions that they replaced; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<mvccpb::Event>>, ExitError> {
        while !self.is_over {
            let answer = self.client.in_explicit_timeout(self.answer()).await?;
            if answer.canceled {
                return Err(compacted_meanwhile(ExitError::new(reason(&answer))));
            }
            let mut events = answer.events;
            // A response without events tells how far the watch is, unless it is the first.
            let reached = match events.last() {
                Some(event) if answer.fragment => revision(event) - 1,
                Some(event) => revision(event),
                None if answer.created => 0,
                None => answer.header.unwrap_or_default().revision,
            };
            self.is_over = reached >= self.last;
            events.retain(|event| revision(event) <= self.last);
            if !events.is_empty() {
                return Ok(Some(events));
            }
        }
        Ok(None)
    }

    /// The next response. The last event may be followed by none, so a server that is silent is asked
    /// how far it is.
    async fn answer(&mut self) -> Result<pb::WatchResponse, ExitError> {
        loop {
            match tokio::time::timeout(self.pause, self.watcher.next()).await {
                Ok(update) => return Ok(update?.answer),
                Err(_) => self.watcher.progress(),
            }
        }
    }
}

/// The revision of an event.
pub(super) fn revision(event: &mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// How long a server is silent before it is asked for its progress. Before 3.4.31 and 3.5.13, etcd
/// answers wrongly or never if events are still to come.
fn pause(version: Option<&str>) -> Duration {
    let mut parts = version.unwrap_or_default().split('.').map(|part| part.parse().unwrap_or(0));
    match (parts.next(), parts.next(), parts.next()) {
        (Some(3), Some(4), Some(0..31)) | (Some(3), Some(5), Some(0..13)) => Duration::from_secs(1),
        _ => Duration::from_millis(100),
    }
}

fn watch_from(revision: i64, range: &KeyRange) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: range.key.clone().into(),
        range_end: range.end.clone().into(),
        start_revision: revision,
        prev_kv: true,
        // A response may have the changes of a thousand revisions.
        fragment: true,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_servers_get_more_time() {
        for (version, seconds) in [
            (Some("3.4.30"), 1.0),
            (Some("3.4.31"), 0.1),
            (Some("3.5.12"), 1.0),
            (Some("3.5.13"), 0.1),
            (Some("3.6.0"), 0.1),
            (Some("x"), 0.1),
            (None, 0.1),
        ] {
            assert_eq!(pause(version), Duration::from_secs_f64(seconds), "{version:?}");
        }
    }
}
