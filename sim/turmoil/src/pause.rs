//! Pauses a process as SIGSTOP does: none of its tasks runs, but its ports still take connections.

use futures_util::FutureExt;
use keel_server::Listener;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use turmoil::net::{TcpListener, TcpStream};

/// The switch of one process.
#[derive(Default)]
pub(crate) struct Pause {
    is_on: Cell<bool>,
    /// The tasks that were woken during the pause, in that order.
    waiting: RefCell<Vec<Waker>>,
    ports: RefCell<Vec<Weak<Socket>>>,
}

impl Pause {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Returns whether the process was running.
    pub(crate) fn begin(&self) -> bool {
        !self.is_on.replace(true)
    }

    /// Returns whether the process was paused.
    pub(crate) fn end(&self) -> bool {
        self.waiting.take().into_iter().for_each(Waker::wake);
        self.is_on.replace(false)
    }

    /// Runs a task of the process.
    pub(crate) async fn gate<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        let gated = poll_fn(|cx| {
            if !self.is_on() {
                return task.as_mut().poll(cx);
            }
            let mut waiting = self.waiting.borrow_mut();
            if !waiting.last().is_some_and(|last| last.will_wake(cx.waker())) {
                waiting.push(cx.waker().clone());
            }
            Poll::Pending
        });
        gated.await
    }

    pub(crate) fn port(&self, listener: TcpListener) -> Port {
        let socket = Rc::new(Socket { listener, backlog: RefCell::default() });
        self.ports.borrow_mut().push(Rc::downgrade(&socket));
        Port(socket)
    }

    /// Does the kernel's part. turmoil completes a connection only when it is accepted, and panics if too many wait.
    pub(crate) fn accept_if_paused(&self) {
        if !self.is_on() {
            return;
        }
        for socket in self.ports.borrow().iter().filter_map(Weak::upgrade) {
            while let Some(Ok(accepted)) = socket.listener.accept().now_or_never() {
                socket.backlog.borrow_mut().push_back(accepted);
            }
        }
    }
}

/// A port on which a process listens.
pub(crate) struct Port(Rc<Socket>);

struct Socket {
    listener: TcpListener,
    /// The connections that have come during a pause.
    backlog: RefCell<VecDeque<(TcpStream, SocketAddr)>>,
}

impl Listener for Port {
    type Socket = TcpStream;
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // A connection in the backlog has also woken this call.
        let mut next = pin!(self.0.listener.accept());
        let accepted = poll_fn(|cx| match self.0.backlog.borrow_mut().pop_front() {
            Some(accepted) => Poll::Ready(Ok(accepted)),
            None => next.as_mut().poll(cx),
        });
        accepted.await
    }

    fn serve(socket: TcpStream) -> io::Result<TcpStream> {
        Ok(socket)
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        self.0.listener.local_addr()
    }
}
