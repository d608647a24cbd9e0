//! The cap on lasting state: watches, open calls and connections. Waiting would not free it, so somebody is refused.
//!
//! Each item is charged an estimate, which tells who holds how much. How much fits is measured: the cap is the sum
//! of estimates at which the process's heap reaches its target. Beyond the cap lies a reserve, where the largest
//! holder is refused and the others are served.

use super::memory::{BLOCK_BYTES, LIGHT_BYTES, Pool};
use super::supervisor::Shortage;
use super::{Account, AccountState, Charge, MemberShares, Outcome, Resource};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tonic::Status;

/// The heap's target without the bytes in transit, and the reserve, in eighths of the budget.
const TARGET_EIGHTHS: usize = 18;
const RESERVE_EIGHTHS: usize = 4;

/// The part by which a peak of lasting state fades at each review: to half within a minute.
const PEAK_FADE_DIVISOR: usize = 800;

/// The memory of a connection without calls, and of each further layer.
const CONNECTION_BYTES: usize = 16 * 1024;
const LAYER_BYTES: usize = 8 * 1024;

/// What one connection may take of the allowance: the first window of a request, and some small calls.
const ALLOWANCE_BYTES: usize = 192 * 1024;

/// The unread requests for which no stream is ever ended.
const BACKLOG_BYTES: usize = 16 * 1024;

/// Something does not fit the memory limit, and waiting would not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "etcdserver: {what} for the memory limit of {limit_mib} MiB; ask for less, or raise the limit"
)]
pub struct Overloaded {
    what: &'static str,
    limit_mib: usize,
}

impl From<Overloaded> for Status {
    fn from(overloaded: Overloaded) -> Status {
        Status::resource_exhausted(overloaded.to_string())
    }
}

/// What follows from the last measurement of the heap.
#[derive(Debug, Default)]
pub(super) struct MeasuredCap {
    /// Zero if there was none.
    bytes: AtomicUsize,
    /// The limit of the process; zero if it is unknown.
    limit_bytes: AtomicUsize,
    /// The most lasting state of late.
    peak_bytes: AtomicUsize,
    is_filled_by_store: AtomicBool,
}

impl MeasuredCap {
    pub(super) fn set_limit(&self, bytes: usize) {
        self.limit_bytes.store(bytes, Relaxed);
    }

    /// Whether the heap is beyond its target even without what connections hold.
    pub(super) fn is_filled_by_store(&self) -> bool {
        self.is_filled_by_store.load(Relaxed)
    }
}

impl MemberShares {
    /// Moves the cap by what a heap of this size lacks of its target.
    pub(super) fn calibrate_cap(&self, heap_bytes: usize) {
        let (lasting, target) = (self.memory.used.lasting(), self.eighths(TARGET_EIGHTHS));
        let held = heap_bytes.saturating_sub(self.memory.used.of(Pool::Transit));
        let peak = self.cap.peak_bytes.load(Relaxed);
        let peak = lasting.max(peak - peak / PEAK_FADE_DIVISOR);
        self.cap.peak_bytes.store(peak, Relaxed);
        let cap = match target.checked_sub(held) {
            Some(room) => lasting + room,
            // The excess may be a burst of writes. It stops growth, but takes nothing from the reserve, nor from
            // clients that reconnect.
            None => peak.min(self.cap_bytes()),
        };
        // However large the store's index is, clients get one budget.
        self.cap.bytes.store(cap.max(self.eighths(8)), Relaxed);
        self.cap.is_filled_by_store.store(held > target + lasting, Relaxed);
    }

    fn cap_bytes(&self) -> usize {
        match self.cap.bytes.load(Relaxed) {
            0 => self.eighths(TARGET_EIGHTHS),
            measured => measured,
        }
    }

    pub(super) fn reserve_bytes(&self) -> usize {
        self.eighths(RESERVE_EIGHTHS)
    }

    /// What is left up to the end of the reserve.
    pub(super) fn room_bytes(&self) -> usize {
        (self.cap_bytes() + self.reserve_bytes()).saturating_sub(self.memory.used.lasting())
    }

    /// What has to go for half of the reserve to be free; `None` below the cap.
    pub(super) fn excess_bytes(&self) -> Option<usize> {
        let beyond_cap = self.memory.used.lasting().checked_sub(self.cap_bytes())?;
        Some(beyond_cap.saturating_sub(self.reserve_bytes() / 2))
    }

    /// Whether a cap has refused anybody since the last call.
    pub(super) fn take_refusal(&self, shortage: Shortage) -> bool {
        self.has_refused[shortage as usize].swap(false, Relaxed)
    }

    /// The budget is a quarter of the limit, unless it was raised to hold some of the largest requests.
    fn limit_bytes(&self) -> usize {
        match (self.cap.limit_bytes.load(Relaxed), 4 * self.memory.bytes()) {
            (0, assumed) => assumed,
            (real, assumed) => real.min(assumed),
        }
    }

    /// So many eighths of a budget that was not raised.
    pub(super) fn eighths(&self, eighths: usize) -> usize {
        self.limit_bytes() / 4 / 8 * eighths
    }
}

impl AccountState {
    fn fits(&self, pool: Pool, bytes: usize) -> bool {
        let (member, own) = (&self.member, self.memory.held.of(pool) + bytes);
        match pool {
            Pool::Calls if own > member.memory.bytes() => false,
            Pool::Watches | Pool::Calls | Pool::Connections => {
                let Some(room) = member.room_bytes().checked_sub(bytes) else { return false };
                room >= member.reserve_bytes() || self.may_use_reserve(own, room)
            }
            Pool::Allowance => {
                let most = member.eighths(1 + usize::from(self.is_for_probes));
                own < BLOCK_BYTES
                    || own <= ALLOWANCE_BYTES && member.memory.used.of(pool) + bytes <= most
            }
            Pool::Transit => unreachable!("bytes in transit wait, and are not refused"),
        }
    }

    /// Whether it may hold `own` bytes of one pool, if that leaves `room` of the reserve.
    fn may_use_reserve(&self, own: usize, room: usize) -> bool {
        // A client that is full of watches still makes calls.
        let is_hoard = self.is_largest.load(Relaxed) && 3 * own > self.memory.held.lasting();
        // Even before a review, the more a connection holds, the more it has to leave.
        own <= LIGHT_BYTES || !is_hoard && own <= 4 * room
    }

    /// Whether an established stream may hold more unread requests. It has a margin beyond all newcomers.
    fn fits_backlog(&self, pool: Pool, bytes: usize) -> bool {
        let (member, own) = (&self.member, self.memory.held.of(pool) + bytes);
        let (used, margin) = (&member.memory.used, member.eighths(1));
        match pool {
            Pool::Allowance => own <= ALLOWANCE_BYTES && used.of(pool) + bytes <= 2 * margin,
            _ => {
                own <= member.memory.bytes() + margin
                    && used.lasting() + bytes
                        <= member.cap_bytes() + member.reserve_bytes() + margin
            }
        }
    }
}

impl Account {
    /// Admits a watch, or a caller that waits for a lock.
    pub fn admit_watch(&self, bytes: usize) -> Result<Charge, Overloaded> {
        self.admit(Pool::Watches, bytes)
            .ok_or_else(|| self.refuse_at_cap(Shortage::Memory, "too many watches"))
    }

    /// The same for a call that holds few watches. The largest holder may be a proxy that carries it beside another
    /// client's leak, so it gets the first quarter of the reserve in any case. That costs nobody a connection.
    pub fn admit_modest_watch(&self, bytes: usize) -> Result<Charge, Overloaded> {
        let has_room =
            |member: &MemberShares| member.room_bytes() >= bytes + member.reserve_bytes() / 4 * 3;
        if self.0.as_ref().is_some_and(|account| has_room(&account.member)) {
            return Ok(self.charge_watches(bytes));
        }
        self.admit_watch(bytes)
    }

    /// Admits a call that may stay open for ever.
    pub(crate) fn admit_stream(&self, bytes: usize) -> Result<Charge, Overloaded> {
        self.admit(Pool::Calls, bytes)
            .ok_or_else(|| self.refuse_at_cap(Shortage::Memory, "too many streams"))
    }

    /// Admits a short call, or a stream of renewals. These have an allowance beyond the cap.
    pub fn admit_call(&self, bytes: usize) -> Result<Charge, Overloaded> {
        let admitted =
            self.admit(Pool::Calls, bytes).or_else(|| self.admit(Pool::Allowance, bytes));
        admitted.ok_or_else(|| self.refuse_at_cap(Shortage::Memory, "too many requests"))
    }

    /// Counts the connection itself. Beyond the cap it is [refused](Account::check_admitted), but may stay for a
    /// health check, or to learn why. `None` if there is no room even for that.
    pub(crate) fn admit_connection(&self) -> Option<Charge> {
        self.admit(Pool::Connections, CONNECTION_BYTES).or_else(|| {
            self.0
                .as_ref()?
                .refusal
                .get_or_init(|| self.refuse_at_cap(Shortage::Memory, "too many connections"));
            self.admit(Pool::Allowance, CONNECTION_BYTES)
        })
    }

    /// Counts the buffers of a further layer of the connection, TLS or HTTP/1.
    pub(crate) fn charge_layer(&self) -> Charge {
        self.charge_to(Pool::Connections, LAYER_BYTES)
    }

    /// Counts buffers that established watches fill, whether there is room or not.
    pub(crate) fn charge_watches(&self, bytes: usize) -> Charge {
        self.charge_to(Pool::Watches, bytes)
    }

    /// Fails if the connection came beyond the cap.
    pub fn check_admitted(&self) -> Result<(), Overloaded> {
        self.0.as_ref().and_then(|account| account.refusal.get().copied()).map_or(Ok(()), Err)
    }

    /// Fails if one response needs more than the whole budget.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<(), Overloaded> {
        match self.budget() {
            Some(budget) if bytes > budget => Err(self.refuse("the response is too large")),
            _ => Ok(()),
        }
    }

    /// Fails if one decoded request would take half of the limit, which no overdraft can cover. Only its
    /// operations can: each takes a hundred times its shortest encoding.
    pub fn check_execution(&self, bytes: usize) -> Result<(), Overloaded> {
        match self.budget() {
            Some(budget) if bytes > 2 * budget => Err(self.refuse("too many operations")),
            _ => Ok(()),
        }
    }

    fn admit(&self, pool: Pool, bytes: usize) -> Option<Charge> {
        self.fits(pool, bytes).then(|| self.charge_to(pool, bytes))
    }

    fn fits(&self, pool: Pool, bytes: usize) -> bool {
        self.0.as_ref().is_none_or(|account| account.fits(pool, bytes))
    }

    /// Also has the next review name the largest holder.
    pub(super) fn refuse_at_cap(&self, shortage: Shortage, what: &'static str) -> Overloaded {
        if let Some(account) = &self.0 {
            account.member.has_refused[shortage as usize].store(true, Relaxed);
        }
        self.refuse(what)
    }

    fn refuse(&self, what: &'static str) -> Overloaded {
        self.count_held_back(Resource::Memory, Outcome::Refused);
        Overloaded {
            what,
            limit_mib: self.0.as_ref().map_or(0, |it| it.member.limit_bytes() >> 20),
        }
    }
}

impl Charge {
    /// Changes the bytes of a call that has not begun, and is still a newcomer.
    pub(crate) fn readmit_call(&mut self, bytes: usize) -> Result<(), Overloaded> {
        let more = bytes.saturating_sub(self.bytes());
        if more == 0 || self.account().fits(self.pool, more) {
            self.set(bytes);
        } else {
            self.set(0);
            *self = self.account().admit_call(bytes)?;
        }
        Ok(())
    }

    /// Changes the bytes of an established stream. Newcomers cannot make this fail: only requests that pile up
    /// in streams, well beyond the cap.
    pub fn resize_stream(&mut self, bytes: usize) -> Result<(), Overloaded> {
        let more = bytes.saturating_sub(self.bytes());
        let fits = |account: &AccountState| account.fits_backlog(self.pool, more);
        if more > 0 && bytes > BACKLOG_BYTES && !self.account().0.as_deref().is_none_or(fits) {
            return Err(self.account().refuse("too many unread requests"));
        }
        self.set(bytes);
        Ok(())
    }
}
