//! Who holds the most of what is short.
//!
//! Behind a NAT or a sidecar all clients have one address, and often one user. But the connections of a leak
//! resemble each other. So a *holder* is the connections of one address and user that hold about the same.

use super::memory::Pool;
use super::{Account, AccountState, lock};
use crate::descriptors::FEW_CONNECTIONS;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};

/// The open connections, oldest first.
#[derive(Debug, Default)]
pub(super) struct OpenConnections(Mutex<BTreeMap<u64, Weak<AccountState>>>);

/// Lists a connection until it is dropped.
pub(crate) struct Registration(Account);

/// Connections of one client that resemble each other.
pub(super) struct Holder {
    pub(super) host: Arc<str>,
    pub(super) user: Arc<str>,
    /// Oldest first.
    pub(super) connections: Vec<Arc<AccountState>>,
    /// What they have together of what is short.
    pub(super) amount: usize,
}

impl OpenConnections {
    pub(super) fn count(&self) -> usize {
        lock(&self.0).len()
    }

    pub(super) fn list(&self) -> Vec<Arc<AccountState>> {
        lock(&self.0).values().filter_map(Weak::upgrade).collect()
    }
}

impl Holder {
    /// The holders among some connections: first those of the address and user with the most, and among these
    /// the largest. The newest connections of a leak do not resemble the others yet.
    pub(super) fn rank(
        connections: Vec<Arc<AccountState>>,
        amount: impl Fn(&AccountState) -> usize,
    ) -> Vec<Holder> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for connection in connections {
            let held = &connection.memory.held;
            let magnitude = (held.of(Pool::Watches) + held.of(Pool::Calls)).checked_ilog(4);
            let (host, user) = (Arc::clone(&connection.host), Arc::clone(&lock(&connection.user)));
            groups.entry((host, user, magnitude)).or_default().push(connection);
        }
        let holders = groups.into_iter().map(|((host, user, _), connections)| {
            let amount = connections.iter().map(|it| amount(it)).sum();
            Holder { host, user, connections, amount }
        });
        let mut holders: Vec<_> = holders.collect();
        let client = |holder: &Holder| (Arc::clone(&holder.host), Arc::clone(&holder.user));
        let mut totals = BTreeMap::<_, usize>::new();
        for holder in &holders {
            *totals.entry(client(holder)).or_default() += holder.amount;
        }
        holders.sort_by_cached_key(|holder| Reverse((totals[&client(holder)], holder.amount)));
        holders
    }

    /// The first of a ranking, if its client has over a quarter of everything, and it has many connections or more
    /// than a `huge` amount. Among modest clients nobody is to blame.
    pub(super) fn find_leak(holders: &[Holder], huge: usize) -> Option<&Holder> {
        let largest = holders.first()?;
        let of_client =
            holders.iter().filter(|it| it.host == largest.host && it.user == largest.user);
        let own: usize = of_client.map(|it| it.amount).sum();
        let total: usize = holders.iter().map(|it| it.amount).sum();
        let is_large = largest.connections.len() > FEW_CONNECTIONS || largest.amount > huge;
        (is_large && 4 * own > total).then_some(largest)
    }

    /// The connections that it may lose in one review, longest silent first. Another client may hide among them.
    /// So this spares the older half, with whoever came before the leak, and the more active half of the rest.
    pub(super) fn expendable(&self) -> Vec<Arc<AccountState>> {
        let mut newer = self.connections[self.connections.len() / 2..].to_vec();
        newer.sort_by_cached_key(|connection| connection.last_active.load(Relaxed));
        newer.truncate(newer.len().div_ceil(2));
        newer
    }
}

impl Account {
    /// Shows the connection to the supervisor.
    pub(crate) fn register(&self) -> Registration {
        if let Some(account) = &self.0 {
            lock(&account.member.open.0).insert(account.number, Arc::downgrade(account));
        }
        self.note_activity();
        Registration(self.clone())
    }

    /// Notes that the client has sent something.
    pub(crate) fn note_activity(&self) {
        if let Some(account) = &self.0 {
            account.last_active.store(account.member.reviews.load(Relaxed), Relaxed);
        }
    }
}

impl Registration {
    /// Waits until the connection has to close, to make room for others.
    pub(crate) async fn shed(&self) {
        match &self.0.0 {
            Some(account) => account.shed.triggered().await,
            None => pending().await,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(account) = &self.0.0 {
            lock(&account.member.open.0).remove(&account.number);
        }
    }
}
