//! The watch model: chooses what a watcher requests, and records what it receives. Both levels use
//! it.

use crate::judge::invariants::watch::{ObservedWatch, WatchRequest};
use crate::machine::random::Random;
use bytes::Bytes;
use keel_core::command::Keys;

/// The state of one watcher.
pub(crate) struct WatchModel {
    /// The watcher's randomness.
    pub(crate) random: Random,
    /// The current watch.
    pub(crate) current_watch: ObservedWatch,
    /// Earlier watches.
    pub(crate) earlier_watches: Vec<ObservedWatch>,
    /// The revision of the run's first change.
    first: i64,
}

impl WatchModel {
    /// A watcher of members that start at revision `initial`.
    pub(crate) fn new(seed: u64, number: u64, initial: i64) -> WatchModel {
        let first = initial + 1;
        let mut random = Random::stream(seed, &format!("watcher {number}"));
        // The first watcher watches all keys from the beginning.
        let seen = match number {
            0 => ObservedWatch::starting_at(first, WatchRequest::all()),
            _ => ObservedWatch::starting_at(
                first + random.below(39).cast_signed(),
                random_request(&mut random),
            ),
        };
        WatchModel { random, current_watch: seen, earlier_watches: Vec::new(), first }
    }

    /// Starts another watch, at a revision that may be compacted or in the future.
    pub(crate) fn start_new_watch(&mut self) {
        let from = self.current_watch.received_up_to + 30 - self.random.below(60).cast_signed();
        let anew =
            ObservedWatch::starting_at(from.max(self.first), random_request(&mut self.random));
        self.earlier_watches.push(std::mem::replace(&mut self.current_watch, anew));
    }

    /// All watches, including earlier ones.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ObservedWatch> {
        self.earlier_watches.iter().chain([&self.current_watch])
    }
}

/// Random options for a watch.
fn random_request(random: &mut Random) -> WatchRequest {
    let text = Bytes::from_static;
    WatchRequest {
        keys: match random.below(4) {
            0 => Keys::One(text(b"k0")),
            1 => Keys::Span { from: text(b"leased"), to: text(b"leasee") },
            2 => Keys::From(text(b"k1")),
            _ => Keys::All,
        },
        no_put: random.happens(150),
        no_delete: random.happens(150),
        prev_kv: random.happens(500),
        fragment: random.happens(500),
    }
}
