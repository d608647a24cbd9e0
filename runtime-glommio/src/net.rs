//! The glommio runtime as the server uses it, and its sockets.

use crate::clock::{Clock, MovableTimer, Timers};
use crate::executor::{spawn_detached, spawn_later};
use crate::reactor::{Direction, PolledSocket};
use hyper_util::rt::TokioIo;
use keel_host::net::{dial, resolve_first, tune};
use keel_host::tls::Connector;
use keel_host::{BoxedTask, Host, Logger, Time, yield_now};
use keel_machine::ports::bind_socket;
use keel_machine::usage::{self, Supervisor};
use keel_server::config::{ListenAddress, SOCKET_CLIENT};
use keel_server::{Listener, ServerRuntime};
use keel_transport::socket_file::SocketFile;
use keel_wire::messages::urls::socket_path;
use socket2::{Domain, SockAddr, Socket, Type};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most connections per listener that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// The most slices that the kernel takes in one call.
const SLICES_MAX: usize = libc::UIO_MAXIOV as usize;

/// Connections that are accepted in a row before the thread's other tasks run: glommio has no task
/// budget that would interrupt a loop which always finds a connection. Accepting this many takes
/// two milliseconds at most, and one turn of the other tasks may take ten if a thousand requests
/// are pending.
const ACCEPTS_PER_YIELD: usize = 128;

/// Successful reads of a connection in a row before other tasks run. Only a client that sends
/// faster than it is served reaches this limit, since a read that does not fill the buffer is the
/// last one of its turn. A put of 64 KiB needs no more reads than this.
const READS_PER_YIELD: usize = 8;

/// The glommio runtime as the server uses it: connections, time and tasks.
#[derive(Clone, Debug)]
pub(crate) struct Ring {
    pub(crate) clock: Clock,
    /// TLS for connections that this side opens.
    pub(crate) tls: Option<Connector>,
    /// The address from which this side connects; `None` if the system chooses.
    pub(crate) local: Option<IpAddr>,
}

impl Ring {
    /// The machine's network and clock, without TLS.
    pub(crate) fn machine() -> Ring {
        Ring { clock: Clock::machine(), tls: None, local: None }
    }
}

impl Host for Ring {
    type Stream = TokioIo<Stream>;
    type Time = Clock;

    fn time(&self) -> &Clock {
        &self.clock
    }

    fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    fn with_tls(self, tls: Option<Connector>) -> Ring {
        Ring { tls, ..self }
    }

    async fn connect(&self, to: &str) -> io::Result<TokioIo<Stream>> {
        let connect = |address| connect_to_address(address, self.local);
        let stream = match socket_path(to) {
            Some(path) => connect_to_file(path),
            None => dial(to, self.local, connect, |span| self.clock.sleep(span)).await,
        };
        stream.map(TokioIo::new)
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        resolve_first(place).await
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        spawn_detached(task);
    }
}

impl ServerRuntime for Ring {
    type Listener = RingListener;
    type Timer = MovableTimer;
    type HttpTimer = Timers;

    const INTERRUPTS_LOOPS: bool = false;

    async fn listen(&self, addr: &ListenAddress) -> io::Result<RingListener> {
        match addr {
            ListenAddress::Tcp(addr) => RingListener::bind(*addr),
            ListenAddress::Unix(path) => RingListener::bind_to_file(path),
        }
    }

    fn memory_budget(&self, first: usize) -> Option<usize> {
        keel_machine::memory_limit::current_budget(first)
    }

    fn supervise(&self, supervisor: Supervisor, budget: usize, logger: &Logger) {
        usage::supervise(supervisor, keel_machine::memory_limit::is_share_of_limit(budget), logger);
    }

    fn timer(&self) -> MovableTimer {
        MovableTimer::new(self.clock)
    }

    fn http_timer(&self) -> Timers {
        Timers
    }

    fn spawn_acceptor(&self, task: BoxedTask) {
        spawn_later(task);
    }

    fn spawn_connection(&self, task: BoxedTask) {
        spawn_later(task);
    }
}

/// Connects from the address `local`, or from one that the system chooses.
async fn connect_to_address(to: SocketAddr, local: Option<IpAddr>) -> io::Result<Stream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), None)?;
    if let Some(local) = local {
        socket.bind(&SocketAddr::new(local, 0).into())?;
    }
    match socket.connect(&to.into()) {
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {}
        result => result?,
    }
    let stream = Stream::new(socket)?;
    stream.polled.clear_ready(Direction::Write);
    let outcome = poll_fn(|cx| stream.polled.poll_io(cx, Direction::Write, Socket::take_error));
    if let Some(error) = outcome.await? {
        return Err(error);
    }
    tune(stream.polled.socket().into());
    Ok(stream)
}

/// Connects to a Unix socket, which succeeds or fails at once.
fn connect_to_file(path: &Path) -> io::Result<Stream> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.connect(&SockAddr::unix(path)?)?;
    Stream::new(socket)
}

/// Listens on this machine.
pub(crate) struct RingListener {
    /// The file of a Unix socket. Declared before the socket, so that it goes first.
    file: Option<SocketFile>,
    polled: PolledSocket,
    /// The number of accepted connections, including those that were closed at once.
    accept_count: usize,
}

impl RingListener {
    /// Listens on an address that other shards of this process may listen on, too.
    pub(crate) fn bind(addr: SocketAddr) -> io::Result<RingListener> {
        RingListener::on(bind_socket(addr, true)?, None)
    }

    fn bind_to_file(path: &Path) -> io::Result<RingListener> {
        let (file, socket) = SocketFile::bind(path, || {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.bind(&SockAddr::unix(path)?)?;
            Ok(socket)
        })?;
        RingListener::on(socket, Some(file))
    }

    /// Listens on a bound socket.
    pub(crate) fn on(socket: Socket, file: Option<SocketFile>) -> io::Result<RingListener> {
        socket.listen(BACKLOG)?;
        Ok(RingListener { file, polled: PolledSocket::new(socket)?, accept_count: 0 })
    }
}

impl Listener for RingListener {
    type Socket = OwnedFd;
    type Stream = Stream;

    async fn accept(&mut self) -> io::Result<(OwnedFd, SocketAddr)> {
        let (stream, peer) = loop {
            self.accept_count += 1;
            if self.accept_count.is_multiple_of(ACCEPTS_PER_YIELD) {
                yield_now().await;
            }
            let (stream, _) =
                poll_fn(|cx| self.polled.poll_io(cx, Direction::Read, Socket::accept)).await?;
            if self.file.is_some() {
                break (stream, SOCKET_CLIENT);
            }
            // A client that disconnected before it was accepted has no address.
            if let Some(peer) = stream.peer_addr().ok().and_then(|peer| peer.as_socket()) {
                break (stream, peer);
            }
        };
        // Small responses must not wait for the acknowledgement of the previous one. The call fails
        // only if the client has disconnected, which the first read reports.
        let _ = stream.set_tcp_nodelay(true);
        // A socket for both families shows clients of IPv4 as a part of IPv6.
        Ok((stream.into(), SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn serve(socket: OwnedFd) -> io::Result<Stream> {
        Stream::new(socket.into())
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        Ok(self.polled.socket().local_addr()?.as_socket().unwrap_or(SOCKET_CLIENT))
    }
}

/// A connection.
#[derive(Debug)]
pub(crate) struct Stream {
    polled: PolledSocket,
    reads_since_yield: usize,
}

impl Stream {
    /// Takes over a connection that any thread has made. The calling shard serves it.
    fn new(socket: Socket) -> io::Result<Stream> {
        Ok(Stream { polled: PolledSocket::new(socket)?, reads_since_yield: 0 })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.reads_since_yield == READS_PER_YIELD {
            self.reads_since_yield = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        // SAFETY: only `recv` gets the memory, and it writes nothing but initialized bytes.
        let room = unsafe { buf.unfilled_mut() };
        let read = self.polled.poll_io(cx, Direction::Read, |socket| socket.recv(room));
        self.reads_since_yield = if read.is_ready() { self.reads_since_yield + 1 } else { 0 };
        let len = ready!(read)?;
        if (1..room.len()).contains(&len) {
            self.polled.clear_ready(Direction::Read);
        }
        // SAFETY: `recv` has written so many bytes to the start of the unfilled part.
        unsafe { buf.assume_init(len) };
        buf.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let send = |socket: &Socket| socket.send_with_flags(bytes, libc::MSG_NOSIGNAL);
        self.polled.poll_io(cx, Direction::Write, send)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let slices = &slices[..slices.len().min(SLICES_MAX)];
        let send = |socket: &Socket| socket.send_vectored_with_flags(slices, libc::MSG_NOSIGNAL);
        self.polled.poll_io(cx, Direction::Write, send)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Writes are not buffered.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.polled.socket().shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests;
