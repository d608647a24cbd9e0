//! A revision that is too large for a step, for a driver that takes every response into memory.

use keel_core::command::{Op, Put, Txn};
use keel_core::limits::WATCH_GRACE;
use keel_core::store::mvcc::Store;
use keel_core::watch::{Hub, HubConfig, HubInput, StreamId, Watch, WatchPermit, WatchResponse};
use keel_core::{Batch, Index, Instant, Keys, Term, View};
use std::sync::Arc;

const STREAM: StreamId = StreamId(1);

fn view(store: &Store) -> View {
    let (alarms, cluster, auth) = Default::default();
    View { kv: store.view(), index: Index(1), term: Term(1), alarms, cluster, auth }
}

fn apply(hub: &mut Hub, store: &mut Store, keys: usize) {
    let before = store.revision();
    let put = |nth: usize| Op::Put(Put { key: nth.to_string().into(), ..Put::default() });
    let txn = Txn { compares: vec![], success: (0..keys).map(put).collect(), failure: vec![] };
    store.txn(&txn, &|_| true).expect("plain puts");
    let batch = Batch { view: view(store), before, events: store.take_events() };
    hub.step(Instant(0), HubInput::Applied(Arc::new(batch)));
    while hub.deadline() == Some(Instant(0)) {
        hub.step(Instant(0), HubInput::Tick);
    }
}

#[test]
fn a_large_revision_arrives_whole_or_ends_its_watch() {
    let table: [(bool, &[&str]); 2] =
        [(false, &["Created", "100 events", "1 events"]), (true, &["Created", "compacted at 3"])];
    for (is_compacted_before_poll, expected) in table {
        let mut store = Store::new();
        let config = HubConfig { scan_max: 2, step_max: 3, ..HubConfig::default() };
        let mut hub = Hub::new(config, view(&store));
        let watch = Watch { keys: Some(Keys::All), ..Watch::default() };
        let permit = WatchPermit::anonymous(hub.view());
        hub.step(Instant(0), HubInput::Open { stream: STREAM });
        hub.step(Instant(0), HubInput::Credit { stream: STREAM, bytes: 1 << 20 });
        hub.step(Instant(0), HubInput::Create { stream: STREAM, watch, permit });
        apply(&mut hub, &mut store, 100);
        apply(&mut hub, &mut store, 1);
        if is_compacted_before_poll {
            store.compact(3).expect("it is the newest revision");
            apply(&mut hub, &mut store, 1);
            hub.step(Instant(0).after(WATCH_GRACE), HubInput::Tick);
        }
        let responses = std::iter::from_fn(|| hub.poll()).map(|delivery| match delivery.answer {
            WatchResponse::Events { events, .. } => format!("{} events", events.len()),
            WatchResponse::Canceled { compacted, .. } => format!("compacted at {compacted}"),
            other => format!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(responses), expected);
        assert_eq!(hub.counts().watches, usize::from(!is_compacted_before_poll));
        hub.assert_invariants();
    }
}
