//! Tests of a hub with its driver and its clients, in one thread.

use super::*;
use crate::PublishedState;
use keel_core::command::{Keys, Put};
use keel_core::store::auth::Tokens;
use keel_core::store::mvcc::Store;
use keel_core::{Index, NodeId, Status, Term, View};
use proptest::prelude::*;

/// The driver and the clients of one hub, in any order that threads can cause.
struct Interleaving {
    store: Store,
    auth: Arc<keel_core::store::auth::Auth>,
    shared: Arc<PublishedState>,
    hub: HubHandle,
    calls: mpsc::UnboundedReceiver<HubCall>,
    runner: HubRunner,
    /// Batches that are published but not yet sent to the hub.
    shown: Vec<Arc<Batch>>,
    streams: Vec<(HubStream, Vec<i64>)>,
}

impl Interleaving {
    fn new() -> Interleaving {
        Interleaving::among(NonZeroUsize::MIN)
    }

    fn among(shards: NonZeroUsize) -> Interleaving {
        let store = Store::new();
        let (inbox, _) = mpsc::channel(1);
        let shared =
            PublishedState::new(view(&store), status(), 0, Tokens::new(std::time::Duration::ZERO));
        let handle = Handle::new(inbox.clone(), inbox, Arc::clone(&shared));
        let (hub, calls) = HubHandle::for_shards(shards, 1).swap_remove(0);
        let runner = HubRunner::new(HubConfig::default(), handle).with_route_of(&hub);
        Interleaving {
            store,
            auth: Arc::default(),
            shared,
            hub,
            calls,
            runner,
            shown: Vec::new(),
            streams: Vec::new(),
        }
    }

    /// The driver changes a key and publishes the new state.
    fn put(&mut self, value: Vec<u8>) {
        self.put_key("a", value);
    }

    fn put_key(&mut self, key: &'static str, value: Vec<u8>) {
        let before = self.store.revision();
        let put = Put { key: key.into(), value: value.into(), ..Put::default() };
        self.store.put(&put, &|_| false).expect("a plain put");
        let view = View { auth: Arc::clone(&self.auth), ..view(&self.store) };
        let batch = Batch { view, before, events: self.store.take_events() };
        self.shared.publish(batch.view.clone(), status());
        self.shown.push(Arc::new(batch));
    }

    /// The driver sends the published batches to the hub.
    fn publish(&mut self) {
        for batch in self.shown.drain(..) {
            HubHandle::apply_to_all(std::slice::from_ref(&self.hub), &batch);
        }
    }

    fn open(&mut self) {
        let stream = self.hub.open();
        let keys = Some(Keys::One("a".into()));
        let permit = WatchPermit::anonymous(&view(&self.store));
        stream.create(Watch { keys, ..Watch::default() }, permit);
        self.streams.push((stream, Vec::new()));
    }

    fn close(&mut self) {
        if !self.streams.is_empty() {
            self.streams.remove(0);
        }
    }

    /// The hub processes one call.
    fn turn(&mut self) -> bool {
        let Ok(call) = self.calls.try_recv() else { return false };
        self.runner.turn(Instant(0), call);
        while self.runner.settle().is_some() {
            self.runner.turn(Instant(0), HubCall::Tick);
        }
        let mut cx = Context::from_waker(Waker::noop());
        for (stream, received) in &mut self.streams {
            while let Poll::Ready(Some(delivery)) = stream.poll_delivery(&mut cx) {
                match delivery.answer {
                    WatchResponse::Created => received.push(delivery.revision),
                    WatchResponse::Events { events, .. } => {
                        received.extend(events.iter().map(|event| event.revision.main));
                    }
                    other => panic!("a watch of what is there is answered {other:?}"),
                }
            }
        }
        true
    }
}

pub(crate) fn view(store: &Store) -> View {
    View {
        kv: store.view(),
        index: Index(store.revision().unsigned_abs()),
        term: Term(1),
        alarms: Arc::default(),
        cluster: Arc::default(),
        auth: Arc::default(),
    }
}

pub(crate) fn status() -> Status {
    Status {
        id: NodeId(1),
        leader: NodeId(1),
        term: Term(1),
        commit: Index(0),
        applied: Index(0),
        alone: true,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// Streams may open and close between the publication of a batch and its arrival at the
    /// hub.
    #[test]
    fn a_watch_gets_every_change_after_its_start(
        steps in prop::collection::vec(0..9, 1..80),
        shards in 1..3_usize,
    ) {
        let mut world = Interleaving::among(NonZeroUsize::new(shards).expect("from one on"));
        for step in steps {
            match step {
                0 => world.put(vec![b'1']),
                1 => world.put_key("other", vec![b'1']),
                // More than may wait for a hub.
                2 => (0..70).for_each(|_| world.put(vec![b'1'])),
                3 => world.publish(),
                4 => world.open(),
                5 => world.close(),
                6 => world.hub.advance(),
                _ => drop(world.turn()),
            }
        }
        world.publish();
        while world.turn() {}
        for (_, received) in &world.streams {
            let changes = world.store.view().history(received[0] + 1).expect("none is compacted");
            let changes = changes.filter(|event| event.key == "a").map(|event| event.revision.main);
            prop_assert_eq!(&received[1..], changes.collect::<Vec<_>>());
        }
    }
}

#[test]
fn one_of_several_hubs_is_woken_only_for_its_keys() {
    let mut world = Interleaving::among(NonZeroUsize::new(2).expect("it is two"));
    world.open();
    for (key, wakes) in [("a", true), ("other", false), ("a", true)] {
        while world.turn() {}
        world.put_key(key, vec![b'1']);
        world.publish();
        assert_eq!(world.turn(), wakes, "{key}");
    }
}

#[test]
fn one_of_several_hubs_is_woken_for_all_keys_while_a_client_polls() {
    let mut world = Interleaving::among(NonZeroUsize::new(2).expect("it is two"));
    // The first batch goes to every hub.
    world.put_key("other", vec![b'1']);
    world.publish();
    let mut stream = world.hub.open();
    let watch = Watch { keys: Some(Keys::One("a".into())), progress: true, ..Watch::default() };
    stream.create(watch, WatchPermit::anonymous(&view(&world.store)));
    stream.progress();
    stream.progress();
    // The time in ms, the number of puts, the calls that they cause, and what the client knows after a tick.
    let table = [
        ("the window opens", 0, 0, 0, 2),
        ("during a pause", 1, 1, 0, 2),
        ("the pause ends", 4, 1, 0, 4),
        ("nothing is new", 10, 0, 0, 4),
        ("more batches than may wait", 11, 100, 1, 104),
        ("nothing is new again", 20, 0, 0, 104),
        ("the window closes", 100, 1, 1, 104),
        ("it is closed", 110, 1, 0, 104),
    ];
    let (mut cx, mut known) = (Context::from_waker(Waker::noop()), 0);
    for (case, millis, puts, calls, revision) in table {
        let waiting = world.calls.len();
        (0..puts).for_each(|_| world.put_key("other", vec![b'1']));
        world.publish();
        assert_eq!(world.calls.len() - waiting, calls, "{case}");
        world.hub.call(HubCall::Tick);
        while let Ok(call) = world.calls.try_recv() {
            world.runner.turn(Instant(millis * 1_000_000), call);
            world.runner.settle();
        }
        while let Poll::Ready(Some(delivery)) = stream.poll_delivery(&mut cx) {
            known = delivery.revision;
        }
        assert_eq!(known, revision, "{case}");
    }
}

#[test]
fn a_stream_that_takes_everything_has_credit_for_the_next_event() {
    let mut world = Interleaving::new();
    world.open();
    while world.turn() {}
    for nth in 0..2 * WINDOW / 1000 {
        world.put(vec![b'v'; 1000]);
        world.publish();
        while world.turn() {}
        assert_eq!(world.streams[0].1.len(), nth + 2, "its creation and each event");
    }
}

#[test]
fn the_state_before_a_compaction_gives_way_to_writes() {
    let mut world = Interleaving::new();
    let account = crate::admission::Admission::new(4096, None).open("client:1");
    let mut stream = world.hub.open_for(Some(&account));
    let watch = Watch { keys: Some(Keys::All), ..Watch::default() };
    stream.create(watch, WatchPermit::anonymous(&view(&world.store)));
    let settle = |world: &mut Interleaving| {
        world.publish();
        while let Ok(call) = world.calls.try_recv() {
            world.runner.turn(Instant(0), call);
            world.runner.settle();
        }
    };
    settle(&mut world);
    for (value, compacted) in [(vec![b'v'; 1 << 20], 1), (vec![], 2), (vec![], 3)] {
        world.store.compact(compacted).expect("the revision exists");
        world.put(value);
        settle(&mut world);
    }
    let mut cx = Context::from_waker(Waker::noop());
    let [_created, large] = [(); 2].map(|()| stream.poll_outgoing(&mut cx));
    let Poll::Ready(Some(Outgoing::Stored(stored))) = large else { panic!("it has no room") };
    let is_readable = || stream.states().read(|it| stored.clone().load(it)).is_ok();
    assert!(is_readable());
    world.hub.demand_room();
    settle(&mut world);
    assert!(!is_readable());
}

#[test]
fn a_stop_yields_among_many_watches_whose_stream_knows_of_its_end_before_the_first_point() {
    const WATCHES: usize = 100;
    let mut world = Interleaving::new();
    let mut stream = world.hub.open();
    for _ in 0..WATCHES {
        let watch = Watch { keys: Some(Keys::All), ..Watch::default() };
        stream.create(watch, WatchPermit::anonymous(&view(&world.store)));
    }
    while world.turn() {}
    let mut cx = Context::from_waker(Waker::noop());
    while stream.poll_delivery(&mut cx).is_ready() {}

    let (mut pace, mut points) = (Pace::of(10), 0);
    let mut finish = pin!(world.runner.finish(&mut pace));
    while finish.as_mut().poll(&mut cx).is_pending() {
        assert!(stream.is_over());
        let before = points;
        while let Poll::Ready(Some(_)) = stream.poll_delivery(&mut cx) {
            points += 1;
        }
        assert!(points - before <= 10);
    }
    assert_eq!(points, WATCHES);
    assert!(matches!(stream.poll_delivery(&mut cx), Poll::Ready(None)));
}

#[test]
fn nothing_is_sent_to_a_hub_that_nobody_listens_to() {
    let mut world = Interleaving::new();
    world.put(vec![b'1']);
    world.publish();
    assert!(!world.turn());
    world.open();
    world.close();
    while world.turn() {}
    world.put(vec![b'1']);
    world.publish();
    assert!(!world.turn());
    assert!(world.runner.hub.is_none(), "it would keep an old state in memory");
}
