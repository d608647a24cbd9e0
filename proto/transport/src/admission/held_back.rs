//! Who was held back, for metrics and `etcdctl top`.

use super::lock;
use keel_core::Instant;
use prometheus::IntCounterVec;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a client is listed after it was last held back.
const LISTED_FOR: Duration = Duration::from_secs(60);
/// The most clients that are listed; the totals count all.
const LISTED_MAX: usize = 64;

/// What was short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Memory,
    /// A shard's time for large reads.
    Time,
    /// Room in the log's pipeline.
    Log,
    Descriptors,
}

impl Resource {
    pub fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Time => "time",
            Resource::Log => "log",
            Resource::Descriptors => "descriptors",
        }
    }
}

/// What became of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Waited,
    Refused,
}

impl Outcome {
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Waited => "waited",
            Outcome::Refused => "refused",
        }
    }
}

/// How often a client has lacked something since it is listed.
#[derive(Clone, Debug)]
pub struct HeldBack {
    pub host: Arc<str>,
    pub user: Arc<str>,
    pub resource: Resource,
    pub waited: u64,
    pub refused: u64,
    /// The first tick after the last time.
    last: Option<Instant>,
}

/// A host and a user.
type Client = (Arc<str>, Arc<str>);

#[derive(Debug)]
pub(super) struct HeldBackClients {
    listed: Mutex<BTreeMap<(Client, Resource), HeldBack>>,
    totals: Option<IntCounterVec>,
}

impl HeldBackClients {
    pub(super) fn new(totals: Option<IntCounterVec>) -> HeldBackClients {
        HeldBackClients { listed: Mutex::default(), totals }
    }

    pub(super) fn count(&self, client: Client, resource: Resource, outcome: Outcome) {
        if let Some(totals) = &self.totals {
            totals.with_label_values(&[resource.name(), outcome.name()]).inc();
        }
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

    pub(super) fn list(&self) -> Vec<HeldBack> {
        lock(&self.listed).values().cloned().collect()
    }
}
