//! Tells tasks when their sockets are ready.
//!
//! glommio submits a poll to the ring for each message, and with thousands of connections the completions
//! overflow their queue. So a shard's sockets stay in one edge-triggered epoll set, and the ring polls only that.

use crate::workarounds::readable::readable;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::retry_on_intr;
use slab::Slab;
use socket2::Socket;
use std::cell::{RefCell, RefMut};
use std::io;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

/// The most sockets that become ready in one turn.
const EVENTS_MAX: usize = 1024;

/// How often the set is checked while the process has no descriptor with which to wait for it.
const FALLBACK_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    static SOCKETS: RefCell<Weak<SocketSet>> = const { RefCell::new(Weak::new()) };
}

/// The sockets of a thread.
#[derive(Debug)]
pub(crate) struct SocketSet {
    epoll: OwnedFd,
    sockets: RefCell<Slab<[Readiness; 2]>>,
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Read,
    Write,
}

/// What is known of one direction of a socket.
#[derive(Debug, Default)]
struct Readiness {
    would_block: bool,
    /// Whether an end or an error was announced, which happens only once.
    is_closed: bool,
    waker: Option<Waker>,
}

impl SocketSet {
    /// Creates the set for the calling thread's next sockets.
    pub(crate) fn install() -> io::Result<Rc<SocketSet>> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let set = Rc::new(SocketSet { epoll, sockets: RefCell::default() });
        SOCKETS.set(Rc::downgrade(&set));
        Ok(set)
    }

    /// Wakes the tasks of ready sockets, for ever.
    pub(crate) async fn dispatch(self: Rc<Self>) {
        let (mut events, at_once) = (Vec::with_capacity(EVENTS_MAX), Timespec::default());
        loop {
            if readable(&self.epoll).await.is_err() {
                glommio::timer::sleep(FALLBACK_INTERVAL).await;
            }
            retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&at_once)))
                .expect("the set is open, and the buffer has room");
            events.drain(..).for_each(|event| self.announce(event));
        }
    }

    fn announce(&self, Event { flags, data, .. }: Event) {
        let key = usize::try_from(data.u64()).expect("it was a key");
        let broken = EventFlags::HUP | EventFlags::ERR;
        for (direction, ready, closed) in [
            (Direction::Read, EventFlags::IN, broken | EventFlags::RDHUP),
            (Direction::Write, EventFlags::OUT, broken),
        ] {
            if flags.intersects(ready | closed) {
                let now = Readiness { is_closed: flags.intersects(closed), ..Readiness::default() };
                let before = std::mem::replace(&mut *self.readiness(key, direction), now);
                before.waker.into_iter().for_each(Waker::wake);
            }
        }
    }

    fn readiness(&self, key: usize, direction: Direction) -> RefMut<'_, Readiness> {
        RefMut::map(self.sockets.borrow_mut(), |sockets| &mut sockets[key][direction as usize])
    }
}

/// A non-blocking socket in its thread's set.
#[derive(Debug)]
pub(crate) struct PolledSocket {
    socket: Socket,
    set: Rc<SocketSet>,
    key: usize,
}

impl PolledSocket {
    pub(crate) fn new(socket: Socket) -> io::Result<PolledSocket> {
        socket.set_nonblocking(true)?;
        let set = SOCKETS.with_borrow(Weak::upgrade).expect("only a shard has sockets");
        let key = set.sockets.borrow_mut().insert(Default::default());
        let polled = PolledSocket { socket, set, key };
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&polled.set.epoll, &polled.socket, EventData::new_u64(key as u64), events)?;
        Ok(polled)
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Makes a system call as soon as it does not block.
    pub(crate) fn poll_io<T>(
        &self,
        cx: &Context<'_>,
        direction: Direction,
        mut call: impl FnMut(&Socket) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            ready!(self.poll_ready(cx, direction));
            match call(&self.socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.set.readiness(self.key, direction).would_block = true;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_ready(&self, cx: &Context<'_>, direction: Direction) -> Poll<()> {
        let mut readiness = self.set.readiness(self.key, direction);
        if !readiness.would_block {
            return Poll::Ready(());
        }
        readiness.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        Poll::Pending
    }

    /// Notes that only a new event makes the socket ready, which saves the call that would find that out.
    pub(crate) fn clear_ready(&self, direction: Direction) {
        let mut readiness = self.set.readiness(self.key, direction);
        readiness.would_block = !readiness.is_closed;
    }
}

impl Drop for PolledSocket {
    fn drop(&mut self) {
        // A duplicate would keep the socket in the set. This fails only if it was never added.
        let _ = epoll::delete(&self.set.epoll, &self.socket);
        self.set.sockets.borrow_mut().remove(self.key);
    }
}
