//! Shares a member among its clients. Nothing here holds anybody back while there is enough for all.
//!
//! | what is short | who waits | where |
//! |---|---|---|
//! | memory in transit | large requests and sorted lists; stalled ones are ended | `memory`, `stall` |
//! | memory for lasting state | nobody: the largest holder is refused | `caps`, `leases` |
//! | descriptors; threads for passwords | new connections; logins | `slots` |
//! | a shard's time | large reads, whose steps take turns between everything else | `turns` |
//! | the log | writes beyond what the node allows in flight | `proto/server/src/member/driver/write_gate.rs` |
//!
//! Those who wait are served by `queue`: fairly by user and connection, and by cost. The `supervisor` sets the caps
//! from measurements, and makes room at the cost of the largest of the `holders`.

mod caps;
mod held_back;
mod holders;
mod leases;
mod listings;
mod memory;
mod queue;
mod slots;
mod stall;
mod supervisor;
mod turns;
mod views;
mod waiters;

pub use caps::Overloaded;
pub use held_back::{HeldBack, Outcome, Resource};
pub use memory::{Charge, Grant, Stage};
pub use queue::{FairQueue, Flow, Place};
pub use slots::Slot;
pub(crate) use slots::Slots;
pub use stall::StallTimer;
pub use supervisor::{ProcessUsage, Supervisor};
pub use views::{KeptReader, KeptView};

use caps::MeasuredCap;
use held_back::HeldBackClients;
use holders::OpenConnections;
use keel_core::Instant;
use keel_core::store::mvcc::KvView;
use keel_host::{Host, Stop};
use leases::LeaseExpiries;
use listings::ListingTurns;
use memory::{ConnectionMemory, MemoryBudget, Pool};
use prometheus::IntCounterVec;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use supervisor::Shortage;
use turns::Turns;
pub use turns::{OutputKind, PIECE_BYTES};
use views::KeptViews;

/// What the clients of a member share; clones share it. The default one limits nothing.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    member: Option<Arc<MemberShares>>,
    /// Those of one shard.
    turns: Option<Turns>,
    is_for_probes: bool,
}

#[derive(Debug)]
struct MemberShares {
    memory: MemoryBudget,
    views: KeptViews,
    listings: ListingTurns,
    held_back: HeldBackClients,
    connections: AtomicU64,
    open: OpenConnections,
    cap: MeasuredCap,
    connection_slots: Arc<Slots>,
    login_slots: Arc<Slots>,
    /// The number of the supervisor's reviews, which serves as a coarse clock.
    reviews: AtomicU64,
    /// Whether a cap has refused anybody since the last review.
    has_refused: [AtomicBool; Shortage::COUNT],
}

/// What one connection holds and waits for; clones share it. The default one has no limits.
#[derive(Clone, Debug, Default)]
pub struct Account(Option<Arc<AccountState>>);

#[derive(Debug)]
struct AccountState {
    member: Arc<MemberShares>,
    turns: Option<Turns>,
    memory: ConnectionMemory,
    number: u64,
    /// The client's address without its port.
    host: Arc<str>,
    /// The user of its last call; empty if there is none.
    user: Mutex<Arc<str>>,
    /// Set if the connection came beyond the cap.
    refusal: OnceLock<Overloaded>,
    is_for_probes: bool,
    leases: Mutex<LeaseExpiries>,
    /// The review after which the client last sent something.
    last_active: AtomicU64,
    /// Whether it belongs to the largest holder of memory.
    is_largest: AtomicBool,
    /// Closes it.
    shed: Stop,
}

impl Admission {
    /// For a member whose clients may make it hold so many bytes. `held_back` counts by resource and outcome.
    pub fn new(memory_bytes: usize, held_back: Option<IntCounterVec>) -> Admission {
        let member = MemberShares {
            memory: MemoryBudget::default(),
            views: KeptViews::default(),
            listings: ListingTurns::default(),
            held_back: HeldBackClients::new(held_back),
            connections: AtomicU64::new(1),
            open: OpenConnections::default(),
            cap: MeasuredCap::default(),
            connection_slots: Slots::new(usize::MAX),
            login_slots: Slots::new(usize::MAX),
            reviews: AtomicU64::new(0),
            has_refused: Default::default(),
        };
        member.memory.resize(memory_bytes);
        Admission { member: Some(Arc::new(member)), ..Admission::default() }
    }

    /// The same for one shard, on whose thread this is called.
    pub fn on_shard(&self, host: &impl Host) -> Admission {
        Admission { turns: Some(Turns::run_by(host)), ..self.clone() }
    }

    /// The same for a port that serves only probes and metrics. It has memory that no other port can take.
    pub fn for_probes(&self) -> Admission {
        Admission { is_for_probes: true, ..self.clone() }
    }

    /// The account of a new connection from an address.
    pub fn open(&self, address: &str) -> Account {
        Account(self.member.as_ref().map(|member| {
            Arc::new(AccountState {
                member: Arc::clone(member),
                turns: self.turns.clone(),
                memory: ConnectionMemory::default(),
                number: member.connections.fetch_add(1, Ordering::Relaxed),
                host: address.rsplit_once(':').map_or(address, |(host, _)| host).into(),
                user: Mutex::default(),
                refusal: OnceLock::new(),
                is_for_probes: self.is_for_probes,
                leases: Mutex::default(),
                last_active: AtomicU64::new(0),
                is_largest: AtomicBool::new(false),
                shed: Stop::new(),
            })
        }))
    }

    /// Changes the budget. What is held stays.
    pub fn resize(&self, memory_bytes: usize) {
        if let Some(member) = &self.member {
            member.memory.resize(memory_bytes);
        }
    }

    /// Hands out room that lasting state has left, and forgets old waits. To be called about once a second.
    pub fn tick(&self, now: Instant) {
        if let Some(member) = &self.member {
            member.memory.serve_all_waiters();
            member.held_back.tick(now);
        }
    }

    /// Keeps a reader that has a view of its own, until writes need the disk space of that.
    pub fn keep_reader<T: Send + 'static>(&self, reader: T) -> KeptReader<T> {
        match &self.member {
            Some(member) => member.views.keep_reader(reader),
            None => KeptReader::alone(reader),
        }
    }

    /// Ends all unfinished responses that read from a view. Returns the number of those views.
    pub fn release_views(&self) -> usize {
        self.member.as_ref().map_or(0, |member| member.views.release_all())
    }

    /// The bytes in transit, and the budget.
    pub fn memory(&self) -> (usize, usize) {
        self.member
            .as_ref()
            .map_or((0, 0), |it| (it.memory.used.of(Pool::Transit), it.memory.bytes()))
    }

    /// The bytes of lasting state.
    pub fn lasting_bytes(&self) -> usize {
        self.member.as_ref().map_or(0, |member| member.memory.used.lasting())
    }

    /// The clients that were held back lately.
    pub fn held_back(&self) -> Vec<HeldBack> {
        self.member.as_ref().map(|member| member.held_back.list()).unwrap_or_default()
    }
}

impl Account {
    /// Notes whose calls the connection carries.
    pub fn set_user(&self, name: &str) {
        let Some(account) = &self.0 else { return };
        let mut user = lock(&account.user);
        if **user != *name {
            *user = name.into();
        }
    }

    /// Keeps a view for as long as the client needs to read a response from it.
    pub fn keep(&self, view: KvView) -> KeptView {
        match &self.0 {
            Some(account) => account.member.views.keep(view),
            None => KeptView::alone(view),
        }
    }

    /// The same for a reader that has a view of its own.
    pub fn keep_reader<T: Send + 'static>(&self, reader: T) -> KeptReader<T> {
        match &self.0 {
            Some(account) => account.member.views.keep_reader(reader),
            None => KeptReader::alone(reader),
        }
    }

    /// Its name in a queue.
    pub fn flow(&self) -> Flow {
        let flow = |account: &Arc<AccountState>| Flow {
            connection: account.number,
            user: Arc::clone(&lock(&account.user)),
        };
        self.0.as_ref().map(flow).unwrap_or_default()
    }

    /// Counts a call that had to wait, or was refused.
    pub fn count_held_back(&self, resource: Resource, outcome: Outcome) {
        if let Some(account) = &self.0 {
            let client = (Arc::clone(&account.host), self.flow().user);
            account.member.held_back.count(client, resource, outcome);
        }
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing under these locks can panic halfway.
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
