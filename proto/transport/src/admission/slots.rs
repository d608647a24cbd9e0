//! What only so many may have at once: a descriptor for a connection, or a thread for a login.

use super::waiters::Waiters;
use super::{Account, Admission, Flow};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// A semaphore with a fair queue. Its size may drop below what is taken.
#[derive(Debug)]
pub(crate) struct Slots {
    size: AtomicUsize,
    taken: AtomicUsize,
    waiters: Waiters<(), Slot>,
}

/// Counts until it is dropped. The default one counts nowhere.
#[derive(Debug, Default)]
pub struct Slot(Option<Arc<Slots>>);

impl Slots {
    pub(crate) fn new(size: usize) -> Arc<Slots> {
        Arc::new(Slots { size: size.into(), taken: 0.into(), waiters: Waiters::default() })
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(SeqCst)
    }

    pub(super) fn taken(&self) -> usize {
        self.taken.load(SeqCst)
    }

    pub(super) fn resize(self: &Arc<Slots>, size: usize) {
        self.size.store(size, SeqCst);
        self.serve_waiters();
    }

    async fn take(self: &Arc<Slots>, flow: Flow) -> Slot {
        if !self.waiters.has_any()
            && let Some(slot) = self.try_take()
        {
            return slot;
        }
        self.waiters.wait((flow, 1), (), |_| self.serve_waiters()).await
    }

    fn try_take(self: &Arc<Slots>) -> Option<Slot> {
        let one_more = |taken| (taken < self.size()).then_some(taken + 1);
        self.taken.try_update(SeqCst, SeqCst, one_more).ok()?;
        Some(Slot(Some(Arc::clone(self))))
    }

    fn serve_waiters(self: &Arc<Slots>) {
        while self.waiters.grant_first(|()| self.try_take()) {}
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(slots) = &self.0 {
            slots.taken.fetch_sub(1, SeqCst);
            slots.serve_waiters();
        }
    }
}

impl Admission {
    /// Sets how many connections all ports may have, until a supervisor has measured that.
    pub fn limit_connections(&self, most: usize) {
        if let Some(member) = &self.member {
            member.connection_slots.resize(most);
        }
    }

    /// Sets how many passwords are checked at once.
    pub fn limit_logins(&self, most: usize) {
        if let Some(member) = &self.member {
            member.login_slots.resize(most);
        }
    }

    /// Waits until one more connection may be served, among those of all listeners or a listener's `own`.
    pub(crate) async fn connection_slot(&self, own: &Arc<Slots>) -> Slot {
        let Some(member) = &self.member else { return Slot::default() };
        tokio::select! {
            biased;
            slot = member.connection_slots.take(Flow::default()) => slot,
            slot = own.take(Flow::default()) => slot,
        }
    }
}

impl Account {
    /// Waits until a password may be checked. Connections take turns, and a caller that leaves costs nothing.
    pub async fn login_slot(&self) -> Slot {
        let Some(account) = &self.0 else { return Slot::default() };
        account.member.login_slots.take(self.flow()).await
    }
}
