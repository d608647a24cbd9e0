//! Who was held back, for metrics and `etcdctl top`.

use super::lock;
use crate::telemetry::metrics::Metrics;
use keel_core::Instant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a client is listed after it was last held back.
const LISTED_FOR: Duration = Duration::from_secs(60);
/// The most clients that are listed; the totals count all.
const LISTED_MAX: usize = 64;

/// What was short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Memory,
    /// A shard's time for large reads.
    Time,
    /// Room in the log's pipeline.
    Log,
}

impl Resource {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Time => "time",
            Resource::Log => "log",
        }
    }
}

/// What became of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Waited,
    Refused,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Outcome::Waited => "waited",
            Outcome::Refused => "refused",
        }
    }
}

/// How often a client has lacked something since it is listed.
#[derive(Clone, Debug)]
pub(crate) struct HeldBack {
    pub(crate) host: Arc<str>,
    pub(crate) user: Arc<str>,
    pub(crate) resource: Resource,
    pub(crate) waited: u64,
    pub(crate) refused: u64,
    /// The first tick after the last time.
    last: Option<Instant>,
}

/// A host and a user.
type Client = (Arc<str>, Arc<str>);

#[derive(Debug)]
pub(super) struct HeldBackClients {
    listed: Mutex<BTreeMap<(Client, Resource), HeldBack>>,
    metrics: Metrics,
}

impl HeldBackClients {
    pub(super) fn new(metrics: Metrics) -> HeldBackClients {
        HeldBackClients { listed: Mutex::default(), metrics }
    }

    pub(super) fn count(&self, client: Client, resource: Resource, outcome: Outcome) {
        self.metrics.held_back(resource.name(), outcome.name());
        let (mut listed, key) = (lock(&self.listed), (client, resource));
        if listed.len() == LISTED_MAX && !listed.contains_key(&key) {
            return;
        }
        let counts = listed.entry(key).or_insert_with_key(|((host, user), _)| {
            let (host, user) = (Arc::clone(host), Arc::clone(user));
            HeldBack { host, user, resource, waited: 0, refused: 0, last: None }
        });
        counts.last = None;
        match outcome {
            Outcome::Waited => counts.waited += 1,
            Outcome::Refused => counts.refused += 1,
        }
    }

    pub(super) fn tick(&self, now: Instant) {
        lock(&self.listed)
            .retain(|_, counts| now.since(*counts.last.get_or_insert(now)) < LISTED_FOR);
    }

    pub(super) fn show_in(&self, metrics: &Metrics) {
        let listed = self.list();
        metrics.show_held_back(listed.iter().flat_map(|client| {
            let HeldBack { host, user, resource, waited, refused, .. } = client;
            [(Outcome::Waited, *waited), (Outcome::Refused, *refused)]
                .map(|(outcome, count)| ([resource.name(), outcome.name(), host, user], count))
        }));
    }

    pub(super) fn list(&self) -> Vec<HeldBack> {
        lock(&self.listed).values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_exported_before_their_first_event() {
        let text = Metrics::new().exposition_without_state();
        for resource in [Resource::Memory, Resource::Time, Resource::Log].map(Resource::name) {
            for outcome in [Outcome::Waited, Outcome::Refused].map(Outcome::name) {
                let labels = format!("outcome={outcome:?},resource={resource:?}");
                assert!(text.contains(&format!("keel_held_back_total{{{labels}}} 0")), "{labels}");
            }
        }
        assert!(text.contains(r#"keel_redirected_total{kind="call"} 0"#));
    }
}
