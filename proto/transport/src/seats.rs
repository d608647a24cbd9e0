//! Divides the connections of a peer port, so that it never fills and raft always gets through.
//!
//! The other side decides how many connections it opens: etcd opens one for each request that it forwards at once.
//! Only a request shows what a connection is for, so the port cannot refuse one before that. It closes others:
//!
//! | the last request was | share of the port | beyond that share |
//! |---|---|---|
//! | raft's | 1/4 | the least recently used is closed |
//! | any other | 1/2 | the same; members repeat a forwarded request that fails |
//! | none yet | 1/8 | those that stay silent are closed |
//!
//! The rest is room for new connections.

use keel_host::{Stop, Time};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a new connection has for its handshake and first request in any case, as in etcd.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a connection is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    Raft,
    Other,
    Silent,
}

/// The connections of one port on all shards; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Seats(Arc<Mutex<TakenSeats>>);

#[derive(Debug)]
struct TakenSeats {
    /// The limit of the port.
    connections: usize,
    /// For each share, what closes its connections, by the number of their last use.
    shares: [BTreeMap<u64, Stop>; 3],
    uses: u64,
}

/// Counts a connection until it is dropped.
pub(crate) struct Seat {
    seats: Seats,
    last_use: Cell<(Share, u64)>,
    evicted: Stop,
}

impl Seats {
    pub(crate) fn new(connections: usize) -> Seats {
        let taken = TakenSeats { connections, shares: Default::default(), uses: 0 };
        Seats(Arc::new(Mutex::new(taken)))
    }

    /// The seat of a new connection.
    pub(crate) fn take(&self) -> Seat {
        let evicted = Stop::new();
        let last_use = Cell::new(self.lock().add(Share::Silent, evicted.clone()));
        Seat { seats: self.clone(), last_use, evicted }
    }

    fn lock(&self) -> MutexGuard<'_, TakenSeats> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TakenSeats {
    fn add(&mut self, share: Share, evicted: Stop) -> (Share, u64) {
        self.uses += 1;
        self.shares[share as usize].insert(self.uses, evicted);
        (share, self.uses)
    }

    fn remove(&mut self, (share, number): (Share, u64)) -> Option<Stop> {
        self.shares[share as usize].remove(&number)
    }

    fn is_exceeded(&self, share: Share) -> bool {
        let divisor = match share {
            Share::Raft => 4,
            Share::Other => 2,
            Share::Silent => 8,
        };
        self.shares[share as usize].len() > self.connections / divisor
    }
}

impl Seat {
    /// Notes a request of the connection, which may cost another one its seat.
    pub(crate) fn use_for(&self, share: Share) {
        let mut taken = self.seats.lock();
        let Some(evicted) = taken.remove(self.last_use.get()) else { return };
        self.last_use.set(taken.add(share, evicted));
        if taken.is_exceeded(share)
            && let Some((_, oldest)) = taken.shares[share as usize].pop_first()
        {
            oldest.trigger();
        }
    }

    /// Waits until the connection has to be closed.
    pub(crate) async fn lost(&self, time: &impl Time) {
        while self.is_silent() {
            let is_evicted = time.within(SILENCE_TIMEOUT, self.evicted.triggered()).await.is_ok();
            if is_evicted || self.is_silent() && self.seats.lock().is_exceeded(Share::Silent) {
                return;
            }
        }
        self.evicted.triggered().await;
    }

    fn is_silent(&self) -> bool {
        self.last_use.get().0 == Share::Silent
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.lock().remove(self.last_use.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Instant;
    use keel_host::fixed::now;
    use std::future::{Ready, ready};

    /// A clock on which every timeout has passed.
    #[derive(Clone)]
    struct Late;

    impl Time for Late {
        type Sleep = Ready<()>;

        fn now(&self) -> Instant {
            Instant(0)
        }

        fn unix(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep_until(&self, _: Instant) -> Ready<()> {
            ready(())
        }
    }

    fn used(seats: &Seats, share: Share) -> Seat {
        let seat = seats.take();
        seat.use_for(share);
        seat
    }

    fn is_lost(seat: &Seat) -> bool {
        now(seat.lost(&Late)).is_some()
    }

    #[test]
    fn other_requests_displace_only_each_other_and_the_least_recently_used_first() {
        let seats = Seats::new(8);
        let (raft, busy) = (used(&seats, Share::Raft), used(&seats, Share::Other));
        let mut others = Vec::new();
        for _ in 0..100 {
            others.push(used(&seats, Share::Other));
            busy.use_for(Share::Other);
        }
        assert!(!is_lost(&raft) && !is_lost(&busy));
        assert_eq!(others.iter().position(|seat| !is_lost(seat)), Some(97));
        assert!(!others[97..].iter().any(is_lost));
    }

    #[test]
    fn a_silent_connection_is_closed_only_among_too_many() {
        let seats = Seats::new(16);
        let mut silent = vec![seats.take(), seats.take(), seats.take()];
        assert!(is_lost(&silent[0]));
        silent.remove(0);
        assert!(!seats.lock().is_exceeded(Share::Silent));
    }
}
