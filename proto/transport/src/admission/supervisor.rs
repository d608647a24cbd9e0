//! Sets the caps by what the process really holds, and keeps one client from using them up.
//!
//! Memory and descriptors each end in a reserve for newcomers. Refusals alone cannot keep that free, since each
//! connection of a leak is a newcomer, too. So a review closes connections of the largest holder. It does that in
//! rounds and not for each arrival, because leaked clients connect again at once.

use super::holders::Holder;
use super::memory::LIGHT_BYTES;
use super::{Account, AccountState, Admission, MemberShares, Outcome, Resource};
use crate::descriptors::FEW_CONNECTIONS;
use keel_host::Logger;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(super) const REVIEWS_PER_SECOND: u64 = 10;

/// The descriptors that stay free for new files and for bursts of peers' requests: about what etcd leaves.
const SPARE_DESCRIPTORS: usize = 120;

/// Those of them that newcomers may borrow while a review can take as many from a leak.
const RESERVE_DESCRIPTORS: usize = 48;

/// The kernel's memory for an idle socket. A cgroup counts it, but no figure of the process does.
const SOCKET_BYTES: usize = 4 * 1024;

/// The log names a holder again if it has not been the largest at a cap for so many reviews.
const NAMED_REVIEWS: u64 = 600 * REVIEWS_PER_SECOND;

/// What the process holds; `None` for what was not measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// The memory that the kernel cannot drop, in bytes.
    pub heap_bytes: Option<usize>,
    /// The most that the machine or a cgroup allows of it.
    pub limit_bytes: Option<usize>,
    /// How many more descriptors it may open.
    pub free_descriptors: Option<usize>,
}

/// What has reached its cap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shortage {
    Memory,
    Descriptors,
    Leases,
}

/// Reviews the clients of a member or a proxy.
#[derive(Debug)]
pub struct Supervisor {
    member: Weak<MemberShares>,
    logger: Logger,
    /// The tasks that accept. Each may hold a connection that has no slot yet.
    acceptors: usize,
    /// The connections for which there are descriptors.
    connections_max: usize,
    /// The last review at which a host and a user were the largest holder.
    named: BTreeMap<(Shortage, Arc<str>, Arc<str>), u64>,
}

impl Shortage {
    pub(super) const COUNT: usize = Shortage::Leases as usize + 1;

    fn held_by(self, connection: &AccountState) -> usize {
        match self {
            Shortage::Memory => connection.memory.held.lasting(),
            Shortage::Descriptors => 1,
            Shortage::Leases => connection.count_leases(),
        }
    }

    fn unit(self) -> &'static str {
        match self {
            Shortage::Memory => "estimated-bytes",
            Shortage::Descriptors => "descriptors",
            Shortage::Leases => "leases",
        }
    }

    fn resource(self) -> Resource {
        match self {
            Shortage::Memory | Shortage::Leases => Resource::Memory,
            Shortage::Descriptors => Resource::Descriptors,
        }
    }

    fn what(self) -> &'static str {
        match self {
            Shortage::Memory => "watches, streams or connections for the memory limit",
            Shortage::Descriptors => "connections for the limit of file descriptors",
            Shortage::Leases => "leases for the memory limit",
        }
    }
}

impl Supervisor {
    /// The time between two reviews.
    pub const INTERVAL: Duration = Duration::from_millis(1000 / REVIEWS_PER_SECOND);

    /// For clients whose connections so many tasks accept.
    pub fn new(admission: &Admission, acceptors: usize, logger: Logger) -> Supervisor {
        let member = admission.member.as_ref();
        Supervisor {
            member: member.map(Arc::downgrade).unwrap_or_default(),
            logger,
            acceptors,
            connections_max: member.map_or(0, |member| member.connection_slots.size()),
            named: BTreeMap::new(),
        }
    }

    /// Measures the process and acts on that. Returns `false` once the server is gone.
    pub fn review(&mut self, measure: impl FnOnce() -> ProcessUsage) -> bool {
        let Some(member) = self.member.upgrade() else { return false };
        let now = member.reviews.fetch_add(1, Relaxed);
        self.named.retain(|_, last| now < *last + NAMED_REVIEWS);
        let connections = self.set_caps(&member, measure);
        let for_memory = self.review_memory(&member, connections);
        let for_descriptors = self.review_descriptors(&member, connections);
        member.connection_slots.resize(for_memory.min(for_descriptors));
        if member.take_refusal(Shortage::Leases) {
            self.rank(&member, Shortage::Leases);
        }
        member.memory.serve_all_waiters();
        true
    }

    /// Returns the number of connections at the measurement.
    fn set_caps(&mut self, member: &MemberShares, measure: impl FnOnce() -> ProcessUsage) -> usize {
        let slots = &member.connection_slots;
        let (before, usage) = (slots.taken(), measure());
        // Connections come and go during the measurement. The lower count errs on the safe side.
        let connections = before.min(slots.taken());
        if let Some(free) = usage.free_descriptors {
            self.connections_max = connections
                .saturating_add(free)
                .saturating_sub(SPARE_DESCRIPTORS + self.acceptors)
                .max(FEW_CONNECTIONS);
        }
        if let Some(bytes) = usage.limit_bytes {
            member.cap.set_limit(bytes);
        }
        if let Some(bytes) = usage.heap_bytes {
            member.calibrate_cap(bytes + connections * SOCKET_BYTES);
        }
        connections
    }

    /// Returns how many connections the memory allows until the next review.
    fn review_memory(&mut self, member: &MemberShares, mut connections: usize) -> usize {
        let has_refused = member.take_refusal(Shortage::Memory);
        if let Some(excess) = member.excess_bytes().or(has_refused.then_some(0)) {
            let holders = self.rank(member, Shortage::Memory);
            for (rank, holder) in holders.iter().enumerate() {
                holder.connections.iter().for_each(|it| it.is_largest.store(rank == 0, Relaxed));
            }
            if let Some(leak) = Holder::find_leak(&holders, member.reserve_bytes()) {
                let closing = shed(member, leak.expendable(), Shortage::Memory, excess);
                connections = connections.saturating_sub(closing);
            }
        }
        // A flood waits in the kernel's backlog, or it would fill the reserve before the next review.
        connections + (member.room_bytes() / LIGHT_BYTES).max(FEW_CONNECTIONS)
    }

    /// Returns how many connections the descriptors allow until the next review.
    fn review_descriptors(&mut self, member: &MemberShares, connections: usize) -> usize {
        let most = self.connections_max;
        // A connection has no holder until its task runs. Others must not be blamed for a burst of those.
        let known = connections.min(member.open.count());
        let Some(excess) = known.checked_sub(most) else { return most };
        let holders = self.rank(member, Shortage::Descriptors);
        if let Some(leak) = Holder::find_leak(&holders, usize::MAX) {
            shed(member, leak.expendable(), Shortage::Descriptors, excess);
            return most + RESERVE_DESCRIPTORS.min(leak.amount / 4);
        }
        // Nobody is to blame. But a member that cannot open its next file ends, so the newest give way to that.
        let newest = member.open.list().into_iter().rev();
        shed(member, newest, Shortage::Descriptors, excess.saturating_sub(RESERVE_DESCRIPTORS));
        most
    }

    /// Lists the holders, and names the largest.
    fn rank(&mut self, member: &MemberShares, shortage: Shortage) -> Vec<Holder> {
        let mut open = member.open.list();
        open.retain(|connection| !connection.shed.is_triggered());
        let holders = Holder::rank(open, |it| shortage.held_by(it));
        if let Some(largest) = holders.first() {
            self.name(shortage, largest, member.reviews.load(Relaxed));
        }
        holders
    }

    fn name(&mut self, shortage: Shortage, holder: &Holder, now: u64) {
        let Holder { host, user, connections, amount } = holder;
        if self.named.insert((shortage, Arc::clone(host), Arc::clone(user)), now).is_some() {
            return;
        }
        let advice = "this client holds the most: check it for a leak, or raise the limit";
        let fields = [
            ("remote-host", (**host).into()),
            ("user-name", (**user).into()),
            ("connections", connections.len().into()),
            (shortage.unit(), (*amount).into()),
        ];
        self.logger.warn(&format!("too many {}; {advice}", shortage.what()), &fields);
    }
}

/// Closes candidates until the connections that are closing hold the excess. Returns the number of those.
fn shed(
    member: &MemberShares,
    candidates: impl IntoIterator<Item = Arc<AccountState>>,
    shortage: Shortage,
    excess: usize,
) -> usize {
    let mut closing = member.open.list();
    closing.retain(|connection| connection.shed.is_triggered());
    let mut freed: usize = closing.iter().map(|it| shortage.held_by(it)).sum();
    let mut candidates = candidates.into_iter().filter(|it| !it.shed.is_triggered());
    while freed < excess
        && let Some(connection) = candidates.next()
    {
        freed += shortage.held_by(&connection);
        connection.shed.trigger();
        closing.push(Arc::clone(&connection));
        Account(Some(connection)).count_held_back(shortage.resource(), Outcome::Refused);
    }
    closing.len()
}

#[cfg(test)]
mod tests;
