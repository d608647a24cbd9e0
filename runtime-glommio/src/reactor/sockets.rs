//! Tells tasks when their sockets are ready.
//!
//! glommio submits a poll to the ring for each message, and with thousands of connections the completions
//! overflow their queue. So a shard's sockets stay in one edge-triggered epoll set.

use super::Reactor;
use rustix::event::epoll::{self, EventData, EventFlags};
use slab::Slab;
use socket2::Socket;
use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

/// The sockets of a thread.
#[derive(Debug, Default)]
pub(super) struct SocketSet(RefCell<Slab<[Readiness; 2]>>);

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
    pub(super) fn announce(&self, key: usize, flags: EventFlags) {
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
        RefMut::map(self.0.borrow_mut(), |sockets| &mut sockets[key][direction as usize])
    }
}

/// A non-blocking socket in its thread's set.
#[derive(Debug)]
pub(crate) struct PolledSocket {
    socket: Socket,
    reactor: Rc<Reactor>,
    key: usize,
}

impl PolledSocket {
    pub(crate) fn new(socket: Socket) -> io::Result<PolledSocket> {
        socket.set_nonblocking(true)?;
        let reactor = Reactor::current().expect("only a shard has sockets");
        let key = reactor.sockets.0.borrow_mut().insert(Default::default());
        let polled = PolledSocket { socket, reactor, key };
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&polled.reactor.epoll, &polled.socket, EventData::new_u64(key as u64), events)?;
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
                    self.reactor.sockets.readiness(self.key, direction).would_block = true;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_ready(&self, cx: &Context<'_>, direction: Direction) -> Poll<()> {
        let mut readiness = self.reactor.sockets.readiness(self.key, direction);
        if !readiness.would_block {
            return Poll::Ready(());
        }
        readiness.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        Poll::Pending
    }

    /// Notes that only a new event makes the socket ready, which saves the call that would find that out.
    pub(crate) fn clear_ready(&self, direction: Direction) {
        let mut readiness = self.reactor.sockets.readiness(self.key, direction);
        readiness.would_block = !readiness.is_closed;
    }
}

impl Drop for PolledSocket {
    fn drop(&mut self) {
        // A duplicate would keep the socket in the set. This fails only if it was never added.
        let _ = epoll::delete(&self.reactor.epoll, &self.socket);
        self.reactor.sockets.0.borrow_mut().remove(self.key);
    }
}
