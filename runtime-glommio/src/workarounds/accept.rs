//! A listener that loses no connection when its caller gives up.
//!
//! The fault: glommio 0.9 forgets the descriptor that the ring has accepted for a future that is dropped. That
//! connection stays open, and its client waits for an answer. So a task waits for the ring, to the end.

use crate::net::to_io_error;
use glommio::net::{TcpListener, TcpStream};
use glommio::task::JoinHandle;
use socket2::Socket;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;

/// Accepts the connections of a listening socket.
pub(crate) struct Acceptor {
    listener: Rc<TcpListener>,
    /// The same socket: glommio does not show its descriptor.
    socket: Socket,
    /// The task that waits for the next connection. It closes one that nobody takes.
    next: Option<JoinHandle<io::Result<TcpStream>>>,
}

impl Acceptor {
    /// Takes a listener, and a second descriptor of its socket.
    pub(crate) fn new(listener: TcpListener, socket: Socket) -> Acceptor {
        Acceptor { listener: Rc::new(listener), socket, next: None }
    }

    pub(crate) async fn accept(&mut self) -> io::Result<TcpStream> {
        let next = self.next.get_or_insert_with(|| {
            let listener = Rc::clone(&self.listener);
            glommio::spawn_local(async move { listener.accept().await.map_err(to_io_error) })
                .detach()
        });
        let accepted = next.await;
        self.next = None;
        accepted.expect("nobody cancels the task")
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr().map_err(to_io_error)
    }
}

impl Drop for Acceptor {
    /// Stops listening at once, which also ends the task.
    fn drop(&mut self) {
        // It fails only for a socket that does not listen.
        let _ = self.socket.shutdown(Shutdown::Read);
    }
}
