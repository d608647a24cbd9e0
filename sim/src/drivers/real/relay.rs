//! The network: members advertise the ports of a TCP relay, which delays or withholds their bytes as the
//! faults of each link and direction demand. Like TCP it never loses a part of a stream.

use super::cluster::RealCluster;
use super::host::sockets::SocketName;
use super::member::RelayedPort;
use super::support::Mechanism;
use crate::clients::black_box::POLL_INTERVAL;
use crate::machine::faults::{LinkFaults, SMALL_PACKET_BYTES};
use crate::machine::link::LinkQueue;
use crate::machine::random::Random;
use keel_core::Instant;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const CHUNK_BYTES: usize = 32 << 10;
/// The chunks in flight in one direction of a connection.
const WINDOW_CHUNKS: usize = 512;
/// Connections take turns on a narrow link this often.
const TURNS_PER_SECOND: u64 = 50;
/// The kernel completes a handshake even across a cut. The relay hangs up when a member would have
/// given up dialing.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Client,
    Member(usize),
    /// A member that need not be identified, since the scenario has no faults of links.
    AnyMember,
}

/// A sender and a receiver.
type Direction = (Party, Party);

struct Relay {
    cluster: Rc<RealCluster>,
    /// All connections of a link share its bandwidth.
    bottlenecks: RefCell<BTreeMap<Direction, LinkQueue>>,
    random: RefCell<Random>,
}

/// Starts to relay both ports of each member.
pub(super) fn start(cluster: &Rc<RealCluster>) {
    let relay = Rc::new(Relay {
        cluster: Rc::clone(cluster),
        bottlenecks: RefCell::default(),
        random: RefCell::new(Random::stream(cluster.knobs().seed, "relay")),
    });
    for (at, member) in cluster.members.iter().map(RefCell::borrow).enumerate() {
        cluster.spawn(Rc::clone(&relay).listen(Party::Client, at, member.client.clone()));
        cluster.spawn(Rc::clone(&relay).listen(Party::AnyMember, at, member.peer.clone()));
    }
}

impl Relay {
    /// Listens only while the member does, so that a client knows when its request was not sent. But
    /// the peers of a member that is cut off must not learn of its death from a refused connection.
    async fn listen(self: Rc<Self>, from: Party, to: usize, port: RelayedPort) -> io::Result<()> {
        let is_hidden = || from == Party::AnyMember && self.is_cut_off(to);
        let is_open =
            || is_hidden() || self.cluster.runs(to) && self.passes((from, Party::Member(to)));
        loop {
            self.cluster.until(is_open).await;
            if !is_hidden() && TcpStream::connect(&port.direct).await.is_err() {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let listener = TcpListener::bind(&port.advertised).await?;
            loop {
                let (stream, source) = tokio::select! {
                    biased;
                    () = self.cluster.until(|| !is_open()) => break,
                    accepted = listener.accept() => accepted?,
                };
                let ports = (source.port(), listener.local_addr()?.port());
                let Some(from) = self.identify(from, ports)? else { continue };
                let (relay, address) = (Rc::clone(&self), port.direct.clone());
                self.cluster.spawn(async move {
                    // Both ends learn of an error when their connection is closed.
                    let _ = relay.connect(stream, &address, (from, Party::Member(to))).await;
                    Ok(())
                });
            }
        }
    }

    /// Who has opened a connection; `None` if a member has closed it again.
    fn identify(&self, party: Party, (from, to): (u16, u16)) -> io::Result<Option<Party>> {
        if party == Party::Client || self.cluster.run.need(Mechanism::Links).is_none() {
            return Ok(Some(party));
        }
        let Some(socket) = SocketName::find(from, to)? else { return Ok(None) };
        let mut pids = self.cluster.members.iter().map(|member| member.borrow().pid());
        Ok(pids.position(|pid| pid.is_some_and(|pid| socket.is_open_in(pid))).map(Party::Member))
    }

    async fn connect(&self, mut near: TcpStream, to: &str, forth: Direction) -> io::Result<()> {
        let back = (forth.1, forth.0);
        let handshake = self.cluster.until(|| self.passes(forth) && self.passes(back));
        timeout(DIAL_TIMEOUT, handshake).await?;
        let mut far = TcpStream::connect(to).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
        tokio::try_join!(self.copy(from_near, to_far, forth), self.copy(from_far, to_near, back))?;
        Ok(())
    }

    /// Copies one direction of a connection. Its end, too, arrives only over a link that works.
    async fn copy(
        &self,
        mut source: ReadHalf<'_>,
        mut sink: WriteHalf<'_>,
        way: Direction,
    ) -> io::Result<()> {
        let (window, mut in_flight) = mpsc::channel(WINDOW_CHUNKS);
        let send = async move {
            let (mut queue, mut buffer) = (LinkQueue::default(), vec![0; CHUNK_BYTES]);
            while let Ok(bytes @ 1..) = source.read(&mut buffer[..self.chunk_bytes(way)]).await {
                let (arrival, faults) = self.transmit(&mut queue, bytes, way).await;
                let chunk = (arrival, faults, buffer[..bytes].to_vec());
                window.send(chunk).await.map_err(io::Error::other)?;
            }
            Ok(())
        };
        let deliver = async {
            while let Some((arrival, faults, bytes)) = in_flight.recv().await {
                self.wait(arrival, way, faults).await;
                self.cluster.until(|| self.passes(way)).await;
                if let Err(reset) = sink.write_all(&bytes).await {
                    self.cluster.until(|| self.passes((way.1, way.0))).await;
                    return Err(reset);
                }
            }
            self.cluster.until(|| self.passes(way)).await;
            sink.shutdown().await
        };
        tokio::try_join!(biased; send, deliver).map(drop)
    }

    /// Waits until bytes have left. Returns when they arrive, and under which faults.
    async fn transmit(
        &self,
        queue: &mut LinkQueue,
        bytes: usize,
        way: Direction,
    ) -> (Instant, LinkFaults) {
        let send = |queue: &mut LinkQueue, faults| {
            if faults == LinkFaults::default() {
                // No backlog outlives its fault.
                *queue = LinkQueue::default();
            }
            queue.send(self.cluster.now(), bytes, faults, &mut self.random.borrow_mut())
        };
        loop {
            let faults = self.faults(way);
            let narrow = LinkFaults { bandwidth: faults.bandwidth, ..LinkFaults::default() };
            let left = send(self.bottlenecks.borrow_mut().entry(way).or_default(), narrow);
            self.wait(left.unwrap_or_default(), way, faults).await;
            match send(queue, LinkFaults { bandwidth: None, ..faults }) {
                Some(arrival) => return (arrival, faults),
                None => self.cluster.until(|| self.faults(way) != faults).await,
            }
        }
    }

    /// Waits until a time, or until the faults that demand the wait have changed.
    async fn wait(&self, time: Instant, way: Direction, faults: LinkFaults) {
        let left = time.since(self.cluster.now());
        if !left.is_zero() {
            let _ = timeout(left, self.cluster.until(|| self.faults(way) != faults)).await;
        }
    }

    fn chunk_bytes(&self, way: Direction) -> usize {
        let turn = self.faults(way).bandwidth.unwrap_or(u64::MAX) / TURNS_PER_SECOND;
        usize::try_from(turn).unwrap_or(usize::MAX).clamp(SMALL_PACKET_BYTES + 1, CHUNK_BYTES)
    }

    fn is_cut_off(&self, member: usize) -> bool {
        let mut peers = self.cluster.voters().into_iter().filter(|peer| *peer != member);
        !peers.any(|peer| self.passes((Party::Member(member), Party::Member(peer))))
    }

    fn passes(&self, way: Direction) -> bool {
        let faults = self.faults(way);
        !faults.is_cut && !faults.is_held
    }

    fn faults(&self, way: Direction) -> LinkFaults {
        let monitor = self.cluster.monitor.borrow();
        let is_isolated = |at| monitor.faults().member(at).is_isolated;
        match way {
            (Party::Member(from), Party::Member(to)) => {
                let link = monitor.faults().link(from, to);
                LinkFaults { is_cut: link.is_cut || is_isolated(from) || is_isolated(to), ..link }
            }
            (Party::Client, Party::Member(at)) | (Party::Member(at), Party::Client) => {
                let is_cut = is_isolated(at) || monitor.faults().member(at).blocks_clients;
                LinkFaults { is_cut, ..LinkFaults::default() }
            }
            _ => LinkFaults::default(),
        }
    }
}
