//! Responses whose size is known only once they are made: the list of leases, and the keys of one.
//!
//! Callers take turns for each listing, until its bytes count in the budget. So however many ask, at most one copy
//! of each is outside it. Whoever has a grant of that stage waits for no turn, so no wait can deadlock.

use super::{Account, Grant, Stage};
use keel_core::LeaseId;
use tokio::sync::Mutex;

/// Leases share so many turns. A prime, since their ids advance in steps.
const TURNS: usize = 31;

#[derive(Debug, Default)]
pub(super) struct ListingTurns([Mutex<()>; TURNS]);

impl Account {
    /// Lists the keys of a lease, or with [`LeaseId::NONE`] the leases, and waits for the memory that this takes.
    pub async fn list<T, E>(
        &self,
        lease: LeaseId,
        listing: impl Future<Output = Result<T, E>>,
        bytes: fn(&T) -> usize,
    ) -> Result<(T, Grant), E> {
        let nth = lease.0.cast_unsigned() as usize % TURNS;
        let _turn = match &self.0 {
            Some(account) => Some(account.member.listings.0[nth].lock().await),
            None => None,
        };
        let listed = listing.await?;
        let memory = self.reserve(Stage::Response, bytes(&listed)).await;
        Ok((listed, memory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};
    use std::cell::Cell;

    const BUDGET: usize = 1 << 20;

    #[test]
    fn one_copy_is_made_while_another_is_unread_and_other_leases_pass() {
        let (admission, made) = (Admission::new(BUDGET, None), Cell::new(0));
        let (greedy, modest) = (admission.open("a:1"), admission.open("b:1"));
        let make = async || Ok::<_, ()>(made.replace(made.get() + 1));
        let mut calls: FuturesUnordered<_> =
            (0..10).map(|_| greedy.list(LeaseId(1), make(), |_| BUDGET)).collect();
        for read in 0..9 {
            let _unread = calls.next().now_or_never().expect("it has the overdraft");
            assert!(calls.next().now_or_never().is_none());
            assert_eq!(made.get(), read + 2);
            let small = modest.list(LeaseId(2), async { Ok::<_, ()>(()) }, |()| 100);
            assert!(small.now_or_never().is_some());
        }
    }
}
