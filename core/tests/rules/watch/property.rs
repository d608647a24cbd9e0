//! Property tests: for any sequence of operations, every watch receives the requested events.

use super::store::{Change, Store};
use bytes::Bytes;
use keel_core::watch::{
    Delivery, Hub, HubConfig, HubInput, Outgoing, StreamId, Watch, WatchPermit, WatchResponse,
};
use keel_core::{Event, Instant, Keys, Revision};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;

/// An operation.
#[derive(Clone, Debug)]
enum Step {
    /// Apply transactions. If the batch is lost, the hub detects a gap.
    Apply {
        transactions: Vec<Vec<(u8, bool)>>,
        lost: bool,
    },
    Create {
        stream: u64,
        watch: Watch,
    },
    Cancel {
        stream: u64,
        id: i64,
    },
    Progress {
        stream: u64,
    },
    /// The client receives this many of the waiting deliveries.
    Take {
        stream: u64,
        count: usize,
    },
    /// Compact all but this many revisions.
    Compact {
        keep: i64,
    },
    Tick {
        millis: u64,
    },
    Reopen {
        stream: u64,
    },
}

const STREAMS: u64 = 3;
const WINDOW: usize = 700;

fn key(number: u8) -> Bytes {
    Bytes::from(format!("k{number}"))
}

fn keys() -> impl Strategy<Value = Keys> {
    prop_oneof![
        4 => (0u8..6).prop_map(|n| Keys::One(key(n))),
        3 => (0u8..5, 1u8..5).prop_map(|(n, more)| Keys::Span { from: key(n), to: key(n + more) }),
        1 => (0u8..6).prop_map(|n| Keys::From(key(n))),
        1 => Just(Keys::All),
    ]
}

fn watch() -> impl Strategy<Value = Watch> {
    let flags = prop::array::uniform5(prop::bool::weighted(0.2));
    (0i64..4, keys(), 0i64..60, flags).prop_map(|(id, keys, start, flags)| {
        let [progress, no_put, no_delete, prev_kv, fragment] = flags;
        Watch { id, keys: Some(keys), start, progress, no_put, no_delete, prev_kv, fragment }
    })
}

fn step() -> impl Strategy<Value = Step> {
    let transaction = prop::collection::vec((0u8..6, prop::bool::weighted(0.7)), 1..9);
    let transactions = prop::collection::vec(transaction, 0..4);
    let stream = 0..STREAMS;
    prop_oneof![
        8 => (transactions, prop::bool::weighted(0.1))
            .prop_map(|(transactions, lost)| Step::Apply { transactions, lost }),
        4 => (stream.clone(), watch()).prop_map(|(stream, watch)| Step::Create { stream, watch }),
        1 => (stream.clone(), 0i64..6).prop_map(|(stream, id)| Step::Cancel { stream, id }),
        2 => stream.clone().prop_map(|stream| Step::Progress { stream }),
        4 => (stream.clone(), 1usize..8).prop_map(|(stream, count)| Step::Take { stream, count }),
        1 => (0i64..20).prop_map(|keep| Step::Compact { keep }),
        1 => (1000u64..400_000).prop_map(|millis| Step::Tick { millis }),
        3 => (1u64..40).prop_map(|millis| Step::Tick { millis }),
        1 => stream.prop_map(|stream| Step::Reopen { stream }),
    ]
}

/// What a watch has received.
#[derive(Debug)]
struct ObservedWatch {
    watch: Watch,
    /// The start revision.
    start: i64,
    events: Vec<Revision>,
    /// Whether the last response ended within a revision.
    open_fragment: bool,
    compacted: Option<i64>,
}

#[derive(Debug, Default)]
struct Client {
    id: u64,
    credit: i64,
    waiting: Vec<usize>,
    /// Create requests without a response yet.
    asked: Vec<(Watch, i64)>,
    watches: BTreeMap<i64, ObservedWatch>,
}

struct World {
    now: Instant,
    store: Store,
    hub: Hub,
    history: Vec<Event>,
    clients: Vec<Client>,
    opened: u64,
}

impl World {
    fn new(seed: u64) -> World {
        let store = Store::new();
        let small = HubConfig { fragment_bytes: 200, answer_bytes: 150, ..HubConfig::default() };
        let config = HubConfig { scan_max: 1 + seed as usize % 3, catch_up_max: 2, seed, ..small };
        let step_max = if seed.is_multiple_of(2) { seed as usize / 6 % 8 } else { config.step_max };
        let hub = Hub::new(HubConfig { step_max, ..config }, store.view());
        let mut world = World {
            now: Instant(0),
            store,
            hub,
            history: Vec::new(),
            clients: Vec::new(),
            opened: 0,
        };
        for _ in 0..STREAMS {
            world.clients.push(Client::default());
        }
        (0..STREAMS).for_each(|stream| world.open(stream));
        world
    }

    fn open(&mut self, stream: u64) {
        self.opened += 1;
        let id = self.opened;
        self.clients[stream as usize] = Client { id, ..Client::default() };
        self.step(HubInput::Open { stream: StreamId(id) });
        self.credit(stream as usize, WINDOW);
    }

    fn credit(&mut self, client: usize, bytes: usize) {
        self.clients[client].credit += bytes as i64;
        let stream = StreamId(self.clients[client].id);
        self.step(HubInput::Credit { stream, bytes });
    }

    fn step(&mut self, input: HubInput) {
        self.hub.step(self.now, input);
        self.drain_hub();
    }

    fn drain_hub(&mut self) {
        let mut refused = None;
        let has_room = |delivery: &Delivery, refused: &mut Option<Delivery>| {
            *refused = delivery.cost.is_multiple_of(3).then(|| delivery.clone());
            refused.is_none()
        };
        while let Some(outgoing) = self.hub.poll_within(|it| has_room(it, &mut refused)) {
            let refused = refused.take();
            match outgoing {
                Outgoing::Whole(delivery) => self.on_delivery(delivery, false),
                Outgoing::Stored(stored) => {
                    let loaded =
                        stored.load(self.hub.readable_states()).expect("none is compacted since");
                    // At the compacted revision they lose their previous versions.
                    if let Some(refused) =
                        refused.as_ref().filter(|_| self.hub.view().kv.compacted() <= 0)
                    {
                        assert_eq!(format!("{loaded:?}"), format!("{:?}", [refused]));
                    }
                    loaded.into_iter().for_each(|it| self.on_delivery(it, refused.is_none()));
                }
            }
        }
    }

    /// Steps the hub while its deadline is due at once.
    fn settle(&mut self) {
        while self.hub.deadline() == Some(self.now) {
            self.step(HubInput::Tick);
        }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Apply { transactions, lost } => {
                let changes: Vec<_> = transactions.iter().map(|t| changes(t)).collect();
                let batch = self.store.apply(&changes);
                self.history.extend(batch.events.iter().cloned());
                if !lost {
                    self.step(HubInput::Applied(batch));
                }
            }
            Step::Create { stream, watch } => {
                let client = &mut self.clients[stream as usize];
                client.asked.push((watch.clone(), self.hub.view().kv.revision()));
                let stream = StreamId(client.id);
                let permit = WatchPermit::anonymous(self.hub.view());
                self.hub.step(self.now, HubInput::Create { stream, watch, permit });
                self.drain_hub();
                assert!(self.clients.iter().all(|client| client.asked.is_empty()), "unanswered");
            }
            Step::Cancel { stream, id } => {
                let stream = StreamId(self.clients[stream as usize].id);
                self.step(HubInput::Cancel { stream, id });
            }
            Step::Progress { stream } => {
                let stream = StreamId(self.clients[stream as usize].id);
                self.step(HubInput::Progress { stream });
            }
            Step::Take { stream, count } => self.take(stream as usize, count),
            Step::Compact { keep } => {
                let revision = self.store.view().kv.revision() - keep;
                if revision > self.store.view().kv.compacted() && revision > 0 {
                    let batch = self.store.compact(revision);
                    self.step(HubInput::Applied(batch));
                }
            }
            Step::Tick { millis } => {
                self.now = Instant(self.now.0 + millis * 1_000_000);
                self.step(HubInput::Tick);
            }
            Step::Reopen { stream } => {
                let id = StreamId(self.clients[stream as usize].id);
                self.step(HubInput::Close { stream: id });
                self.open(stream);
            }
        }
    }

    fn take(&mut self, client: usize, count: usize) {
        let waiting = &mut self.clients[client].waiting;
        let count = count.min(waiting.len());
        let bytes: usize = waiting.drain(..count).sum();
        if count > 0 {
            self.credit(client, bytes);
        }
    }

    /// Checks a delivery. That of a large revision needs no credit.
    fn on_delivery(&mut self, delivery: Delivery, is_large: bool) {
        let at = self.clients.iter().position(|client| client.id == delivery.stream.0);
        let client = &mut self.clients[at.expect("nothing comes for a stream that is closed")];
        let credit = client.credit;
        client.credit -= delivery.cost as i64;
        client.waiting.push(delivery.cost);
        let Delivery { id, revision, .. } = delivery;
        match delivery.answer {
            WatchResponse::Created => {
                let (watch, known) = client.asked.remove(0);
                assert_eq!(revision, known);
                let start = if watch.start == 0 { known + 1 } else { watch.start };
                let (events, compacted) = (Vec::new(), None);
                let observed =
                    ObservedWatch { watch, start, events, open_fragment: false, compacted };
                assert!(client.watches.insert(id, observed).is_none(), "an id is given twice");
            }
            WatchResponse::Refused { .. } => {
                let (watch, _) = client.asked.remove(0);
                assert!(client.watches.contains_key(&watch.id), "refused for no reason");
            }
            WatchResponse::Canceled { compacted: 0, .. } => {
                let observed = client.watches.remove(&id).expect("only what exists is canceled");
                check_prefix(&observed, &self.history, None);
            }
            WatchResponse::Canceled { compacted, .. } => {
                assert_eq!(revision, 0);
                client.watches.get_mut(&id).expect("it exists").compacted = Some(compacted);
            }
            WatchResponse::Progress => {
                for (_, observed) in
                    client.watches.iter().filter(|(own, _)| id == -1 || **own == id)
                {
                    assert!(observed.compacted.is_none(), "an ended watch holds it back");
                    assert!(id == -1 || observed.watch.progress, "the watch has not opted in");
                    check_prefix(observed, &self.history, Some(revision));
                }
            }
            WatchResponse::Events { events, fragment, prev_kv } => {
                let observed = client.watches.get_mut(&id).expect("it was created before");
                assert_eq!(prev_kv, observed.watch.prev_kv);
                assert!(observed.compacted.is_none(), "nothing follows the end");
                assert!(!events.is_empty(), "a response without events");
                assert!(credit > 0 || observed.open_fragment || is_large, "overdrawn");
                assert!(!fragment || observed.watch.fragment, "cut without leave");
                assert!(events.last().expect("not empty").revision.main <= revision);
                if let (Some(last), false) = (observed.events.last(), observed.open_fragment) {
                    assert!(events[0].revision.main > last.main, "a revision is split");
                }
                assert!(
                    events.iter().all(|event| event.prev.is_none() || self.history.contains(event))
                );
                observed.open_fragment = fragment;
                observed.events.extend(events.iter().map(|event| event.revision));
                // A client may resume after the header's revision.
                check_prefix(observed, &self.history, (!fragment).then_some(revision));
            }
        }
    }

    /// All clients receive everything, until there are no more deliveries.
    fn drain(&mut self) {
        let batch = self.store.apply(&[]);
        self.step(HubInput::Applied(batch));
        for _ in 0..10_000 {
            self.settle();
            for client in 0..self.clients.len() {
                self.take(client, usize::MAX);
            }
            let idle = self.clients.iter().all(|client| client.waiting.is_empty());
            if idle && self.hub.deadline() != Some(self.now) {
                return;
            }
        }
        panic!("the hub never comes to rest");
    }
}

fn changes(transaction: &[(u8, bool)]) -> Vec<Change> {
    let mut changes: BTreeMap<u8, bool> = BTreeMap::new();
    changes.extend(transaction.iter().copied());
    let value = |put: bool| put.then(|| "v".repeat(30));
    let change = |(n, put)| (String::from_utf8_lossy(&key(n)).into_owned(), value(put));
    changes.into_iter().map(change).collect()
}

/// The events that a watch must have received up to a revision.
fn expected(observed: &ObservedWatch, history: &[Event], upto: i64) -> Vec<Revision> {
    let Watch { keys, no_put, no_delete, .. } = &observed.watch;
    let keys = keys.as_ref().expect("no test asks for nothing");
    let wants = |event: &&Event| {
        let filtered = if event.tombstone { *no_delete } else { *no_put };
        !filtered && keys.contain(&event.key) && event.revision.main >= observed.start
    };
    let events = history.iter().filter(|event| event.revision.main <= upto).filter(wants);
    events.map(|event| event.revision).collect()
}

/// Checks that the received events are the start of the expected ones, or all of them if `upto` is
/// given.
fn check_prefix(observed: &ObservedWatch, history: &[Event], upto: Option<i64>) {
    let all = expected(observed, history, upto.unwrap_or(i64::MAX));
    assert!(all.starts_with(&observed.events), "{observed:?}\nexpected {all:?}");
    assert!(upto.is_none() || all.len() == observed.events.len(), "{observed:?}\nexpected {all:?}");
}

/// The same cases in every run.
fn fixed(cases: u32) -> ProptestConfig {
    let rng_seed = RngSeed::Fixed(3);
    ProptestConfig { cases, rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(fixed(800))]

    /// Every watch receives exactly the model's events in order: none is missing or repeated, a
    /// revision is split only if allowed, the credit is respected, and progress notifications are
    /// correct.
    #[test]
    fn every_watch_hears_what_it_asked_for(
        steps in prop::collection::vec(step(), 1..120),
        seed: u64,
    ) {
        let mut world = World::new(seed);
        for step in steps {
            world.run(step);
        }
        world.drain();
        let revision = world.hub.view().kv.revision();
        for observed in world.clients.iter().flat_map(|client| client.watches.values()) {
            match observed.compacted {
                None => check_prefix(observed, &world.history, Some(revision)),
                Some(compacted) => {
                    check_prefix(observed, &world.history, None);
                    let all = expected(observed, &world.history, i64::MAX);
                    let next = all.get(observed.events.len());
                    let next = next.map_or(observed.start, |next| next.main);
                    prop_assert!(next.min(observed.start) < compacted, "{observed:?}");
                }
            }
        }
    }
}
