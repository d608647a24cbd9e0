//! The glommio runtime as the server uses it, and its sockets.

use crate::clock::{Clock, MovableTimer, Timers};
use crate::workarounds::accept::Acceptor;
use futures_io::{AsyncRead as _, AsyncWrite as _};
use glommio::net::{TcpListener, TcpStream};
use glommio::{GlommioError, Latency, Shares, TaskQueueHandle};
use hyper_util::rt::TokioIo;
use keel_host::net::{dial, resolve_first, tune};
use keel_host::tls::Connector;
use keel_host::{BoxedTask, Host, Time, yield_now};
use keel_process::ports::bind_socket;
use keel_server::config::{ListenAddress, SOCKET_CLIENT};
use keel_server::{Listener, ServerRuntime, SocketFile};
use keel_wire::messages::urls::socket_path;
use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// The most connections per listener that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// How long a thread waits for a connection from a given address. Callers have shorter timeouts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const READ_BUFFER_BYTES: usize = 64 * 1024;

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
    /// Where connections are accepted; `None` for the queue of all tasks.
    pub(crate) accept_queue: Option<TaskQueueHandle>,
}

impl Ring {
    /// The machine's network and clock, without TLS.
    pub(crate) fn machine() -> Ring {
        Ring { clock: Clock::machine(), tls: None, local: None, accept_queue: None }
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
        glommio::spawn_local(task).detach();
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
        keel_process::current_budget(first)
    }

    fn timer(&self) -> MovableTimer {
        MovableTimer::new(self.clock)
    }

    fn http_timer(&self) -> Timers {
        Timers
    }

    /// Creates a task queue for accepting connections. In the queue of the connections' tasks a new
    /// client would have to wait for a turn of all of them, which takes 10 ms if a thousand requests
    /// are pending.
    fn on_shard(&self) -> Ring {
        let executor = glommio::executor();
        let queue = executor.create_task_queue(Shares::default(), Latency::NotImportant, "accept");
        Ring { accept_queue: Some(queue), ..self.clone() }
    }

    fn spawn_acceptor(&self, task: BoxedTask) {
        match self.accept_queue {
            Some(queue) => spawn_into(queue, task),
            None => self.spawn_boxed(task),
        }
    }

    fn spawn_connection(&self, task: BoxedTask) {
        spawn_into(TaskQueueHandle::default(), task);
    }
}

/// Spawns a task in another queue than that of the task that runs.
fn spawn_into(queue: TaskQueueHandle, task: BoxedTask) {
    glommio::spawn_local_into(task, queue).expect("this executor has the queue").detach();
}

async fn connect_to_address(to: SocketAddr, local: Option<IpAddr>) -> io::Result<Stream> {
    if let Some(local) = local {
        return connect_from(local, to).await;
    }
    let stream = TcpStream::connect(to).await.map_err(to_io_error)?;
    // SAFETY: the stream keeps the descriptor open while it is borrowed.
    let socket = unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) };
    tune((&socket).into());
    Ok(Stream::new(stream))
}

/// Connects from an address of this machine. glommio does not connect bound sockets, so a thread does:
/// not one of the executor's pool, for which an exit would wait.
async fn connect_from(local: IpAddr, to: SocketAddr) -> io::Result<Stream> {
    let socket =
        socket2::Socket::new(socket2::Domain::for_address(to), socket2::Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(local, 0).into())?;
    let (result, connected) = oneshot::channel();
    std::thread::Builder::new().name(String::from("keel-connect")).spawn(move || {
        // The caller may have given up.
        let _ = result.send(socket.connect_timeout(&to.into(), CONNECT_TIMEOUT).map(|()| socket));
    })?;
    let socket = connected.await.map_err(io::Error::other)??;
    tune((&socket).into());
    Ok(Stream::from_socket(socket.into()))
}

/// Connects to a Unix socket, which succeeds or fails at once.
fn connect_to_file(path: &Path) -> io::Result<Stream> {
    let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&socket2::SockAddr::unix(path)?)?;
    // The ring waits for the socket only if that may block.
    socket.set_nonblocking(false)?;
    Ok(Stream::from_socket(socket.into()))
}

/// Listens on this machine.
pub(crate) struct RingListener {
    /// The file of a Unix socket. Declared before the socket, so that it goes first.
    file: Option<SocketFile>,
    socket: Acceptor,
    /// The number of accepted connections, including those that were closed at once.
    accept_count: usize,
}

impl RingListener {
    /// Listens on an address that other shards of this process may listen on, too. glommio's own
    /// `bind` does not set SO_REUSEADDR.
    pub(crate) fn bind(addr: SocketAddr) -> io::Result<RingListener> {
        RingListener::on(bind_socket(addr, true)?, None)
    }

    fn bind_to_file(path: &Path) -> io::Result<RingListener> {
        let (file, socket) = SocketFile::bind(path, || {
            let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
            socket.bind(&socket2::SockAddr::unix(path)?)?;
            Ok(socket)
        })?;
        RingListener::on(socket, Some(file))
    }

    /// Listens on a bound socket. glommio's TCP serves a Unix socket with the same system calls.
    pub(crate) fn on(
        socket: socket2::Socket,
        file: Option<SocketFile>,
    ) -> io::Result<RingListener> {
        socket.listen(BACKLOG)?;
        // SAFETY: the descriptor is a copy of a listening socket, and `into_raw_fd` gave up its only
        // owner. The new listener owns it.
        let listener = unsafe { TcpListener::from_raw_fd(socket.try_clone()?.into_raw_fd()) };
        Ok(RingListener { file, socket: Acceptor::new(listener, socket), accept_count: 0 })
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
            let stream = self.socket.accept().await?;
            if self.file.is_some() {
                break (stream, SOCKET_CLIENT);
            }
            // A client that disconnected before it was accepted has no address.
            if let Ok(peer) = stream.peer_addr() {
                break (stream, peer);
            }
        };
        // Small responses must not wait for the acknowledgement of the previous one. The call fails
        // only if the client has disconnected, which the first read reports.
        let _ = stream.set_nodelay(true);
        // SAFETY: the stream keeps the descriptor open until it has been duplicated.
        let socket = unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) }.try_clone_to_owned()?;
        // A socket for both families shows clients of IPv4 as a part of IPv6.
        Ok((socket, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn serve(socket: OwnedFd) -> io::Result<Stream> {
        Ok(Stream::from_socket(socket))
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        match self.file {
            Some(_) => Ok(SOCKET_CLIENT),
            None => self.socket.local_addr(),
        }
    }
}

/// Removes what glommio adds to an error, so that the system's error code stays readable.
pub(crate) fn to_io_error<T: std::fmt::Debug>(error: GlommioError<T>) -> io::Error {
    match error {
        GlommioError::IoError(error) => error,
        GlommioError::EnhancedIoError { source, .. } => source,
        other => io::Error::other(format!("{other:?}")),
    }
}

/// A connection.
#[derive(Debug)]
pub(crate) struct Stream {
    socket: TcpStream,
    reads_since_yield: usize,
}

thread_local! {
    /// A buffer between the socket and hyper's buffer, whose memory is not initialized: copying the
    /// received bytes is cheaper than clearing the whole buffer.
    static TAKEN: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BUFFER_BYTES].into());
}

impl Stream {
    fn new(socket: TcpStream) -> Stream {
        Stream { socket, reads_since_yield: 0 }
    }

    /// Takes over a connection that any shard accepted. The calling shard serves it.
    pub(crate) fn from_socket(socket: OwnedFd) -> Stream {
        // SAFETY: the descriptor is a connected socket that [`RingListener`] accepted, and
        // `into_raw_fd` gave up its only owner. The new stream owns it.
        Stream::new(unsafe { TcpStream::from_raw_fd(socket.into_raw_fd()) })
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
        TAKEN.with_borrow_mut(|taken| {
            let most = buf.remaining().min(taken.len());
            let read = Pin::new(&mut self.socket).poll_read(cx, &mut taken[..most]);
            self.reads_since_yield = if read.is_ready() { self.reads_since_yield + 1 } else { 0 };
            buf.put_slice(&taken[..ready!(read)?]);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Writes are not buffered.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

#[cfg(test)]
mod tests;
