//! TCP between the hosts, as their kernels do it: it goes on while a process is suspended, and after its
//! end. It has handshakes, retransmission, flow control, slow start and resets, but no
//! acknowledgements: data still flows against a cut in one direction.

mod flow;
#[cfg(test)]
mod tests;

use super::links::{HostPair, Links, Passage};
use crate::machine::link::BURST;
use bytes::{Buf, Bytes};
use flow::{BACKOFFS_MAX, Flow, Segment};
use keel_core::Instant;
use slab::Slab;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::ReadBuf;

/// The most bytes that are written and not yet read.
const WINDOW: usize = 1 << 20;
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// After how much silence a server's socket asks whether its peer is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);
const NEVER: Instant = Instant(u64::MAX);

/// A host and a port.
pub(super) type HostPort = (usize, u16);

/// One end of a connection. It is valid until it is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SocketId {
    connection: usize,
    /// Zero for the end that has connected.
    side: usize,
}

impl SocketId {
    fn peer(self) -> SocketId {
        SocketId { side: 1 - self.side, ..self }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SocketState {
    /// No process has it, yet or any more.
    #[default]
    Closed,
    Connecting,
    Established,
    Failed(ErrorKind),
}

#[derive(Default)]
struct Socket {
    address: HostPort,
    state: SocketState,
    outgoing: Flow,
    received: VecDeque<Bytes>,
    /// Bytes that it has written and its peer has not read.
    unread: usize,
    has_sent_fin: bool,
    has_received_fin: bool,
    /// Whether its host has lost the address, so that nothing answers any more.
    is_unreachable: bool,
    /// When it sends a keep-alive probe.
    probe_due: Option<Instant>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Socket {
    fn fail(&mut self) {
        self.state = match self.state {
            SocketState::Connecting => SocketState::Failed(ErrorKind::ConnectionRefused),
            SocketState::Established => SocketState::Failed(ErrorKind::ConnectionReset),
            ended => ended,
        };
        self.outgoing = Flow::default();
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

/// The connections to a port that no process has accepted yet.
#[derive(Default)]
struct Backlog {
    sockets: VecDeque<SocketId>,
    acceptors: Vec<Waker>,
}

pub(super) struct Network {
    links: Links,
    connections: Slab<[Socket; 2]>,
    listeners: BTreeMap<HostPort, Backlog>,
    /// The sockets that have segments to deliver.
    sending: Vec<SocketId>,
    last_port: u16,
    now: Instant,
    next_due: Instant,
    next_probe: Instant,
}

impl Network {
    pub(super) fn new(links: Links) -> Network {
        Network {
            links,
            connections: Slab::new(),
            listeners: BTreeMap::new(),
            sending: Vec::new(),
            last_port: 0,
            now: Instant(0),
            next_due: NEVER,
            next_probe: NEVER,
        }
    }

    pub(super) fn links(&self) -> &Links {
        &self.links
    }

    /// The links, for a change between two steps.
    pub(super) fn links_mut(&mut self) -> &mut Links {
        self.next_due = self.now;
        &mut self.links
    }

    /// When [`Network::advance`] has something to do.
    pub(super) fn next_due(&self) -> Instant {
        self.next_due.min(self.next_probe)
    }

    /// Sends and delivers the segments that are due.
    pub(super) fn advance(&mut self, now: Instant) {
        self.now = now;
        if now >= self.next_probe {
            self.probe();
        }
        if now < self.next_due {
            return;
        }
        self.next_due = NEVER;
        for id in std::mem::take(&mut self.sending) {
            let passage = self.links.passage(self.hosts(id));
            while let Some(segment) = self.socket(id).outgoing.receive(passage, now) {
                match passage {
                    Passage::Rejected => self.socket(id).fail(),
                    _ => self.on_segment(id.peer(), segment),
                }
            }
            let socket = self.socket(id);
            if socket.state == SocketState::Closed && socket.outgoing.losses > BACKOFFS_MAX {
                // The kernel gives up an orphan, and its peer never learns of that.
                socket.outgoing = Flow::default();
            }
            self.transmit(id);
        }
    }

    fn probe(&mut self) {
        let connections = Vec::from_iter(self.connections.iter().map(|(connection, _)| connection));
        self.next_probe = NEVER;
        for connection in connections {
            for id in [0, 1].map(|side| SocketId { connection, side }) {
                let (now, socket) = (self.now, self.socket(id));
                let is_due = socket.probe_due.take_if(|due| *due <= now).is_some();
                let (state, later) = (socket.state, socket.probe_due);
                self.next_probe = self.next_probe.min(later.unwrap_or(NEVER));
                if is_due && state == SocketState::Established {
                    self.send(id, Segment::KeepAlive);
                }
            }
        }
    }

    fn on_segment(&mut self, id: SocketId, segment: Segment) {
        let socket = &mut self.connections[id.connection][id.side];
        match (segment, socket.state) {
            _ if socket.is_unreachable => {}
            (Segment::Syn, _) => return self.on_syn(id),
            (Segment::Reset, _) => socket.fail(),
            (_, SocketState::Closed | SocketState::Failed(_)) => {
                return self.send(id, Segment::Reset);
            }
            (Segment::KeepAlive, _) => return,
            (Segment::SynAck, _) => socket.state = SocketState::Established,
            (Segment::Data(data), _) => socket.received.push_back(data),
            (Segment::Fin, _) => socket.has_received_fin = true,
        }
        wake(&mut socket.reader);
    }

    fn on_syn(&mut self, id: SocketId) {
        let Some(backlog) = self.listeners.get_mut(&self.addresses(id).0) else {
            return self.send(id, Segment::Reset);
        };
        backlog.sockets.push_back(id);
        backlog.acceptors.drain(..).for_each(Waker::wake);
        self.socket(id).state = SocketState::Established;
        self.send(id, Segment::SynAck);
    }

    /// Resets the connections between two hosts at both ends.
    pub(super) fn reset(&mut self, (one, other): HostPair) {
        for (_, sockets) in &mut self.connections {
            let hosts = sockets.each_ref().map(|socket| socket.address.0);
            if hosts == [one, other] || hosts == [other, one] {
                sockets.iter_mut().for_each(Socket::fail);
            }
        }
    }

    /// Cuts the power of a host whose process has ended. Its peers learn of that only when they send, so these are the
    /// only connections whose keep-alive probes matter.
    pub(super) fn power_off(&mut self, host: usize) {
        self.links_mut().powered_off.insert(host);
        self.sockets_of(host).for_each(|socket| socket.outgoing = Flow::default());
        let due = self.now.after(KEEPALIVE);
        for (_, sockets) in &mut self.connections {
            if let Some(side) = sockets.iter().position(|socket| socket.address.0 == host) {
                self.next_probe =
                    self.next_probe.min(*sockets[1 - side].probe_due.get_or_insert(due));
            }
        }
    }

    /// A host without power gets another address, so it will not reset its old connections.
    pub(super) fn relocate(&mut self, host: usize) {
        self.sockets_of(host).for_each(|socket| socket.is_unreachable = true);
    }

    pub(super) fn listen(&mut self, address: HostPort) {
        self.listeners.entry(address).or_default();
    }

    pub(super) fn stop_listening(&mut self, address: HostPort) {
        for id in self.listeners.remove(&address).unwrap_or_default().sockets {
            self.close(id);
        }
    }

    pub(super) fn poll_accept(&mut self, address: HostPort, waker: &Waker) -> Poll<SocketId> {
        let backlog = self.listeners.get_mut(&address).expect("only a listener accepts");
        if let Some(id) = backlog.sockets.pop_front() {
            return Poll::Ready(id);
        }
        if !backlog.acceptors.iter().any(|known| known.will_wake(waker)) {
            // The one that has lost the last race wins the next.
            backlog.acceptors.insert(0, waker.clone());
        }
        Poll::Pending
    }

    /// Begins a handshake.
    pub(super) fn connect(&mut self, host: usize, to: HostPort) -> SocketId {
        self.last_port = self.last_port.wrapping_add(1).max(FIRST_EPHEMERAL_PORT);
        let sockets =
            [(host, self.last_port), to].map(|address| Socket { address, ..Socket::default() });
        let id = SocketId { connection: self.connections.insert(sockets), side: 0 };
        self.socket(id).state = SocketState::Connecting;
        self.send(id, Segment::Syn);
        id
    }

    /// The connections to an address that a host has begun and not closed.
    pub(super) fn count_connections(&self, host: usize, to: HostPort) -> usize {
        let is_counted = |[own, other]: &[Socket; 2]| {
            own.address.0 == host && other.address == to && own.state != SocketState::Closed
        };
        self.connections.iter().filter(|(_, sockets)| is_counted(sockets)).count()
    }

    pub(super) fn poll_connected(&mut self, id: SocketId, waker: &Waker) -> Poll<io::Result<()>> {
        let socket = self.socket(id);
        match socket.state {
            SocketState::Connecting => wait(&mut socket.reader, waker),
            SocketState::Failed(error) => Poll::Ready(Err(error.into())),
            SocketState::Established | SocketState::Closed => Poll::Ready(Ok(())),
        }
    }

    pub(super) fn poll_read(
        &mut self,
        id: SocketId,
        buffer: &mut ReadBuf<'_>,
        waker: &Waker,
    ) -> Poll<io::Result<()>> {
        let (socket, room) = (self.socket(id), buffer.remaining());
        if socket.received.is_empty() && !socket.has_received_fin {
            return match socket.state {
                SocketState::Failed(error) => Poll::Ready(Err(error.into())),
                _ => wait(&mut socket.reader, waker),
            };
        }
        while buffer.remaining() > 0
            && let Some(data) = socket.received.front_mut()
        {
            let count = data.len().min(buffer.remaining());
            buffer.put_slice(&data[..count]);
            data.advance(count);
            socket.received.pop_front_if(|data| data.is_empty());
        }
        let peer = self.socket(id.peer());
        peer.unread -= room - buffer.remaining();
        wake(&mut peer.writer);
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        id: SocketId,
        bytes: &[u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let socket = self.socket(id);
        match socket.state {
            SocketState::Failed(error) => return Poll::Ready(Err(error.into())),
            _ if socket.has_sent_fin => return Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
            _ if socket.unread == WINDOW => return wait(&mut socket.writer, waker),
            _ => {}
        }
        let count = bytes.len().min(WINDOW - socket.unread);
        socket.unread += count;
        let (size, joined) = match self.links.faults(self.hosts(id)).is_paced() {
            true => (BURST, self.socket(id).outgoing.fill_last_segment(&bytes[..count])),
            false => (WINDOW, 0),
        };
        for data in bytes[joined..count].chunks(size) {
            self.send(id, Segment::Data(Bytes::copy_from_slice(data)));
        }
        Poll::Ready(Ok(count))
    }

    pub(super) fn shut_down(&mut self, id: SocketId) {
        let socket = self.socket(id);
        if socket.state == SocketState::Established && !socket.has_sent_fin {
            socket.has_sent_fin = true;
            self.send(id, Segment::Fin);
        }
    }

    pub(super) fn close(&mut self, id: SocketId) {
        if self.socket(id.peer()).state == SocketState::Closed {
            self.connections.remove(id.connection);
            return self.sending.retain(|other| other.connection != id.connection);
        }
        match self.socket(id).received.is_empty() {
            true => self.shut_down(id),
            false => self.send(id, Segment::Reset),
        }
        let socket = self.socket(id);
        (socket.state, socket.reader, socket.writer) = (SocketState::Closed, None, None);
    }

    /// The local and the remote address of a socket.
    pub(super) fn addresses(&self, id: SocketId) -> (HostPort, HostPort) {
        let sockets = &self.connections[id.connection];
        (sockets[id.side].address, sockets[id.peer().side].address)
    }

    fn send(&mut self, id: SocketId, segment: Segment) {
        self.socket(id).outgoing.push(segment);
        self.transmit(id);
    }

    fn transmit(&mut self, id: SocketId) {
        let hosts = self.hosts(id);
        let flow = &mut self.connections[id.connection][id.side].outgoing;
        if flow.is_empty() {
            return;
        }
        flow.transmit(hosts, &mut self.links, self.now);
        self.next_due = self.next_due.min(flow.next_due(hosts, &self.links));
        if !self.sending.contains(&id) {
            self.sending.push(id);
        }
    }

    fn hosts(&self, id: SocketId) -> HostPair {
        let (local, remote) = self.addresses(id);
        (local.0, remote.0)
    }

    fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.connections[id.connection][id.side]
    }

    fn sockets_of(&mut self, host: usize) -> impl Iterator<Item = &mut Socket> {
        let sockets = self.connections.iter_mut().flat_map(|(_, sockets)| sockets);
        sockets.filter(move |socket| socket.address.0 == host)
    }
}

fn wait<T>(waiting: &mut Option<Waker>, waker: &Waker) -> Poll<T> {
    waiting.get_or_insert_with(|| waker.clone()).clone_from(waker);
    Poll::Pending
}

fn wake(waiting: &mut Option<Waker>) {
    if let Some(waker) = waiting.take() {
        waker.wake();
    }
}
