//! The commands of the hub's test scripts.
//!
//! ```text
//! open 1 1000                     a stream with a window; `open 1` has unlimited credit
//! create 1 a:c start=3 prev       keys: `a`, `a:c`, `a:` (from), `:` (all), `-` (refused)
//! put a=1,del b | put c=2         revisions are separated by `|`, changes by `,`: one batch
//! missed put a=1                  applied, but the hub never receives the batch
//! install put a=1                 a new state without its events, as from a snapshot
//! late put a=1                    applied, but the hub receives the batch with the next `arrive`
//! new hub                         a hub that starts at the store's state
//! take all                        from now on deliveries are received immediately
//! unread put a=1                  one step, after which the hub is not polled
//! once create 1 a                 one step; otherwise as many as the hub requests
//! batches                         which batches the hub needs
//! ```

use super::store::{Change, Store};
use crate::times::{nanos, time};
use bytes::Bytes;
use keel_core::watch::{
    Delivery, Hub, HubConfig, HubInput, Outgoing, StreamId, Watch, WatchPermit, WatchResponse,
};
use keel_core::{Batch, Event, Instant, Keys};
use std::sync::Arc;

pub(crate) struct State {
    now: Instant,
    store: Store,
    hub: Hub,
    /// Whether deliveries are received, and their cost returned, immediately.
    taken: bool,
    /// Batches that the hub has not received yet.
    held: Vec<Arc<Batch>>,
    /// Whether the hub is not polled.
    deaf: bool,
    /// Whether the hub is stepped again while its deadline is due at once.
    patient: bool,
}

impl State {
    pub(crate) fn new() -> State {
        let store = Store::new();
        let small = HubConfig { fragment_bytes: 1000, scan_max: 10, ..HubConfig::default() };
        let config = HubConfig { catch_up_max: 3, ..small };
        let hub = Hub::new(config, store.view());
        State {
            now: Instant(0),
            store,
            hub,
            taken: false,
            held: Vec::new(),
            deaf: false,
            patient: true,
        }
    }

    /// Steps the hub, and again while its deadline is due at once.
    fn step(&mut self, input: HubInput) -> Vec<String> {
        self.hub.step(self.now, input);
        self.settle()
    }

    fn settle(&mut self) -> Vec<String> {
        let mut output = Vec::new();
        if self.deaf {
            return output;
        }
        loop {
            while let Some(outgoing) = self.hub.poll_within(|_| true) {
                let Outgoing::Whole(delivery) = outgoing else { panic!("the hub has no limit") };
                output.push(format_delivery(&delivery));
                if self.taken {
                    let Delivery { stream, cost: bytes, .. } = delivery;
                    self.hub.step(self.now, HubInput::Credit { stream, bytes });
                }
            }
            if !self.patient || self.hub.deadline() != Some(self.now) {
                return output;
            }
            self.hub.step(self.now, HubInput::Tick);
        }
    }
}

pub(crate) fn run(state: &mut State, words: &[&str]) -> Vec<String> {
    let stream = |word: &str| StreamId(word.parse().expect("a stream's number"));
    let number = |word: &str| word.parse::<i64>().expect("a number");
    match *words {
        ["at", at] => {
            state.now = Instant(nanos(at));
            state.step(HubInput::Tick)
        }
        ["take", "all"] => {
            state.taken = true;
            Vec::new()
        }
        ["once", ref command @ ..] => {
            state.patient = false;
            let output = run(state, command);
            state.patient = true;
            output
        }
        ["unread", ref command @ ..] => {
            state.deaf = true;
            let output = run(state, command);
            state.deaf = false;
            output
        }
        ["tick"] => state.step(HubInput::Tick),
        ["open", id] => {
            let mut output = state.step(HubInput::Open { stream: stream(id) });
            output
                .extend(state.step(HubInput::Credit { stream: stream(id), bytes: usize::MAX / 4 }));
            output
        }
        ["open", id, bytes] => {
            let mut output = state.step(HubInput::Open { stream: stream(id) });
            let bytes = bytes.parse().expect("a number of bytes");
            output.extend(state.step(HubInput::Credit { stream: stream(id), bytes }));
            output
        }
        ["close", id] => state.step(HubInput::Close { stream: stream(id) }),
        ["create", id, keys, ref options @ ..] => {
            let permit = WatchPermit::anonymous(state.hub.view());
            state.hub.step(
                state.now,
                HubInput::Create { stream: stream(id), watch: watch(keys, options), permit },
            );
            state.settle()
        }
        ["cancel", on, id] => state.step(HubInput::Cancel { stream: stream(on), id: number(id) }),
        ["progress", id] => state.step(HubInput::Progress { stream: stream(id) }),
        ["credit", id, bytes] => {
            let bytes = bytes.parse().expect("a number of bytes");
            state.step(HubInput::Credit { stream: stream(id), bytes })
        }
        ["compact", revision] => {
            let batch = state.store.compact(number(revision));
            state.step(HubInput::Applied(batch))
        }
        ["late", ref rest @ ..] => {
            state.held.push(state.store.apply(&transactions(rest)));
            Vec::new()
        }
        ["arrive"] => {
            let held = std::mem::take(&mut state.held);
            held.into_iter().flat_map(|batch| state.step(HubInput::Applied(batch))).collect()
        }
        ["new", "hub"] => {
            state.hub = Hub::new(HubConfig::default(), state.store.view());
            Vec::new()
        }
        ["install", ref rest @ ..] => {
            let Batch { view, before, .. } = (*state.store.apply(&transactions(rest))).clone();
            let batch = Batch { view, before, events: Vec::new() };
            state.step(HubInput::Applied(Arc::new(batch)))
        }
        ["missed", "compact", revision] => {
            state.store.compact(number(revision));
            Vec::new()
        }
        ["missed", ref rest @ ..] => {
            state.store.apply(&transactions(rest));
            Vec::new()
        }
        ["put" | "del" | "big", ..] => {
            let batch = state.store.apply(&transactions(words));
            state.step(HubInput::Applied(batch))
        }
        ["puts", key, count] => {
            let changes = (0..number(count)).map(|n| vec![(key.to_string(), Some(n.to_string()))]);
            let batch = state.store.apply(&changes.collect::<Vec<_>>());
            state.step(HubInput::Applied(batch))
        }
        ["deadline"] => vec![state.hub.deadline().map_or("none".into(), |at| time(at.0))],
        ["batches"] => {
            vec![if state.hub.needs_all_batches() { "all" } else { "with events" }.into()]
        }
        ["counts"] => vec![format!("{:?}", state.hub.counts())],
        _ => panic!("no such command: {words:?}"),
    }
}

fn watch(keys: &str, options: &[&str]) -> Watch {
    let mut watch = Watch { keys: keys_of(keys), ..Watch::default() };
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("id", id) => watch.id = id.parse().expect("a number"),
            ("start", start) => watch.start = start.parse().expect("a number"),
            ("progress", _) => watch.progress = true,
            ("no-put", _) => watch.no_put = true,
            ("no-delete", _) => watch.no_delete = true,
            ("prev", _) => watch.prev_kv = true,
            ("fragment", _) => watch.fragment = true,
            _ => panic!("no such option: {option}"),
        }
    }
    watch
}

fn keys_of(word: &str) -> Option<Keys> {
    let bytes = |text: &str| Bytes::from(text.to_string());
    Some(match word.split_once(':') {
        _ if word == "-" => return None,
        None => Keys::One(bytes(word)),
        Some(("", "")) => Keys::All,
        Some((from, "")) => Keys::From(bytes(from)),
        Some((from, to)) => Keys::Span { from: bytes(from), to: bytes(to) },
    })
}

fn transactions(words: &[&str]) -> Vec<Vec<Change>> {
    let text = words.join(" ");
    let revisions = text.split('|').map(|revision| revision.split(',').map(change).collect());
    revisions.collect()
}

fn change(text: &str) -> Change {
    let words: Vec<_> = text.split_whitespace().collect();
    match words[..] {
        ["put", pair] => {
            let (key, value) = pair.split_once('=').expect("key=value");
            (key.into(), Some(value.into()))
        }
        ["big", key] => (key.into(), Some("x".repeat(400))),
        ["del", key] => (key.into(), None),
        _ => panic!("no such change: {text}"),
    }
}

/// Formats a delivery as one line.
fn format_delivery(delivery: &Delivery) -> String {
    let Delivery { stream, id, revision, answer, .. } = delivery;
    let text = match answer {
        WatchResponse::Created => "created".into(),
        WatchResponse::Refused { reason } => format!("refused: {reason}"),
        WatchResponse::Canceled { compacted: 0, reason } => format!("canceled {reason}"),
        WatchResponse::Canceled { compacted, .. } => format!("canceled, compacted at {compacted}"),
        WatchResponse::Progress => "progress".into(),
        WatchResponse::Events { events, prev_kv, fragment } => {
            let parts: Vec<_> = match &events[..] {
                [first, .., last] if events.len() > 8 => {
                    let count = format!("{} events:", events.len());
                    vec![
                        count,
                        format_event(first, *prev_kv),
                        "..".into(),
                        format_event(last, *prev_kv),
                    ]
                }
                few => few.iter().map(|event| format_event(event, *prev_kv)).collect(),
            };
            parts.join(" ") + if *fragment { " (more follows)" } else { "" }
        }
    };
    format!("{}/{id} @{revision} {}", stream.0, text.trim_end())
}

fn format_event(event: &Event, prev_kv: bool) -> String {
    let what = if event.tombstone { "del" } else { "put" };
    let key = String::from_utf8_lossy(&event.key);
    let prev = if prev_kv && event.prev.is_some() { "+prev" } else { "" };
    format!("{what} {key}#{}{prev}", event.revision.main)
}
