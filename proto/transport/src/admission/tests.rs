//! The three rules of memory, without a transport.

use super::{Account, Admission, Stage, StallTimer};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keel_core::basics::Rng;
use keel_core::basics::steps::Steps;
use keel_core::command::{Op, Put, Range, SortOrder, Txn};
use keel_core::store::mvcc::{KvView, Store, ViewMark};
use keel_core::{Instant, Keys};
use keel_host::fixed::now;
use keel_host::{Time, yield_now};
use std::cell::Cell;
use std::future::poll_fn;
use std::iter::from_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

const MB: usize = 1 << 20;
const BUDGET: usize = 32 * MB;
const STAGES: [Stage; 5] =
    [Stage::Upload, Stage::Execution, Stage::Response, Stage::Relay, Stage::Backup];

fn admission() -> Admission {
    Admission::new(BUDGET, None)
}

async fn pause(turns: u64) {
    for _ in 0..turns {
        yield_now().await;
    }
}

/// Grows in steps to at most 4 MB at each stage, and keeps all of that until its end.
async fn greedy_call(account: Account, mut random: Rng) {
    let mut grants = Vec::new();
    for stage in STAGES {
        let mut grant = account.enter(stage);
        for _ in 0..random.below(5) {
            let most = MB as u64 >> (4 * random.below(3));
            grant.resize(grant.bytes() + random.below(most) as usize).await;
            pause(random.below(3)).await;
        }
        grants.push(grant);
    }
}

/// A call is polled only when it was woken, and nothing ticks: a lost wake-up fails this, too.
#[test]
fn calls_that_hold_memory_while_they_wait_all_finish_within_the_bound() {
    let mut seeds_with_waits = 0;
    for seed in 0..200 {
        let (admission, mut random) = (admission(), Rng::new(seed));
        let accounts: Vec<_> = (0..=random.below(20)).map(|_| admission.open("a:1")).collect();
        // Up to the whole budget never comes back.
        let unread = accounts[0].charge(random.below(3) as usize * BUDGET / 2);
        let mut calls = FuturesUnordered::new();
        for _ in 0..60 {
            let account = accounts[random.below(accounts.len() as u64) as usize].clone();
            let call = greedy_call(account, Rng::new(random.next_u64()));
            let (is_cancelled, deadline) = (random.below(5) == 0, pause(random.below(50)));
            calls.push(async move {
                tokio::select! {
                    biased;
                    () = deadline, if is_cancelled => {}
                    () = call => {}
                }
            });
        }
        for turn in 0.. {
            if now(calls.next()) == Some(None) {
                break;
            }
            if turn == 100 && seed % 4 == 0 {
                admission.resize(BUDGET / 2);
            }
            assert!(turn < 20_000, "seed {seed}: {} calls wait for ever", calls.len());
            assert!(admission.memory().0 <= BUDGET + STAGES.len() * 4 * MB, "seed {seed}");
        }
        drop(unread);
        assert_eq!(admission.memory().0, 0, "seed {seed}");
        seeds_with_waits += admission.held_back().len();
    }
    assert!(seeds_with_waits > 150, "{seeds_with_waits}");
}

#[test]
fn greedy_connections_leave_room_for_a_modest_one_and_a_backup() {
    for greedy in [1, 2, 10, 30] {
        let admission = admission();
        let accounts: Vec<_> = (0..greedy).map(|_| admission.open("a:1")).collect();
        let wishes = accounts.iter().cycle().take(1000);
        let _grants: Vec<_> = wishes.map(|it| now(it.reserve(Stage::Upload, MB / 8))).collect();
        assert!((BUDGET / 4..BUDGET).contains(&admission.memory().0), "{greedy}");
        let modest = admission.open("b:1");
        assert!(now(modest.reserve(Stage::Upload, MB / 4)).is_some(), "{greedy}");
        assert!(now(modest.reserve_view(BUDGET)).is_some(), "{greedy}");
    }
}

#[test]
fn connections_that_read_nothing_leave_room_for_a_large_call_of_another() {
    for stalled in [1, 20, 100] {
        for stage in [Stage::Upload, Stage::Expansion, Stage::Response, Stage::Relay] {
            let admission = admission();
            let accounts: Vec<_> = (0..stalled).map(|_| admission.open("a:1")).collect();
            let calls = accounts.iter().cycle().take(2000);
            let _unread: Vec<_> = calls.map(|it| now(it.reserve(stage, MB / 10))).collect();
            let large = now(admission.open("b:1").reserve(stage, BUDGET / 5));
            assert!(large.is_some(), "{stage:?} beside {stalled}");
        }
    }
}

#[test]
fn a_sorted_list_that_waits_moves_to_a_shared_view_and_has_the_same_result() {
    let mut store = Store::new();
    let mut write = |keys| {
        for nth in 0..keys {
            let put = Put { key: format!("{nth}").into(), ..Put::default() };
            store.put(&put, &|_| true).expect("it is stored");
        }
        store.view()
    };
    let (old, new) = (write(1000), write(1500));
    let sorted = Range { order: SortOrder::Descend, ..Range::of(Keys::All) };
    let txn = Arc::new(Txn { success: vec![Op::Range(sorted.clone()); 3], ..Txn::default() });
    let (range, view) =
        read_after_a_wait(&old, &new, |kv, mark| kv.outline_range_as_of(mark, sorted.clone()));
    assert_eq!((range.map(|it| it.whole()), view), (old.range(&sorted), new.revision()));
    let ((reply, _), view) =
        read_after_a_wait(&old, &new, |kv, mark| kv.outline_txn_as_of(mark, Arc::clone(&txn)));
    assert_eq!((reply.map(|it| it.whole()), view), (old.txn(&txn), new.revision()));
}

/// Begins a read in `old`, which waits until a response keeps `new`. Also returns the revision of its last view.
fn read_after_a_wait<T>(
    old: &KvView,
    new: &KvView,
    begin: impl Fn(&KvView, ViewMark) -> Steps<T>,
) -> (T, i64) {
    let (account, last) = (admission().open("a:1"), Cell::new(0));
    let all = now(account.reserve(Stage::Response, BUDGET));
    let mut read = pin!(account.read(old.clone(), |kv, mark| {
        last.set(kv.revision());
        begin(kv, mark)
    }));
    let mut run = || (0..1000).find_map(|_| now(read.as_mut()));
    assert!(run().is_none());
    drop((account.keep(new.clone()), all));
    (run().expect("there is room").expect("it fits").0, last.get())
}

#[test]
fn at_every_cap_what_is_established_goes_on() {
    let admission = admission();
    let (old, rude) = (admission.open("a:1"), admission.open("b:1"));
    let mut stream = old.admit_stream(4096).expect("it is the first");
    let mut held: Vec<_> = from_fn(|| rude.admit_watch(4096).ok()).collect();
    let refusal = rude.admit_watch(4096).expect_err("it is full").to_string();
    assert!(refusal.contains("too many watches for the memory limit of 128 MiB"), "{refusal}");
    assert!(old.admit_stream(4096).is_ok() && old.admit_watch(MB).is_ok());
    held.extend(from_fn(|| rude.admit_call(4096).ok()));
    let mut admitted = Vec::new();
    held.extend(from_fn(|| {
        let account = admission.open("c:1");
        account.admit_connection().inspect(|_| admitted.push(account.check_admitted().is_ok()))
    }));
    admitted.dedup();
    assert_eq!(admitted, [true, false], "the last ones stay for health checks");
    assert!(held.iter().map(|charge| charge.bytes()).sum::<usize>() < 3 * BUDGET);
    assert!(admission.for_probes().open("d:1").admit_connection().is_some());
    assert!(old.admit_stream(16 * 1024).is_err());
    assert!(old.admit_call(4096).is_ok() && old.check_admitted().is_ok());
    assert!(stream.resize_stream(MB).is_ok() && stream.resize_stream(BUDGET).is_err());
    assert!(now(old.reserve(Stage::Upload, MB)).is_some());
}

/// Each of its timers is due when it is polled for the second time.
#[derive(Clone)]
struct HastyTime;

impl Time for HastyTime {
    type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

    fn now(&self) -> Instant {
        Instant(0)
    }

    fn unix(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep_until(&self, _: Instant) -> Self::Sleep {
        Box::pin(pause(1))
    }
}

#[test]
fn only_a_stalled_client_that_keeps_others_waiting_is_ended() {
    let is_ended = |account: &Account, rate: u64| {
        let mut timer = StallTimer::for_response();
        (0..5)
            .any(|nth| now(poll_fn(|cx| timer.poll(cx, &HastyTime, account, nth * rate))).is_some())
    };
    let admission = admission();
    let [holder, watcher, other] = [(); 3].map(|()| admission.open("a:1"));
    let _held = (now(holder.reserve(Stage::Response, BUDGET)), watcher.charge(MB));
    assert!(!is_ended(&holder, 0), "nobody waits");
    let mut waiter = pin!(other.reserve(Stage::Response, MB));
    assert!(now(waiter.as_mut()).is_none());
    // A period has two timers.
    assert!(!is_ended(&watcher, 0) && !is_ended(&holder, 8 * 1024));
    assert!(is_ended(&holder, 8 * 1024 - 1));

    // After a pause of the process, the timer is due before the socket is read.
    let mut timer = StallTimer::for_request();
    for moved in [0, 0, 16 * 1024] {
        assert!(now(poll_fn(|cx| timer.poll(cx, &HastyTime, &holder, moved))).is_none());
    }
}

#[test]
fn a_burst_of_logins_waits_and_another_connection_passes_it() {
    let admission = admission();
    admission.limit_logins(1);
    let (eager, other) = (admission.open("a:1"), admission.open("a:2"));
    let first = now(eager.login_slot());
    let callers = [&eager; 2000].into_iter().chain([&other]);
    let mut logins: Vec<_> = callers.map(|it| Box::pin(it.login_slot())).collect();
    assert!(logins.iter_mut().all(|login| now(login).is_none()));
    drop(first);
    for nth in [0, 1, 2000].into_iter().chain(2..2000) {
        assert!(now(&mut logins[nth]).is_some(), "login {nth}");
    }
}
