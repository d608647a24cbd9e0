//! The sockets of a process, with every transferred byte in the trace.

use super::addresses::RENAMED;
use super::context::RunContext;
use super::tcp::{HostPort, SocketId};
use crate::machine::member::name;
use crate::run::Violation;
use keel_machine::net::Net;
use keel_server::Listener;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The port on which members listen for peers.
pub(super) const PEERS: u16 = 2380;
/// The connections of a member to one peer, however many clients it has: the lanes for renewals, and a few for the rest.
const PEER_CONNECTIONS_MAX: usize = 512 + 32;
/// How the neighbour's host names begin.
pub(super) const NEIGHBOUR: &str = "neighbour";
/// Its port for clients is another one: no server can help a client that a stale name leads to the wrong cluster.
pub(super) const NEIGHBOUR_CLIENTS: u16 = 12379;

#[derive(Clone)]
pub(super) struct WorldNet {
    pub(super) context: Rc<RunContext>,
    host: usize,
    /// The ports on which it listens. Shards share them, as with `SO_REUSEPORT`.
    bindings: Rc<RefCell<BTreeMap<u16, Weak<Binding>>>>,
}

impl WorldNet {
    pub(super) fn new(context: &Rc<RunContext>, host: usize) -> WorldNet {
        WorldNet { context: Rc::clone(context), host, bindings: Rc::default() }
    }

    pub(super) fn of_clients(context: &Rc<RunContext>) -> WorldNet {
        WorldNet::new(context, context.clients_host())
    }

    fn host_named(&self, name: &str) -> Option<usize> {
        if name.starts_with(NEIGHBOUR) {
            return Some(self.context.neighbour_host());
        }
        let host = name
            .trim_end_matches(RENAMED)
            .strip_prefix('n')?
            .parse::<usize>()
            .ok()?
            .checked_sub(1)?;
        let clients = self.context.clients_host();
        let is_current =
            name.ends_with(RENAMED) == self.context.addresses.borrow().is_renamed(host);
        (host < clients && (is_current || self.host >= clients)).then_some(host)
    }

    fn check_connections_to(&self, peer: usize) {
        let count = self.context.network.borrow().count_connections(self.host, (peer, PEERS));
        if count > PEER_CONNECTIONS_MAX {
            let what = format!("{} has {count} connections to {}", name(self.host), name(peer));
            self.context.record_violation(Violation::new("connections", what));
        }
    }
}

impl Net for WorldNet {
    type Listener = Port;

    async fn listen(&self, addr: SocketAddr) -> io::Result<Port> {
        let (context, address) = (Rc::clone(&self.context), (self.host, addr.port()));
        context.network.borrow_mut().listen(address);
        let shared = self.bindings.borrow().get(&addr.port()).and_then(Weak::upgrade);
        let binding = shared.unwrap_or_else(|| Rc::new(Binding { context, address }));
        self.bindings.borrow_mut().insert(addr.port(), Rc::downgrade(&binding));
        Ok(Port { binding, addr })
    }

    async fn connect(&self, to: &str) -> io::Result<Wire> {
        let to = self.look_up(to).await?;
        let network = &self.context.network;
        let is_open =
            |host: &usize| !network.borrow().links().firewalled.contains(&(self.host, *host));
        let Some(host) = self.context.addresses.borrow().host_at(to.ip()).filter(is_open) else {
            // Nothing comes back from a firewall, or from an address that nobody has.
            return std::future::pending().await;
        };
        let id = network.borrow_mut().connect(self.host, (host, to.port()));
        let wire = Wire::new(&self.context, id);
        if to.port() == PEERS {
            self.check_connections_to(host);
        }
        poll_fn(|cx| network.borrow_mut().poll_connected(id, cx.waker())).await?;
        Ok(wire)
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        let found = place.rsplit_once(':').and_then(|(name, port)| {
            let named =
                self.host_named(name).map(|host| self.context.addresses.borrow().named(host));
            Some(SocketAddr::new(named.or_else(|| name.parse().ok())?, port.parse().ok()?))
        });
        Ok(found.ok_or(io::ErrorKind::NotFound)?)
    }
}

/// Keeps a port open.
struct Binding {
    context: Rc<RunContext>,
    address: HostPort,
}

impl Drop for Binding {
    fn drop(&mut self) {
        self.context.network.borrow_mut().stop_listening(self.address);
    }
}

pub(super) struct Port {
    binding: Rc<Binding>,
    addr: SocketAddr,
}

impl Listener for Port {
    type Socket = Wire;
    type Stream = Wire;

    async fn accept(&mut self) -> io::Result<(Wire, SocketAddr)> {
        let Binding { context, address } = &*self.binding;
        let id = poll_fn(|cx| context.network.borrow_mut().poll_accept(*address, cx.waker())).await;
        let wire = Wire::new(context, id);
        let from = SocketAddr::new(context.addresses.borrow().of(wire.remote.0), wire.remote.1);
        Ok((wire, from))
    }

    fn serve(wire: Wire) -> io::Result<Wire> {
        Ok(wire)
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

/// One end of a connection.
pub(super) struct Wire {
    context: Rc<RunContext>,
    id: SocketId,
    local: HostPort,
    remote: HostPort,
}

impl Wire {
    fn new(context: &Rc<RunContext>, id: SocketId) -> Wire {
        let (local, remote) = context.network.borrow().addresses(id);
        Wire { context: Rc::clone(context), id, local, remote }
    }

    fn record(&self, is_write: bool, bytes: &[u8]) {
        let Wire { ref context, local, remote, .. } = *self;
        context.trace_event(|trace| {
            trace.add_number(
                u64::from(local.1) << 17 | u64::from(remote.1) << 1 | u64::from(is_write),
            );
            trace.bytes(bytes);
        });
        let Some(captures) = &context.captures else { return };
        let (mut captures, now) = (captures.borrow_mut(), context.now.get());
        let timeline = &mut *context.recorded_timeline.borrow_mut();
        match (local.1, remote.1, is_write) {
            (_, PEERS, true) => captures.on_request_bytes(local, local.0, bytes),
            (_, PEERS, false) => captures.on_bytes_read(local, bytes.len(), now, timeline),
            (PEERS, _, true) => captures.on_response_bytes(remote, local.0, bytes, now, timeline),
            _ => {}
        }
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.context.network.borrow_mut().close(self.id);
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.context.network.borrow_mut().poll_read(self.id, buffer, cx.waker()))?;
        self.record(false, &buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count =
            ready!(self.context.network.borrow_mut().poll_write(self.id, bytes, cx.waker()))?;
        self.record(true, &bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.context.network.borrow_mut().shut_down(self.id);
        Poll::Ready(Ok(()))
    }
}
