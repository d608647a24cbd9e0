//! Calls by prefix over time, counted as long as somebody looks. A member of keel tells them; of an etcd,
//! a watch of all keys tells the writes.

use crate::client::CtlClient;
use crate::cluster_state::ANSWER_TIMEOUT;
use crate::top;
use bytes::Bytes;
use futures_util::future::join_all;
use keel_tools::exit::ExitError;
use keel_tools::listing::base64;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The time that a column shows.
const SPAN: Duration = Duration::from_secs(2);
/// The number of columns.
const SPANS: usize = 60;
/// The number of prefixes in a span. Calls for more are counted together.
const PREFIXES: usize = 500;
/// Counting ends if nobody has looked for so long.
const UNSEEN: Duration = Duration::from_secs(30);

/// Counts calls in the background.
#[derive(Debug)]
pub(super) struct Activity {
    client: CtlClient,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Whether they are counted.
    runs: bool,
    /// Whether reads are counted, too.
    has_reads: bool,
    /// The endpoints that have not told their calls when they were last asked.
    silent: Vec<String>,
    looked: Option<Instant>,
    /// Why counting has ended.
    error: Option<ExitError>,
    /// Calls by prefix in each span, the newest last.
    spans: VecDeque<BTreeMap<Vec<u8>, u64>>,
    begun: Option<Instant>,
}

impl Activity {
    pub(super) fn new(client: CtlClient) -> Activity {
        Activity { client, counts: Arc::default() }
    }

    /// The counts of the last spans, by prefix. The first look begins them.
    pub(super) fn so_far(&self) -> Result<Value, ExitError> {
        let mut counts = lock(&self.counts);
        counts.looked = Some(Instant::now());
        if let Some(error) = counts.error.take() {
            return Err(error);
        }
        if !std::mem::replace(&mut counts.runs, true) {
            tokio::spawn(count(self.client.clone(), Arc::clone(&self.counts)));
        }
        counts.turn(Instant::now());
        let mut prefixes: BTreeMap<&[u8], Vec<u64>> = BTreeMap::new();
        for (at, span) in counts.spans.iter().enumerate() {
            for (prefix, calls) in span {
                prefixes.entry(prefix).or_insert_with(|| vec![0; counts.spans.len()])[at] = *calls;
            }
        }
        let prefixes: Vec<Value> = prefixes
            .iter()
            .map(|(prefix, calls)| json!({ "prefix": base64(prefix), "calls": calls }))
            .collect();
        Ok(json!({
            "seconds": SPAN.as_secs(),
            "spans": counts.spans.len(),
            "hasReads": counts.has_reads,
            "silent": counts.silent,
            "prefixes": prefixes,
        }))
    }
}

impl Counts {
    /// Begins the spans that are due.
    fn turn(&mut self, now: Instant) {
        let mut begun = *self.begun.get_or_insert(now);
        if self.spans.is_empty() || now.duration_since(begun) > SPAN * SPANS as u32 {
            self.spans.clear();
            self.spans.push_back(BTreeMap::new());
            begun = now;
        }
        while now.duration_since(begun) >= SPAN {
            self.spans.push_back(BTreeMap::new());
            begun += SPAN;
        }
        self.begun = Some(begun);
        self.spans.drain(..self.spans.len().saturating_sub(SPANS));
    }

    fn add(&mut self, key: &[u8], calls: u64) {
        if calls == 0 {
            return;
        }
        let prefix = top::prefix(key);
        let Some(span) = self.spans.back_mut() else { return };
        let prefix = if span.len() < PREFIXES || span.contains_key(prefix) { prefix } else { b"" };
        *span.entry(prefix.to_vec()).or_default() += calls;
    }

    fn is_unseen(&self) -> bool {
        self.looked.is_none_or(|looked| looked.elapsed() > UNSEEN)
    }
}

fn lock(counts: &Mutex<Counts>) -> std::sync::MutexGuard<'_, Counts> {
    counts.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts until nobody looks any more, or until it fails.
async fn count(client: CtlClient, counts: Arc<Mutex<Counts>>) {
    let error = match count_calls(&client, &counts).await {
        Ok(true) => None,
        Ok(false) => count_writes(&client, &counts).await.err(),
        Err(error) => Some(error),
    };
    *lock(&counts) = Counts { error, ..Counts::default() };
}

/// Adds the calls that the endpoints' members count. Returns whether they do: an etcd does not, and a
/// user without all rights may not see it.
async fn count_calls(client: &CtlClient, counts: &Mutex<Counts>) -> Result<bool, ExitError> {
    let members: Vec<CtlClient> =
        client.endpoints.iter().map(|endpoint| client.only(endpoint)).collect::<Result<_, _>>()?;
    let mut before: Vec<Option<BTreeMap<Bytes, u64>>> = vec![None; members.len()];
    let mut are_counted = false;
    while !lock(counts).is_unseen() {
        let asked = members.iter().map(|member| timeout(ANSWER_TIMEOUT, top::counts(member)));
        let mut silent = Vec::new();
        let answers = client.endpoints.iter().zip(join_all(asked).await);
        for ((endpoint, answer), before) in answers.zip(&mut before) {
            let Ok(Ok(Some(reported))) = answer else {
                silent.push(endpoint.clone());
                continue;
            };
            let now: BTreeMap<Bytes, u64> =
                reported.prefixes.into_iter().map(|one| (one.name, one.calls)).collect();
            let mut counts = lock(counts);
            counts.turn(Instant::now());
            counts.has_reads = true;
            // What was counted before the first look is older.
            for (prefix, calls) in now.iter().filter(|_| before.is_some()) {
                let old = before.as_ref().and_then(|before| before.get(prefix));
                // A prefix that was left out meanwhile begins anew.
                let old = old.filter(|old| *old <= calls).unwrap_or(&0);
                counts.add(prefix, calls - old);
            }
            *before = Some(now);
            are_counted = true;
        }
        if !are_counted {
            return Ok(false);
        }
        lock(counts).silent = silent;
        tokio::time::sleep(SPAN).await;
    }
    Ok(true)
}

/// Adds the writes that a watch of all keys tells.
async fn count_writes(client: &CtlClient, counts: &Mutex<Counts>) -> Result<(), ExitError> {
    let mut watcher = top::watch_all_keys(client);
    loop {
        let update = timeout(SPAN, watcher.next()).await;
        let mut counts = lock(counts);
        if counts.is_unseen() {
            return Ok(());
        }
        let Ok(update) = update else { continue };
        let answer = update?.answer;
        if answer.canceled {
            return Err(ExitError::new(answer.cancel_reason));
        }
        counts.turn(Instant::now());
        for kv in answer.events.iter().filter_map(|event| event.kv.as_ref()) {
            counts.add(&kv.key, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_count_in_their_span() {
        let (mut counts, begun) = (Counts::default(), Instant::now());
        for (seconds, key) in [(0, "/r/a/x"), (1, "/r/a/y"), (2, "/r/b/x"), (7, "one")] {
            counts.turn(begun + Duration::from_secs(seconds));
            counts.add(key.as_bytes(), 1);
        }
        let shown: Vec<String> = counts
            .spans
            .iter()
            .map(|span| {
                let named = |(name, changes): (&Vec<u8>, &u64)| {
                    format!("{}={changes}", String::from_utf8_lossy(name))
                };
                span.iter().map(named).collect::<Vec<_>>().join(" ")
            })
            .collect();
        assert_eq!(shown, ["/r/a/=2", "/r/b/=1", "", "one=1"]);
        counts.turn(begun + Duration::from_secs(3600));
        assert!(counts.spans.iter().all(BTreeMap::is_empty), "an hour later it is empty");
    }

    #[test]
    fn any_number_of_prefixes_takes_little_memory() {
        let mut counts = Counts::default();
        counts.turn(Instant::now());
        for n in 0..10_000 {
            counts.add(format!("{n}/x").as_bytes(), 1);
        }
        let span = &counts.spans[0];
        assert!(span.len() <= PREFIXES + 1);
        assert_eq!(span.values().sum::<u64>(), 10_000);
    }
}
