//! What leaves the store for a queue or for lasting state keeps no file mapped.

use bytes::Bytes;
use keel_core::command::{Put, Range};
use keel_core::store::auth::{Access, Auth, Permission, Request};
use keel_core::store::mvcc::{Chunk, ChunkBytes, RecordList, Store};
use keel_core::watch::{
    Hub, HubConfig, HubInput, Outgoing, StreamId, Watch, WatchPermit, WatchResponse,
};
use keel_core::{Batch, Event, Index, Instant, Keys, Term, View};
use std::collections::BTreeSet;
use std::sync::Arc;

/// So many fill a chunk.
const KEYS: u8 = 64;
const STREAM: StreamId = StreamId(1);

fn put(store: &mut Store, key: u8, bytes: usize) {
    let put = Put { key: vec![b'k', key].into(), value: vec![key; bytes].into(), ..Put::default() };
    store.put(&put, &|_| true).expect("a plain put");
}

/// A store with values of this size, and the files that it reads them from.
fn mapped_store(value_bytes: usize) -> (Store, Vec<ChunkBytes>) {
    let mut store = Store::new();
    (0..KEYS).for_each(|key| put(&mut store, key, value_bytes));
    store.take_events();
    let copy = |chunk: Chunk| Chunk { bytes: chunk.bytes.to_vec().into(), ..chunk };
    let view = store.view();
    let files = view.chunks().map(copy).filter(|it| store.adopt(it)).map(|it| it.bytes).collect();
    (store, files)
}

fn are_released(files: &[ChunkBytes]) -> bool {
    assert!(!files.is_empty());
    files.iter().all(ChunkBytes::is_unique)
}

fn view(store: &Store) -> View {
    let (alarms, cluster, auth) = Default::default();
    let index = Index(store.revision().unsigned_abs());
    View { kv: store.view(), index, term: Term(1), alarms, cluster, auth }
}

/// A hub whose stream has these watches.
fn hub_with(store: &Store, watches: impl IntoIterator<Item = Watch>) -> Hub {
    let mut hub = Hub::new(HubConfig::default(), view(store));
    hub.step(Instant(0), HubInput::Open { stream: STREAM });
    for watch in watches {
        hub.step(
            Instant(0),
            HubInput::Create {
                stream: STREAM,
                watch,
                permit: WatchPermit::anonymous(&view(store)),
            },
        );
    }
    hub.step(Instant(0), HubInput::Credit { stream: STREAM, bytes: 1 << 30 });
    hub
}

fn overwrite(store: &mut Store, hub: &mut Hub) {
    let before = store.revision();
    put(store, 0, 1);
    let batch = Batch { view: view(store), before, events: store.take_events() };
    hub.step(Instant(0), HubInput::Applied(Arc::new(batch)));
}

/// The events of each response. Those that stay in the history are loaded.
fn responses(mut hub: Hub, has_room: bool) -> Vec<Arc<[Event]>> {
    let mut deliveries = Vec::new();
    while let Some(outgoing) = hub.poll_within(|_| has_room) {
        match outgoing {
            Outgoing::Whole(delivery) => deliveries.push(delivery),
            Outgoing::Stored(it) => {
                deliveries.extend(it.load(hub.readable_states()).expect("none is compacted"));
            }
        }
    }
    let events = deliveries.into_iter().filter_map(|delivery| match delivery.answer {
        WatchResponse::Events { events, .. } => Some(events),
        _ => None,
    });
    events.collect()
}

#[test]
fn unread_events_keep_no_file() {
    for (start, prev_kv, has_room) in
        [(0, false, true), (0, true, true), (2, false, true), (2, true, true), (2, true, false)]
    {
        let (mut store, files) = mapped_store(10);
        let watch = Watch { keys: Some(Keys::All), start, prev_kv, ..Watch::default() };
        let mut hub = hub_with(&store, [watch]);
        overwrite(&mut store, &mut hub);
        let unread = responses(hub, has_room).concat();
        let expected =
            |event: Event| Event { prev: event.prev.clone().filter(|_| prev_kv), ..event };
        let first = if start == 0 { store.revision() } else { start };
        let history = store.view().history(first).expect("none is compacted");
        let is_complete = history.map(expected).eq(unread.iter().cloned());
        drop(store);
        assert!(are_released(&files) && is_complete, "from {start}, {prev_kv}, {has_room}");
    }
}

#[test]
fn watches_share_one_copy_of_an_event() {
    let (mut store, _) = mapped_store(10);
    let watch = |nth: u8| {
        let keys = Keys::Span { from: "k".into(), to: vec![b'l', nth % 10].into() };
        Watch { keys: Some(keys), prev_kv: true, ..Watch::default() }
    };
    let mut hub = hub_with(&store, (0..100).map(watch));
    overwrite(&mut store, &mut hub);
    let all = responses(hub, true);
    let count = |address: fn(&Arc<[Event]>) -> Option<*const u8>| {
        all.iter().map(|it| address(it).expect("it is there")).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(all.len(), 100);
    assert_eq!(count(|events| Some(events.as_ptr().cast())), 10, "a list for each range");
    assert_eq!(count(|events| Some(events[0].record.as_ptr())), 1);
    assert_eq!(count(|events| Some(events[0].prev.as_ref()?.as_ptr())), 1);
}

#[test]
fn the_pieces_of_a_list_keep_no_file() {
    for (value_bytes, is_compacted) in [(10, false), (40_000, false), (10, true), (40_000, true)] {
        let (mut store, files) = mapped_store(value_bytes);
        let records = store.view().range(&Range::of(Keys::All)).expect("it is readable").records;
        let mut whole = RecordList::of(records.clone());
        let mut expected = Vec::new();
        while !whole.is_empty() {
            let large = whole.encode(2, &mut expected, usize::MAX);
            expected.extend(large.into_iter().flatten());
        }
        drop(whole);
        if is_compacted {
            put(&mut store, 0, 1);
            store.compact(store.revision()).expect("it is the newest");
        }
        let (mut list, mut pieces) =
            (RecordList::of(records).located_in(&store.view()), Vec::new());
        while !list.is_empty() {
            let mut piece = Vec::new();
            let large = list.encode(2, &mut piece, 4096);
            pieces.extend([piece.into()].into_iter().chain(large));
        }
        drop((list, store));
        assert!(are_released(&files), "{value_bytes}, {is_compacted}");
        assert!(pieces.concat() == expected, "{value_bytes}, {is_compacted}");
    }
}

#[test]
fn users_and_roles_keep_no_segment() {
    let (segment, mut auth) = (Bytes::from(b"abcd".to_vec()), Arc::<Auth>::default());
    let (user, role) = (String::from("ann"), String::from("readers"));
    let (key, range_end) = (segment.slice(..1), segment.slice(1..2));
    let permission = Some(Permission { access: Access::Read, key, range_end });
    for request in [
        Request::AddRole { role: role.clone() },
        Request::GrantPermission { role: role.clone(), permission },
        Request::AddUser { user: "bob".into(), hash: Some(segment.slice(2..)), no_password: false },
        Request::AddUser { user: user.clone(), hash: Some(Bytes::new()), no_password: false },
        Request::ChangePassword { user: user.clone(), hash: Some(segment.slice(3..)) },
        Request::GrantRole { user, role },
    ] {
        Auth::apply(&mut auth, &request).expect("it is valid");
    }
    assert!(segment.is_unique());
}
