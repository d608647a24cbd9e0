//! Leaks in a process whose usage is made up.

use super::*;
use crate::admission::holders::Registration;
use crate::admission::{Charge, Slot, Slots};
use keel_host::fixed::now;
use std::iter::from_fn;

const KB: usize = 1 << 10;
const MB: usize = 1 << 20;

/// A process with a limit of 128 MiB.
struct MockProcess {
    admission: Admission,
    supervisor: Supervisor,
    /// The descriptors that files and threads leave.
    descriptors: usize,
    store_bytes: usize,
    /// What lasting state really takes, in percent of its estimate.
    percent: usize,
}

struct MockClient {
    account: Account,
    registration: Registration,
    held: Vec<Charge>,
    _slot: Slot,
}

impl MockProcess {
    fn new(descriptors: usize) -> MockProcess {
        let admission = Admission::new(32 * MB, None);
        let supervisor = Supervisor::new(&admission, 0, Logger::silent());
        let mut process =
            MockProcess { admission, supervisor, descriptors, store_bytes: 0, percent: 100 };
        process.review();
        process
    }

    fn heap_bytes(&self) -> usize {
        self.store_bytes + self.admission.lasting_bytes() * self.percent / 100
    }

    fn review(&mut self) {
        let open = self.admission.member.as_ref().expect("it has limits").connection_slots.taken();
        let free_descriptors = Some(self.descriptors.saturating_sub(open));
        let usage = ProcessUsage {
            heap_bytes: Some(self.heap_bytes()),
            limit_bytes: Some(128 * MB),
            free_descriptors,
        };
        assert!(self.supervisor.review(|| usage));
    }

    /// A connection with a watch of so many bytes, unless it has to wait or is refused.
    fn connect(&self, host: &str, bytes: usize) -> Option<MockClient> {
        let (_slot, account) =
            (now(self.admission.connection_slot(&Slots::new(0)))?, self.admission.open(host));
        let held = vec![account.admit_connection()?, account.admit_watch(bytes).ok()?];
        account.check_admitted().ok()?;
        Some(MockClient { registration: account.register(), account, held, _slot })
    }

    fn leak_watches(&mut self, client: &mut MockClient) {
        while let Ok(watch) = client.account.admit_watch(MB / 4) {
            client.held.push(watch);
            self.review();
        }
        self.review();
    }

    fn named(&self) -> Vec<(Shortage, &str)> {
        self.supervisor.named.keys().map(|(shortage, host, _)| (*shortage, &**host)).collect()
    }
}

impl MockClient {
    fn is_open(&self) -> bool {
        now(self.registration.shed()).is_none()
    }
}

#[test]
fn a_leak_of_watches_ends_at_the_same_heap_however_wrong_their_estimate_is() {
    for (percent, store_bytes) in [(30, 0), (100, 0), (200, 0), (100, 30 * MB)] {
        let mut process = MockProcess { percent, store_bytes, ..MockProcess::new(1000) };
        let mut leaker = process.connect("a", 0).expect("it is the first");
        process.leak_watches(&mut leaker);
        assert!((71 * MB..73 * MB).contains(&process.heap_bytes()), "{percent}%");
        assert_eq!(process.named(), [(Shortage::Memory, "a")]);

        // A burst of writes costs nobody anything.
        process.store_bytes += 40 * MB;
        process.review();
        assert!(process.connect("a", 5 * MB).is_some());
        assert!(leaker.is_open() && leaker.account.admit_call(MB).is_ok());
    }
}

#[test]
fn a_proxy_that_carries_a_leak_serves_its_other_clients_and_stays_connected() {
    let mut process = MockProcess::new(1000);
    let mut proxy = process.connect("a", 0).expect("it is the first");
    process.leak_watches(&mut proxy);
    let others: Vec<_> = from_fn(|| proxy.account.admit_modest_watch(KB).ok()).collect();
    assert_eq!(others.len() * KB / MB, 4);
    process.review();
    assert!(proxy.is_open());
}

#[test]
fn a_budget_that_was_raised_for_large_requests_does_not_raise_the_cap() {
    let mut process = MockProcess::new(1000);
    process.admission.resize(256 * MB);
    let mut leaker = process.connect("a", 0).expect("it is the first");
    process.leak_watches(&mut leaker);
    assert!(process.heap_bytes() < 73 * MB);
}

#[test]
fn a_client_that_reconnects_during_a_burst_of_writes_gets_its_watches_back() {
    let mut process = MockProcess::new(1000);
    let client = process.connect("a", 60 * MB).expect("it fits");
    process.store_bytes = 80 * MB;
    process.review();
    drop(client);
    process.review();
    assert!(process.connect("a", 60 * MB).is_some());
}

#[test]
fn a_store_that_fills_the_heap_leaves_clients_one_budget() {
    let mut process = MockProcess { store_bytes: 90 * MB, ..MockProcess::new(1000) };
    let mut client = process.connect("a", 0).expect("it is the first");
    process.leak_watches(&mut client);
    assert_eq!(process.admission.lasting_bytes() / MB, 32);
}

#[test]
fn the_largest_holder_is_closed_only_when_others_need_its_memory() {
    let mut process = MockProcess::new(1000);
    let mut leaker = process.connect("a", 0).expect("it is the first");
    process.leak_watches(&mut leaker);
    let mut others = Vec::new();
    for nth in 1..=12 {
        others.push(process.connect("a", MB).expect("the reserve has room"));
        process.review();
        assert!(leaker.is_open() || nth > 7);
    }
    assert!(!leaker.is_open() && others.iter().all(MockClient::is_open));
}

#[test]
fn leaked_connections_make_room_for_others_even_of_their_own_address() {
    for (descriptors, shortage, leaked_bytes) in [
        (500, Shortage::Descriptors, 0),
        (500, Shortage::Descriptors, 8 * KB),
        (100_000, Shortage::Memory, 0),
        (100_000, Shortage::Memory, 8 * KB),
        (100_000, Shortage::Memory, MB),
    ] {
        let mut process = MockProcess::new(descriptors);
        let established = [0, 8 * KB, MB].map(|it| process.connect("a", it).expect("it is empty"));
        let (mut leaked, mut active) = (Vec::new(), Vec::new());
        for _ in 0..20 {
            leaked.extend(from_fn(|| process.connect("a", leaked_bytes)));
            process.review();
            leaked.retain(MockClient::is_open);
            active.push(process.connect("a", 8 * KB).expect("a newcomer is served"));
            active.iter().for_each(|client| client.account.note_activity());
        }
        assert!(
            established.iter().chain(&active).all(MockClient::is_open),
            "{shortage:?} {leaked_bytes}"
        );
        assert_eq!(process.named(), [(shortage, "a")]);
    }
}

#[test]
fn a_flood_of_connections_never_fills_the_reserve() {
    let mut process = MockProcess { store_bytes: 90 * MB, ..MockProcess::new(100_000) };
    let (other, mut leaked) = (process.connect("a", 0).expect("it is the first"), Vec::new());
    for round in 0..30 {
        process.review();
        leaked.retain(MockClient::is_open);
        leaked.extend(from_fn(|| process.connect("a", 8 * KB)));
        assert!(other.account.admit_watch(MB).is_ok(), "round {round}");
    }
}

#[test]
fn a_leak_of_unlike_connections_costs_a_smaller_client_nothing() {
    let mut process = MockProcess::new(500);
    let smaller: Vec<_> = from_fn(|| process.connect("a", 0)).take(150).collect();
    let mut leaked = Vec::new();
    for _ in 0..5 {
        leaked.extend((0..).map_while(|nth| process.connect("b", nth % 2 * KB)));
        process.review();
        leaked.retain(MockClient::is_open);
    }
    assert!(smaller.iter().all(MockClient::is_open));
    assert_eq!(process.named(), [(Shortage::Descriptors, "b")]);
}

#[test]
fn modest_clients_keep_their_connections_and_another_listener_passes_them() {
    let mut process = MockProcess::new(500);
    let clients: Vec<_> =
        (0..).map_while(|nth| process.connect(&format!("{}", nth / 20), 0)).collect();
    process.review();
    assert_eq!(clients.iter().filter(|it| it.is_open()).count(), 500 - SPARE_DESCRIPTORS);
    assert!(process.connect("late", 0).is_none());
    assert!(now(process.admission.connection_slot(&Slots::new(1))).is_some());

    // Only the member's own need closes any.
    process.descriptors -= RESERVE_DESCRIPTORS + 10;
    process.review();
    assert_eq!(clients.iter().position(|it| !it.is_open()), Some(clients.len() - 10));
}

#[test]
fn connections_follow_the_descriptors_that_files_leave_and_a_few_are_always_served() {
    let (mut process, mut leaked) = (MockProcess::new(500), Vec::new());
    for (descriptors, connections) in [(500, 380), (300, 180), (0, FEW_CONNECTIONS), (600, 480)] {
        process.descriptors = descriptors;
        for _ in 0..20 {
            process.review();
            leaked.retain(MockClient::is_open);
            leaked.extend(from_fn(|| process.connect("a", 0)));
        }
        process.review();
        leaked.retain(MockClient::is_open);
        assert_eq!(leaked.len(), connections);
    }
}

#[test]
fn a_full_process_refuses_leases_only_to_a_connection_that_has_left_many() {
    let mut process = MockProcess::new(500);
    let clients =
        ["leaks", "revokes", "expires"].map(|it| process.connect(it, 0).expect("it is empty"));
    let [leaks, revokes, expires] = clients.each_ref().map(|client| &client.account);
    for _ in 0..20_000 {
        leaks.on_lease_granted(i64::MAX);
        revokes.on_lease_granted(3600);
        revokes.on_lease_revoked();
        expires.on_lease_granted(2);
    }
    assert!(leaks.admit_lease().is_ok(), "there is room");
    process.store_bytes = 80 * MB;
    (0..3 * REVIEWS_PER_SECOND).for_each(|_| process.review());
    assert_eq!([leaks, revokes, expires].map(|it| it.admit_lease().is_ok()), [false, true, true]);
    process.review();
    assert_eq!(process.named(), [(Shortage::Leases, "leaks")]);
}
