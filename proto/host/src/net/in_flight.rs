//! Runs blocking lookups on detached threads. An executor's own pool would delay the exit until a silent
//! name server has timed out.
//!
//! Callers with the same question share a lookup. So retries do not pile up threads, and a lookup that
//! outlasts one caller's timeout serves the next. Nothing is cached.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{io, panic, thread};
use tokio::sync::oneshot;

type Callers<K, T> = BTreeMap<K, Vec<oneshot::Sender<T>>>;

/// The lookups that are running, and who waits for each.
pub(super) struct InFlight<K, T>(Mutex<Callers<K, T>>);

impl<K: Clone + Ord + Send, T: Clone + Send> InFlight<K, T> {
    pub(super) const fn new() -> InFlight<K, T> {
        InFlight(Mutex::new(BTreeMap::new()))
    }

    /// The result of `lookup`, or of the one that is running for this key already.
    pub(super) async fn run(&'static self, key: K, lookup: fn(K) -> T) -> io::Result<T> {
        self.join(key, lookup)?.await.map_err(io::Error::other)
    }

    fn join(&'static self, key: K, lookup: fn(K) -> T) -> io::Result<oneshot::Receiver<T>> {
        let mut running = self.lock();
        if !running.contains_key(&key) {
            let key = key.clone();
            let thread = thread::Builder::new().name(String::from("keel-resolve"));
            thread.spawn(move || self.complete(key, lookup))?;
        }
        let (sender, receiver) = oneshot::channel();
        let callers = running.entry(key).or_default();
        callers.retain(|caller| !caller.is_closed());
        callers.push(sender);
        Ok(receiver)
    }

    fn complete(&self, key: K, lookup: fn(K) -> T) {
        // A key that stayed after a panic would never be looked up again.
        let result = panic::catch_unwind(panic::AssertUnwindSafe(|| lookup(key.clone())));
        let callers = self.lock().remove(&key).unwrap_or_default();
        let Ok(result) = result else { return };
        for caller in callers {
            // It may have given up.
            let _ = caller.send(result.clone());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Callers<K, T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_share_a_lookup_which_delays_no_other_and_is_not_cached() {
        static LOOKUPS: InFlight<u8, u32> = InFlight::new();
        static COUNT: Mutex<u32> = Mutex::new(0);
        fn count(_: u8) -> u32 {
            let mut count = COUNT.lock().expect("no panic");
            *count += 1;
            *count
        }
        let join = |key, lookup: fn(u8) -> u32| LOOKUPS.join(key, lookup).expect("a thread");
        let blocked = COUNT.lock().expect("no panic");
        (0..100).for_each(|_| drop(join(0, count)));
        let callers = [join(0, count), join(0, count)];
        assert_eq!(LOOKUPS.lock()[&0].len(), 2);
        assert_eq!(join(1, |_| 7).blocking_recv(), Ok(7));
        drop(blocked);
        assert_eq!(callers.map(oneshot::Receiver::blocking_recv), [Ok(1), Ok(1)]);
        assert_eq!(join(0, count).blocking_recv(), Ok(2));
    }
}
