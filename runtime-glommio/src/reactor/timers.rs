//! A shard's timers. The kernel's timer is only ever moved to an earlier time, so most sleeps do not touch it.

use super::Reactor;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// A deadline, and a number that tells equal ones apart.
type TimerKey = (Instant, u64);

#[derive(Debug)]
pub(super) struct TimerSet {
    waiting: RefCell<BTreeMap<TimerKey, Waker>>,
    created: Cell<u64>,
    /// Overlapping commits need finer steps than the milliseconds of `epoll_wait`.
    timerfd: OwnedFd,
    /// When that fires, unless it has.
    armed: Cell<Option<Instant>>,
}

impl TimerSet {
    pub(super) fn new() -> io::Result<TimerSet> {
        let timerfd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        Ok(TimerSet {
            waiting: RefCell::default(),
            created: Cell::new(0),
            timerfd,
            armed: Cell::new(None),
        })
    }

    /// Makes the set's descriptor readable by the next deadline. Returns false if that has passed.
    pub(super) fn prepare_sleep(&self) -> bool {
        let next = self.waiting.borrow().first_key_value().map(|((due, _), _)| *due);
        let Some(due) = next.filter(|due| self.armed.get().is_none_or(|armed| *due < armed)) else {
            return true;
        };
        let left = due.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            let it_value = Timespec::try_from(left).expect("it is the difference of two such");
            let once = Itimerspec { it_value, it_interval: Timespec::default() };
            timerfd_settime(&self.timerfd, TimerfdTimerFlags::empty(), &once)
                .expect("the time is valid");
            self.armed.set(Some(due));
        }
        !left.is_zero()
    }

    pub(super) fn fire(&self, now: Instant) {
        self.armed.update(|armed| armed.filter(|due| *due > now));
        while let Some(waker) = self.pop_due(now) {
            waker.wake();
        }
    }

    fn pop_due(&self, now: Instant) -> Option<Waker> {
        Some(self.waiting.borrow_mut().first_entry().filter(|first| first.key().0 <= now)?.remove())
    }
}

impl AsFd for TimerSet {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timerfd.as_fd()
    }
}

/// A timer of the calling thread's shard.
#[derive(Debug)]
pub(crate) struct TimerEntry {
    reactor: Rc<Reactor>,
    key: TimerKey,
    /// The one that the set has. It spares a search to a task that polls its timer in each turn.
    waker: Option<Waker>,
}

impl TimerEntry {
    pub(crate) fn new(due: Instant) -> TimerEntry {
        let reactor = Reactor::current().expect("only a shard has timers");
        reactor.timers.created.update(|count| count + 1);
        TimerEntry { key: (due, reactor.timers.created.get()), reactor, waker: None }
    }

    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        if Instant::now() >= self.key.0 {
            return Poll::Ready(());
        }
        if !self.waker.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
            self.reactor.timers.waiting.borrow_mut().insert(self.key, cx.waker().clone());
            self.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for TimerEntry {
    fn drop(&mut self) {
        if self.waker.is_some() {
            self.reactor.timers.waiting.borrow_mut().remove(&self.key);
        }
    }
}
