//! The network of a host: turmoil's, with every transferred byte in the trace.

use super::context::RunContext;
use keel_runtime_tokio::net::{Connected, Listener, Net};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

/// The port on which members listen for peers.
pub(super) const PEERS: u16 = 2380;

#[derive(Clone)]
pub(super) struct WorldNet {
    pub(super) context: Rc<RunContext>,
    /// A unique number of the host.
    pub(super) host: u64,
    /// The ports on which it listens. Shards share them, as with `SO_REUSEPORT`.
    listeners: Rc<RefCell<BTreeMap<SocketAddr, Weak<TcpListener>>>>,
}

impl WorldNet {
    pub(super) fn new(context: &Rc<RunContext>, host: u64) -> WorldNet {
        WorldNet { context: Rc::clone(context), host, listeners: Rc::default() }
    }

    fn wire(&self, stream: TcpStream) -> io::Result<Wire> {
        let ends = [stream.local_addr()?.ip(), stream.peer_addr()?.ip()];
        Ok(Wire { stream, net: self.clone(), state: self.context.wires.add(ends) })
    }
}

/// The ends of all connections that are open.
#[derive(Default)]
pub(super) struct OpenWires(RefCell<Vec<Weak<WireState>>>);

struct WireState {
    ends: [IpAddr; 2],
    is_reset: Cell<bool>,
    /// The task that waits for data.
    reader: Cell<Option<Waker>>,
}

impl OpenWires {
    fn add(&self, ends: [IpAddr; 2]) -> Rc<WireState> {
        let state =
            Rc::new(WireState { ends, is_reset: Cell::new(false), reader: Cell::new(None) });
        let mut wires = self.0.borrow_mut();
        wires.retain(|wire| wire.strong_count() > 0);
        wires.push(Rc::downgrade(&state));
        state
    }

    /// Resets the connections between two hosts.
    pub(super) fn reset(&self, one: IpAddr, other: IpAddr) {
        let wires = self.0.borrow();
        let open = wires.iter().filter_map(Weak::upgrade);
        for wire in open.filter(|wire| wire.ends == [one, other] || wire.ends == [other, one]) {
            wire.is_reset.set(true);
            if let Some(reader) = wire.reader.take() {
                reader.wake();
            }
        }
    }
}

impl Net for WorldNet {
    type Listener = Port;

    async fn listen(&self, addr: SocketAddr) -> io::Result<Port> {
        let shared = self.listeners.borrow().get(&addr).and_then(Weak::upgrade);
        let inner = match shared {
            Some(inner) => inner,
            None => Rc::new(TcpListener::bind(addr).await?),
        };
        self.listeners.borrow_mut().insert(addr, Rc::downgrade(&inner));
        Ok(Port { inner, net: self.clone() })
    }

    async fn connect(&self, to: &str) -> io::Result<Connected<WorldNet>> {
        let to = self.look_up(to).await?;
        let Some(host) = self.context.addresses.borrow().host_at(to.ip()) else {
            // Nothing comes back from an address that nobody has.
            return std::future::pending().await;
        };
        self.wire(TcpStream::connect((host, to.port())).await?)
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        let found =
            place.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
        let (name, port) = found.ok_or(io::ErrorKind::NotFound)?;
        let named = || self.context.addresses.borrow().named(turmoil::lookup(name));
        Ok(SocketAddr::new(name.parse().unwrap_or_else(|_| named()), port))
    }
}

pub(super) struct Port {
    inner: Rc<TcpListener>,
    net: WorldNet,
}

impl Listener for Port {
    type Socket = Wire;
    type Stream = Wire;

    async fn accept(&mut self) -> io::Result<(Wire, SocketAddr)> {
        let (stream, peer) = self.inner.accept().await?;
        let from = self.net.context.addresses.borrow().of(peer.ip());
        Ok((self.net.wire(stream)?, SocketAddr::new(from, peer.port())))
    }

    fn serve(wire: Wire) -> io::Result<Wire> {
        Ok(wire)
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// One end of a connection.
pub(super) struct Wire {
    stream: TcpStream,
    net: WorldNet,
    state: Rc<WireState>,
}

impl Wire {
    fn check_reset(&self) -> io::Result<()> {
        if self.state.is_reset.get() { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }

    fn passes(&self, out: u64, bytes: &[u8]) {
        let context = &self.net.context;
        let port = |addr: &io::Result<SocketAddr>| addr.as_ref().map_or(0, SocketAddr::port);
        let (mine, other) = (self.stream.local_addr(), self.stream.peer_addr());
        let ports = u64::from(port(&mine)) << 16 | u64::from(port(&other));
        context.trace_event(|trace| {
            trace.add_number(self.net.host << 33 | ports << 1 | out);
            trace.bytes(bytes);
        });
        let Some(taps) = &context.captures else { return };
        let (taps, film) = (&mut *taps.borrow_mut(), &mut *context.recorded_timeline.borrow_mut());
        let host = usize::try_from(self.net.host).expect("hosts are few");
        match (mine, other) {
            (Ok(mine), Ok(other)) if other.port() == PEERS && out > 0 => {
                taps.on_request_bytes(mine, host, bytes);
            }
            (Ok(mine), Ok(other)) if other.port() == PEERS => {
                taps.on_bytes_read(mine, bytes.len(), context.now.get(), film);
            }
            (Ok(mine), Ok(other)) if mine.port() == PEERS && out > 0 => {
                taps.on_response_bytes(other, host, bytes, context.now.get(), film);
            }
            _ => {}
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_reset()?;
        self.state.reader.set(Some(cx.waker().clone()));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.passes(0, &buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_reset()?;
        let wrote = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.passes(1, &bytes[..wrote]);
        Poll::Ready(Ok(wrote))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
