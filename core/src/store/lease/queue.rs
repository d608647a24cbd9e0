//! An ordered set of timers, at most one for each lease.
//!
//! A postponed timer keeps its position in the order until its old time comes. So a lease that is kept alive often is
//! reordered only once per time to live.

use crate::basics::code::{Code, Reader, Writer};
use crate::basics::{Instant, LeaseId, PagedMap};

#[derive(Clone, Debug, Default)]
pub(super) struct TimerQueue {
    order: PagedMap<(Instant, LeaseId), ()>,
    times: PagedMap<LeaseId, Timer>,
}

/// The timer of a lease.
#[derive(Clone, Copy, Debug)]
struct Timer {
    at: Instant,
    /// Its time in the order, which is not later than `at`.
    stands: Instant,
}

code!(struct Timer { at, stands });

impl Code for TimerQueue {
    fn encode(&self, out: &mut Writer) {
        self.times.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<TimerQueue> {
        let times = <PagedMap<LeaseId, Timer>>::decode(from)?;
        let order = times.iter().map(|(id, timer)| ((timer.stands, *id), ())).collect();
        Some(TimerQueue { order, times })
    }
}

/// What stands at the front of a queue.
pub(super) enum Front {
    /// No timer is due.
    Later,
    Due(LeaseId),
    /// The step has reordered as many postponed timers as it may, and others are left.
    Unknown,
}

impl TimerQueue {
    pub(super) fn set(&mut self, id: LeaseId, at: Instant) {
        if let Some(timer) = self.times.get_mut(&id)
            && timer.stands <= at
        {
            timer.at = at;
            return;
        }
        self.remove(id);
        self.times.insert(id, Timer { at, stands: at });
        self.order.insert((at, id), ());
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        if let Some(timer) = self.times.remove(&id) {
            self.order.remove(&(timer.stands, id)).expect("a timer has a place in the order");
        }
    }

    pub(super) fn contains(&self, id: LeaseId) -> bool {
        self.times.get(&id).is_some()
    }

    /// The earliest time at which a timer may be due.
    pub(super) fn first(&self) -> Option<Instant> {
        self.order.first().map(|((at, _), ())| *at)
    }

    /// Finds the first timer that is due. Each postponed one before it moves to its new place, and takes one of the
    /// moves that are `left`.
    pub(super) fn front(&mut self, now: Instant, left: &mut usize) -> Front {
        while let Some(&((stands, id), ())) = self.order.first()
            && stands <= now
        {
            let timer = self.times.get_mut(&id).expect("a place in the order has a timer");
            if timer.at == stands {
                return Front::Due(id);
            }
            let Some(rest) = left.checked_sub(1) else { return Front::Unknown };
            (*left, timer.stands) = (rest, timer.at);
            self.order.pop_first();
            self.order.insert((timer.at, id), ());
        }
        Front::Later
    }
}
