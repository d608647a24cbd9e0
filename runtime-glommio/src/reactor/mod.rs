//! The task in which a shard waits for sockets, timers, other threads and the ring.
//!
//! Each time that glommio sleeps by itself, it cancels and sets timers on two rings, links the rings, and interrupts
//! the process's other cores with a memory barrier. That costs as much CPU time as the request that wakes it. So this
//! task is always ready, and sleeps in one `epoll_wait` when no other is. glommio runs the tasks, and does the I/O
//! of the log. That is on shard 0: the others have no rings, and their reactor runs the tasks (`ringless.rs`).
//!
//! ```text
//!   ┌─► look at the epoll set ─► let glommio poll its rings ─► run the woken tasks ─┐
//!   │    if that is due            if they have work              once each         │
//!   └───────────────────────────────────────────────────────────────────────────────┘
//! ```

mod ringless;
mod rings;
mod sockets;
mod tasks;
mod timers;

pub(crate) use ringless::Ringless;
pub(crate) use rings::{finish_pool, on_pool, on_ring};
pub(crate) use sockets::{Direction, PolledSocket};
pub(crate) use tasks::tracked;
pub(crate) use timers::TimerEntry;

use keel_host::yield_now;
use ringless::OwnTasks;
use rings::RingSet;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;
use sockets::SocketSet;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::{Rc, Weak};
use std::time::Instant;
use tasks::TaskSet;
use timers::TimerSet;

/// The most sockets that become ready in one look.
const EVENTS_MAX: usize = 1024;

/// The keys in the epoll set that are no socket's: that of what only ends a sleep, and that of the rings.
const WAKE_KEY: u64 = u64::MAX;
const RING_KEY: u64 = u64::MAX - 1;

thread_local! {
    static REACTOR: RefCell<Weak<Reactor>> = const { RefCell::new(Weak::new()) };
}

#[derive(Debug)]
pub(crate) struct Reactor {
    /// It is edge-triggered, so no counter or timer in it has to be read.
    epoll: OwnedFd,
    sockets: SocketSet,
    tasks: TaskSet,
    timers: TimerSet,
    rings: RingSet,
    is_ringless: Cell<bool>,
    own_tasks: OwnTasks,
}

impl Reactor {
    /// Creates the reactor for the calling thread's next tasks.
    pub(crate) fn install() -> io::Result<Rc<Reactor>> {
        let (epoll, tasks, timers) =
            (epoll::create(CreateFlags::CLOEXEC)?, TaskSet::new()?, TimerSet::new()?);
        for source in [tasks.as_fd(), timers.as_fd()] {
            epoll::add(
                &epoll,
                source,
                EventData::new_u64(WAKE_KEY),
                EventFlags::IN | EventFlags::ET,
            )?;
        }
        let reactor = Rc::new(Reactor {
            epoll,
            sockets: SocketSet::default(),
            tasks,
            timers,
            rings: RingSet::default(),
            is_ringless: Cell::new(false),
            own_tasks: OwnTasks::default(),
        });
        REACTOR.set(Rc::downgrade(&reactor));
        Ok(reactor)
    }

    /// `None` on other threads, and on an executor that another program has made.
    fn current() -> Option<Rc<Reactor>> {
        REACTOR.try_with(|reactor| reactor.borrow().upgrade()).ok()?
    }

    /// Runs for ever. Once it is dropped, no task is woken any more.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        loop {
            // glommio's queue is first in, first out, so all that were in it have run afterwards.
            yield_now().await;
            let may_sleep = !self.rings.have_work() && self.tasks.prepare_sleep();
            if may_sleep || self.tasks.is_look_due() {
                self.look(&mut events, may_sleep);
            }
            if self.rings.have_work() {
                self.rings.poll().await;
            }
            self.tasks.schedule_woken();
        }
    }

    fn look(&self, events: &mut Vec<Event>, may_sleep: bool) {
        let timeout = (!(may_sleep && self.timers.prepare_sleep())).then(Timespec::default);
        match epoll::wait(&self.epoll, spare_capacity(events), timeout.as_ref()) {
            // The kernel interrupts a thread to complete its I/O.
            Err(Errno::INTR) => self.rings.note_work(),
            result => _ = result.expect("the set is open, and the buffer has room"),
        }
        for Event { flags, data, .. } in events.drain(..) {
            match data.u64() {
                WAKE_KEY => {}
                RING_KEY => self.rings.note_work(),
                key => self.sockets.announce(usize::try_from(key).expect("it was a key"), flags),
            }
        }
        let now = Instant::now();
        self.timers.fire(now);
        self.rings.tick(now);
        self.tasks.end_look();
    }
}
