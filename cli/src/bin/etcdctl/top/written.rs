//! Which prefixes are written, as a watch tells it: for members that do not count it.

use super::report::Tallies;
use crate::client::CtlClient;
use crate::watcher::Watcher;
use keel_tools::key_levels::KeyLevels;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::future::pending;
use std::time::Duration;

/// The levels of a prefix, as keel counts them.
const LEVELS: u64 = 3;
/// The most prefixes that one measurement tells apart.
const PREFIXES_MAX: usize = 10_000;

/// Counts the events of all keys.
pub(super) struct WrittenPrefixes {
    /// `None` if it is not needed, or not allowed.
    watcher: Option<Watcher>,
    prefixes: Tallies<Vec<u8>>,
}

impl WrittenPrefixes {
    pub(super) fn of(has_counts: bool, client: &CtlClient) -> WrittenPrefixes {
        let watcher = (!has_counts).then(|| watch_all_keys(client));
        WrittenPrefixes { watcher, prefixes: Tallies::new() }
    }

    /// Counts for a while.
    pub(super) async fn follow(&mut self, interval: Duration) {
        let end = tokio::time::sleep(interval);
        tokio::pin!(end);
        loop {
            let next = async {
                match &mut self.watcher {
                    Some(watcher) => watcher.next().await,
                    None => pending().await,
                }
            };
            let update = tokio::select! {
                biased;
                () = &mut end => return,
                update = next => update,
            };
            match update {
                Ok(update) if !update.answer.canceled => self.add(&update.answer),
                _ => self.watcher = None,
            }
        }
    }

    fn add(&mut self, answer: &pb::WatchResponse) {
        for kv in answer.events.iter().filter_map(|event| event.kv.as_ref()) {
            let prefix = prefix(&kv.key);
            if self.prefixes.len() < PREFIXES_MAX || self.prefixes.contains_key(prefix) {
                let tally = self.prefixes.entry(prefix.to_vec()).or_default();
                *tally = (tally.0 + 1, tally.1 + (kv.key.len() + kv.value.len()) as u64);
            }
        }
    }

    /// What was written since the last call.
    pub(super) fn take(&mut self) -> Tallies<Vec<u8>> {
        std::mem::take(&mut self.prefixes)
    }
}

/// Tells every write.
pub(crate) fn watch_all_keys(client: &CtlClient) -> Watcher {
    let request = pb::WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        fragment: true,
        ..Default::default()
    };
    Watcher::on(client, request)
}

/// The prefix that a key counts for.
pub(crate) fn prefix(key: &[u8]) -> &[u8] {
    let levels = KeyLevels { from: 0, separator: b"/".to_vec(), depth: LEVELS };
    levels.ends(key).last().map_or(key, |end| &key[..end])
}

#[cfg(test)]
mod tests {
    use super::prefix;

    #[test]
    fn a_prefix_has_three_levels() {
        for (key, expected) in [
            ("/registry/pods/default/web-1", "/registry/pods/default/"),
            ("/bench/0001", "/bench/"),
            ("plain", "plain"),
        ] {
            assert_eq!(prefix(key.as_bytes()), expected.as_bytes(), "{key}");
        }
    }
}
