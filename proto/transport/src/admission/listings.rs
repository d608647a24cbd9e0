//! Responses whose size is known only once they are made: the list of leases, and the keys of one.
//!
//! Callers take turns for each listing, so however many ask, at most one copy of each is outside the budget. Nobody
//! waits for memory during a turn: a copy that does not fit is dropped, and made again once there is room.

use super::{Account, Grant, Stage};
use keel_core::LeaseId;
use tokio::sync::Mutex;

/// Leases share so many turns. A prime, since their ids advance in steps.
const TURNS: usize = 31;

#[derive(Debug, Default)]
pub(super) struct ListingTurns([Mutex<()>; TURNS]);

impl Account {
    /// Lists the keys of a lease, or with [`LeaseId::NONE`] the leases, and waits for the memory that this takes.
    ///
    /// Others wait for its turn, so it must be polled even while its client does not read.
    pub async fn list<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        lease: LeaseId,
        listing: impl Fn() -> F,
        bytes: fn(&T) -> usize,
    ) -> Result<(T, Grant), E> {
        let nth = lease.0.cast_unsigned() as usize % TURNS;
        let mut memory = self.enter(Stage::Response);
        loop {
            let turn = match &self.0 {
                Some(account) => Some(account.member.listings.0[nth].lock().await),
                None => None,
            };
            let listed = listing().await?;
            let needed = bytes(&listed);
            if memory.try_grow_to(needed) {
                memory.set(needed);
                return Ok((listed, memory));
            }
            drop((listed, turn));
            memory.set(0);
            memory.resize(needed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use futures_util::FutureExt;
    use std::rc::Rc;

    const BUDGET: usize = 1 << 20;

    #[test]
    fn calls_that_wait_for_memory_keep_no_copy_and_no_turn() {
        let (admission, keys) = (Admission::new(BUDGET, None), Rc::new(()));
        let (greedy, modest) = (admission.open("a:1"), admission.open("b:1"));
        let copy = || async { Ok::<_, ()>(Rc::clone(&keys)) };
        let mut calls: Vec<_> =
            (0..10).map(|_| Box::pin(greedy.list(LeaseId(1), copy, |_| BUDGET))).collect();
        while !calls.is_empty() {
            let _unread = calls.remove(0).now_or_never().expect("it has the overdraft");
            assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
            assert_eq!(Rc::strong_count(&keys), 2);
            assert!(modest.list(LeaseId(1), copy, |_| 100).now_or_never().is_some());
        }
    }
}
