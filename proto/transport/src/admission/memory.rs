//! The memory that clients make a member hold, and the one bound on bytes in transit: requests, responses and events.
//!
//! Whatever can wait asks before it allocates, at one of a few [`Stage`]s. A connection's first call there gets the
//! bytes if they are free. Its further calls must leave free a quarter of the budget, plus as much as the
//! connection holds. So a client that asks for much and reads nothing delays only its own calls, and flow control
//! slows it down. Watches, streams and connections are counted separately: see `caps`.
//!
//! # No wait can deadlock
//!
//! Calls hold memory while they wait for more, so the budget may fill up with calls of which none can finish.
//! Therefore each stage has an *overdraft*, which the first of its waiters gets however full the budget is.
//!
//! 1. The call with a stage's overdraft never waits at that stage again.
//! 2. A call passes the stages in their order. So it waits only at a later stage, for the node, or for its client.
//! 3. The node needs none of this memory, and answers or times out. A call whose client stalls is ended:
//!    see `stall`. Calls that wait for other clients, such as `Lock`, hold nothing of any stage meanwhile.
//!
//! So the overdraft of the last stage comes back, and by induction that of each. The queue is fair, so every waiter
//! becomes the first. The price is that one call of each stage may exceed the bound.

use super::waiters::Waiters;
use super::{Account, Outcome, Resource};
use keel_core::Resources;
use std::mem::{replace, take};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};

/// The unit in which the budget counts, so that shards seldom write to what they share.
pub(super) const BLOCK_BYTES: usize = 8 * 1024;

/// A connection that holds no more than this may use all that is free.
pub(super) const LIGHT_BYTES: usize = 64 * 1024;

/// A call gets this much at a stage without waiting, because the waiting call would itself take as much memory.
const NEGLIGIBLE_BYTES: usize = 2 * 1024;

/// The eighths of the budget that only the first call of each connection may use.
const FIRST_CALL_EIGHTHS: usize = 2;

/// A release of memory stops searching a queue after it has found this many claims that do not fit.
const MISSES_MAX: usize = 16;

const STAGES: usize = Stage::Backup as usize + 1;

/// What a call needs memory for. A call passes these stages in the order of their declaration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The next part of its request.
    Upload,
    /// The decoded request, and its entry.
    Execution,
    /// Replaces `Execution` for a request that takes far more memory than its client has sent, as a transaction of
    /// many small operations does. Such calls fill a stage at little cost, and hold it until their responses are
    /// read. They have their own stage so that plain writes do not queue behind them.
    Expansion,
    /// What its response is made from, such as a sorted list.
    Response,
    /// A proxy's copy of a response.
    Relay,
    /// The view that a snapshot is read from.
    Backup,
}

impl Stage {
    /// Where a request of so many bytes waits for the memory that it needs to execute.
    pub fn to_execute(sent: usize, needed: usize) -> Stage {
        if needed > 2 * sent { Stage::Expansion } else { Stage::Execution }
    }

    /// How many eighths of the budget may be in use after a grant. Uploads leave room for calls to finish.
    fn eighths(self) -> usize {
        match self {
            Stage::Backup => 3,
            Stage::Expansion => 5,
            Stage::Upload => 6,
            Stage::Execution | Stage::Response | Stage::Relay => 7,
        }
    }
}

/// What memory is held for. All but the first are lasting state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pool {
    #[default]
    Transit,
    Watches,
    Calls,
    Connections,
    /// Short calls and health checks that their own pool has no room for.
    Allowance,
}

/// Bytes by pool.
#[derive(Debug, Default)]
pub(super) struct PoolUsage([AtomicUsize; Pool::Allowance as usize + 1]);

impl PoolUsage {
    pub(super) fn of(&self, pool: Pool) -> usize {
        // A thread may subtract a block before another has added it.
        self.0[pool as usize].load(SeqCst).cast_signed().max(0).cast_unsigned()
    }

    pub(super) fn lasting(&self) -> usize {
        self.of(Pool::Watches) + self.of(Pool::Calls) + self.of(Pool::Connections)
    }
}

#[derive(Debug, Default)]
pub(super) struct MemoryBudget {
    bytes: AtomicUsize,
    pub(super) used: PoolUsage,
    is_overdrawn: [AtomicBool; STAGES],
    waiters: [Waiters<Claim, Grant>; STAGES],
}

/// A call's request for more bytes.
#[derive(Debug)]
struct Claim {
    account: Account,
    stage: Stage,
    /// What the call has at that stage already.
    granted: usize,
    bytes: usize,
}

/// What one connection holds.
#[derive(Debug, Default)]
pub(super) struct ConnectionMemory {
    pub(super) held: PoolUsage,
    /// The part that is in [`Grant`]s, by stage.
    granted: [AtomicUsize; STAGES],
}

impl Drop for ConnectionMemory {
    /// Each charge keeps its connection's account alive. Bytes that are left would shrink the budget for good.
    fn drop(&mut self) {
        let is_empty = self.held.0.iter().chain(&self.granted).all(|it| it.load(Relaxed) == 0);
        assert!(is_empty || std::thread::panicking(), "a connection returns all memory: {self:?}");
    }
}

/// Bytes that count for a connection until this is dropped.
#[derive(Debug, Default)]
pub struct Charge {
    account: Account,
    bytes: usize,
    pub(super) pool: Pool,
}

/// The bytes that a call has got at one stage.
#[derive(Debug)]
pub struct Grant {
    charge: Charge,
    stage: Stage,
    has_overdraft: bool,
}

impl MemoryBudget {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) fn resize(&self, bytes: usize) {
        // The upper bound keeps sums of the caps from overflowing.
        self.bytes.store(bytes.min(usize::MAX / 4), Relaxed);
    }

    /// The free bytes below so many eighths of the bound. The bound is the budget, and shrinks once lasting state
    /// takes more than the budget.
    fn free(&self, eighths: usize) -> usize {
        let bytes = self.bytes();
        let bound = (2 * bytes).saturating_sub(self.used.lasting()).clamp(bytes / 4, bytes);
        (bound / 8 * eighths).saturating_sub(self.used.of(Pool::Transit))
    }

    fn serve_waiters(&self) {
        self.search_waiters(MISSES_MAX);
    }

    /// Also finds the claims that fit far back in a long queue.
    pub(super) fn serve_all_waiters(&self) {
        self.search_waiters(usize::MAX);
    }

    fn search_waiters(&self, misses: usize) {
        // The calls of later stages return their memory sooner.
        for waiters in self.waiters.iter().rev() {
            waiters.grant(misses, |claim| self.decide(claim));
        }
    }

    fn decide(&self, claim @ Claim { account, stage, bytes, .. }: &Claim) -> Option<Grant> {
        if claim.fits() {
            return Some(account.grant(*stage, *bytes));
        }
        // It is set only here, under the lock of the stage's queue.
        let is_overdrawn = &self.is_overdrawn[*stage as usize];
        (!is_overdrawn.load(SeqCst)).then(|| {
            is_overdrawn.store(true, SeqCst);
            let mut grant = account.grant(*stage, *bytes);
            grant.has_overdraft = true;
            grant
        })
    }
}

impl Claim {
    fn fits(&self) -> bool {
        let Some(account) = &self.account.0 else { return true };
        let of_connection = account.memory.granted[self.stage as usize].load(Relaxed);
        let is_first = of_connection < self.granted + BLOCK_BYTES;
        is_first && self.bytes <= account.member.memory.free(self.stage.eighths())
            || self.account.has_room(self.stage.eighths() - FIRST_CALL_EIGHTHS, self.bytes)
    }
}

impl Account {
    /// The member's budget, in bytes; `None` if there is none.
    pub(crate) fn budget(&self) -> Option<usize> {
        self.0.as_ref().map(|account| account.member.memory.bytes())
    }

    /// Counts bytes in transit that are there already.
    pub fn charge(&self, bytes: usize) -> Charge {
        self.charge_to(Pool::Transit, bytes)
    }

    pub(super) fn charge_to(&self, pool: Pool, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0, pool };
        charge.set(bytes);
        charge
    }

    /// Enters a stage without any bytes. A call has one grant of each stage.
    pub fn enter(&self, stage: Stage) -> Grant {
        self.grant(stage, 0)
    }

    fn grant(&self, stage: Stage, bytes: usize) -> Grant {
        let mut grant = Grant { charge: self.charge(0), stage, has_overdraft: false };
        grant.set(bytes);
        grant
    }

    /// Waits for all that a call needs at a stage.
    pub fn reserve(&self, stage: Stage, bytes: usize) -> impl Future<Output = Grant> + use<> {
        self.enter(stage).more(bytes)
    }

    /// Waits until there is room for a view that cannot be [shared](Account::keep). On average it keeps half of a
    /// checkpoint's changes in the heap.
    pub async fn reserve_view(&self, store_bytes: usize) -> Grant {
        let changes = Resources::new(self.budget().unwrap_or(0), false).checkpoint_bytes();
        self.reserve(Stage::Backup, store_bytes.min(changes / 2)).await
    }

    /// The bytes in transit that the connection holds.
    pub fn held(&self) -> usize {
        self.0.as_ref().map_or(0, |account| account.memory.held.of(Pool::Transit))
    }

    fn has_room(&self, eighths: usize, bytes: usize) -> bool {
        let Some(account) = &self.0 else { return true };
        let (held, budget) = (self.held() + bytes, &account.member.memory);
        held < BLOCK_BYTES
            || held + bytes <= budget.free(if held <= LIGHT_BYTES { 8 } else { eighths })
    }

    /// Whether there is room to keep bytes only to save time, as a cache does. They must leave half of the budget
    /// free.
    pub fn has_room_to_keep(&self, bytes: usize) -> bool {
        self.has_room(4, bytes)
    }

    /// Whether the connection should be given nothing more to read until it has read some.
    pub fn is_near_limit(&self) -> bool {
        !self.has_room(5, 0)
    }

    pub(crate) fn has_grants(&self) -> bool {
        self.0.iter().flat_map(|account| &account.memory.granted).any(|it| it.load(Relaxed) > 0)
    }

    /// Whether the connection has a grant while somebody waits for one.
    pub(super) fn keeps_others_waiting(&self) -> bool {
        self.has_grants()
            && self.0.iter().flat_map(|it| &it.member.memory.waiters).any(Waiters::has_any)
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Changes the number of bytes, whether there is room or not.
    pub fn set(&mut self, bytes: usize) {
        let more = bytes.wrapping_sub(replace(&mut self.bytes, bytes));
        let Some(account) = self.account.0.as_ref().filter(|_| more != 0) else { return };
        let before = account.memory.held.0[self.pool as usize].fetch_add(more, Relaxed);
        let (before, after) = (before / BLOCK_BYTES, before.wrapping_add(more) / BLOCK_BYTES);
        if before != after {
            let budget = &account.member.memory;
            let more = after.wrapping_sub(before).wrapping_mul(BLOCK_BYTES);
            budget.used.0[self.pool as usize].fetch_add(more, SeqCst);
            if after < before && self.pool == Pool::Transit {
                budget.serve_waiters();
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Grant {
    pub fn bytes(&self) -> usize {
        self.charge.bytes
    }

    /// The claim to further bytes, unless the call may just take them.
    fn claim(&self, bytes: usize) -> Option<Claim> {
        let (stage, granted) = (self.stage, self.bytes());
        let is_exempt = self.has_overdraft || granted + bytes <= NEGLIGIBLE_BYTES;
        (!is_exempt).then(|| Claim { account: self.charge.account.clone(), stage, granted, bytes })
    }

    /// Waits for further bytes, to be [merged](Grant::merge) into this grant.
    pub(crate) fn more(&self, bytes: usize) -> impl Future<Output = Grant> + use<> {
        let (account, stage, claim) = (self.charge.account.clone(), self.stage, self.claim(bytes));
        async move {
            let Some(claim) = claim.filter(|claim| !claim.fits()) else {
                return account.grant(stage, bytes);
            };
            account.count_held_back(Resource::Memory, Outcome::Waited);
            let budget = &account.0.as_ref().expect("without a budget all fits").member.memory;
            let waiters = &budget.waiters[stage as usize];
            waiters.wait((account.flow(), bytes), claim, |_| budget.serve_waiters()).await
        }
    }

    /// Makes it at least so many bytes, unless that needs a wait. Returns whether it has them.
    pub(crate) fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes() && self.claim(bytes - self.bytes()).is_none_or(|it| it.fits()) {
            self.set(bytes);
        }
        bytes <= self.bytes()
    }

    pub(crate) fn merge(&mut self, mut more: Grant) {
        assert_eq!(self.stage, more.stage, "an overdraft returns to its own stage");
        self.charge.bytes += take(&mut more.charge.bytes);
        self.has_overdraft |= take(&mut more.has_overdraft);
    }

    /// Changes the number of bytes, and waits if that is more.
    pub async fn resize(&mut self, bytes: usize) {
        match bytes.saturating_sub(self.bytes()) {
            0 => self.set(bytes),
            more => self.merge(self.more(more).await),
        }
    }

    /// Changes the number of bytes, whether there is room or not.
    pub fn set(&mut self, bytes: usize) {
        let before = self.bytes();
        self.charge.set(bytes);
        let Some(account) = &self.charge.account.0 else { return };
        account.memory.granted[self.stage as usize].fetch_add(bytes.wrapping_sub(before), Relaxed);
        if bytes == 0 && take(&mut self.has_overdraft) {
            account.member.memory.is_overdrawn[self.stage as usize].store(false, SeqCst);
            account.member.memory.serve_waiters();
        }
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.set(0);
    }
}
