//! Whatever concerns all watches of a hub at once keeps to its pace, and ends as it would in one step.

use keel_core::basics::steps::Pace;
use keel_core::command::Put;
use keel_core::store::auth::{Auth, Request};
use keel_core::store::mvcc::Store;
use keel_core::watch::{Hub, HubConfig, HubInput, StreamId, Watch, WatchPermit};
use keel_core::{Batch, Index, Instant, Keys, Term, View};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

const WATCHES: usize = 2000;
const WATCHES_PER_STEP: usize = 100;
const STREAM: StreamId = StreamId(1);

fn view(store: &Store) -> View {
    let (alarms, cluster, auth) = Default::default();
    View { kv: store.view(), index: Index(1), term: Term(1), alarms, cluster, auth }
}

fn put(store: &mut Store, key: &'static str) -> Batch {
    let before = store.revision();
    store.put(&Put { key: key.into(), ..Put::default() }, &|_| true).expect("a plain put");
    Batch { view: view(store), before, events: store.take_events() }
}

fn applied(batch: Batch) -> HubInput {
    HubInput::Applied(Arc::new(batch))
}

fn responses(hub: &mut Hub) -> Vec<String> {
    std::iter::from_fn(|| hub.poll_within(|_| true)).map(|it| format!("{it:?}")).collect()
}

fn hub_of(store: &Store) -> Hub {
    let mut hub = Hub::new(HubConfig::default(), view(store));
    hub.step(Instant(0), HubInput::Open { stream: STREAM });
    hub.step(Instant(0), HubInput::Credit { stream: STREAM, bytes: 1 << 30 });
    for _ in 0..WATCHES {
        let watch = Watch { keys: Some(Keys::One("k".into())), progress: true, ..Watch::default() };
        hub.step(
            Instant(0),
            HubInput::Create {
                stream: STREAM,
                watch,
                permit: WatchPermit::anonymous(&view(store)),
            },
        );
    }
    responses(&mut hub);
    hub
}

fn pauses_of(work: impl AsyncFnOnce(&mut Pace)) -> usize {
    let (mut pace, mut pauses) = (Pace::of(WATCHES_PER_STEP), 0);
    let mut work = pin!(work(&mut pace));
    while work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        pauses += 1;
    }
    pauses
}

#[test]
fn the_end_of_a_hub_pauses() {
    let mut hub = hub_of(&Store::new());
    let reporting = pauses_of(async |pace| hub.report_resume_points(pace, STREAM).await);
    assert_eq!(responses(&mut hub).len(), WATCHES);
    let discarding = pauses_of(async |pace| hub.discard(pace).await);
    assert!(reporting.min(discarding) >= WATCHES / WATCHES_PER_STEP);
}

#[test]
fn each_loop_over_all_watches_pauses() {
    const NOW: Instant = Instant(0);
    const NEXT_HOUR: Instant = Instant(3600 * 1_000_000_000);
    type Case = (&'static str, Instant, fn(&mut Store) -> HubInput);
    let cases: [Case; 7] = [
        ("an event", NOW, |store| applied(put(store, "k"))),
        ("a gap", NOW, |store| applied(Batch { events: Vec::new(), ..put(store, "other") })),
        ("a compaction", NOW, |store| {
            let batch = put(store, "other");
            store.compact(store.revision()).expect("it is new");
            applied(Batch { view: view(store), ..batch })
        }),
        ("a change of roles", NOW, |store| {
            let (mut batch, request) =
                (put(store, "other"), Request::AddRole { role: "new".into() });
            Auth::apply(&mut batch.view.auth, &request).expect("it is new");
            applied(batch)
        }),
        ("a request for progress", NOW, |_| HubInput::Progress { stream: STREAM }),
        ("the progress timer", NEXT_HOUR, |_| HubInput::Tick),
        ("the end of the stream", NOW, |_| HubInput::Close { stream: STREAM }),
    ];
    for (case, now, input) in cases {
        let mut store = Store::new();
        let (mut hub, input) = (hub_of(&store), input(&mut store));
        let mut at_once = hub.clone();
        at_once.step(now, input.clone());

        let pauses = pauses_of(async |pace| hub.step_at(pace, now, input).await);
        assert!(pauses >= WATCHES / WATCHES_PER_STEP, "{case}: {pauses} pauses");
        assert_eq!(hub.counts(), at_once.counts(), "{case}");
        assert!(responses(&mut hub) == responses(&mut at_once), "{case}");
    }
}
