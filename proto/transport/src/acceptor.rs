//! Accepts connections and serves them, one task each, on the shard that has the fewest.

use crate::admission::Admission;
use crate::balancer::{AcceptedConnection, AssignedConnection, ConnectionLimit, ShardConnections};
use crate::connection::{ClientConnection, Transport};
use crate::gate::{Classify, Gate, Gated};
use crate::listener::Listener;
use crate::page_turns::PageTurns;
use crate::seats::Seats;
use crate::service::Service;
use crate::write_batch::batch_writes;
use hyper_util::rt::TokioIo;
use keel_host::tls::Acceptor;
use keel_host::{BoxedTask, Failure, Host, Logger, LoopBudget, Stop, Time};
use prometheus::IntCounter;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// Assigned connections that are started in a row before the thread's other tasks run: as many as
/// are accepted in one turn.
const ARRIVALS_PER_YIELD: usize = 128;

/// The shortest and the longest pause after a failed accept, doubling each time: a lack of file
/// descriptors, for example, passes.
const ACCEPT_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// A listener, and the connections that were accepted before it.
type Arrivals<L> = (L, Vec<(<L as Listener>::Socket, SocketAddr)>);

/// Serves the connections of one listener on one shard.
pub struct PortServer<H> {
    pub host: H,
    /// Spawns the task of a connection.
    pub spawn: fn(&H, BoxedTask),
    /// Whether the executor interrupts a task that always finds work.
    pub interrupts_loops: bool,
    pub transport: Transport,
    pub classify: Classify,
    /// Secures the connections, if the listener uses TLS. It may be optional.
    pub tls: Option<Acceptor>,
    /// The approximate number of connections that are served at once. Half as many may be in a handshake.
    pub connections: usize,
    pub admission: Admission,
    /// Count the bytes received and sent.
    pub traffic: (IntCounter, IntCounter),
    pub logger: Logger,
    pub stop: Stop,
}

/// Closes the connections that are still open when the future of [`PortServer::serve`] is dropped.
struct ConnectionCutter(Stop);

impl Drop for ConnectionCutter {
    fn drop(&mut self) {
        self.0.trigger();
    }
}

impl<H: Host> PortServer<H> {
    /// Accepts connections until the server stops, and serves those that are assigned to this shard.
    /// Then it waits until every connection has ended. The caller limits that wait: dropping the future
    /// closes the connections that are still open. Without a port another task accepts.
    ///
    /// `service` is told a client's address, and the name in its certificate.
    pub async fn serve<L: Listener, S: Service>(
        self,
        port: Option<Arrivals<L>>,
        mut share: ShardConnections<L::Socket>,
        service: impl Fn(&str, Option<&str>) -> S + Clone + 'static,
    ) {
        let (server, limit) = (Rc::new(self), share.limit.clone());
        let cutter = ConnectionCutter(Stop::new());
        let turns = Rc::new(PageTurns::new());
        let giver = Rc::clone(&turns);
        let _giver = server.host.spawn_guarded(async move { giver.give().await });
        let begin = |AssignedConnection { socket, peer, slot }| {
            let stream = match L::serve(socket) {
                Ok(stream) => stream,
                Err(error) => return server.log_accept_error(&error),
            };
            let (serving, service, cut) = (Rc::clone(&server), service.clone(), cutter.0.clone());
            let seat = limit.seats.as_ref().map(Seats::take);
            let gate = Rc::new(Gate::new(server.classify, Rc::clone(&turns), seat));
            let task = async move {
                let (stream, batch) = batch_writes(stream, serving.traffic.clone());
                let peer = peer.to_string();
                let connection = serving.connection(&peer);
                let service = |certificate: Option<&str>| Gated {
                    gate: Rc::clone(&gate),
                    service: Rc::new(service(&peer, certificate)),
                };
                tokio::select! {
                    biased;
                    () = cut.triggered() => {}
                    () = connection.serve(TokioIo::new(stream), service, move |cx| batch.send(cx)) => {}
                    () = gate.evicted(serving.host.time()) => {}
                }
                drop(connection);
                drop(slot);
            };
            (server.spawn)(&server.host, Box::pin(task));
        };
        {
            let mut accepting = pin!(server.accept(port, &limit));
            let mut budget =
                LoopBudget::new((!server.interrupts_loops).then_some(ARRIVALS_PER_YIELD));
            loop {
                tokio::select! {
                    biased;
                    () = server.stop.triggered() => break,
                    arrival = next_arrival(share.next(), accepting.as_mut()) => begin(arrival),
                }
                budget.spend().await;
            }
        }
        loop {
            tokio::select! {
                biased;
                // Another shard may have assigned it before it saw the stop. The connection is told to
                // shut down.
                arrival = share.next() => begin(arrival),
                () = limit.wait_until_empty() => return,
            }
        }
    }

    fn connection<'a>(&'a self, peer: &'a str) -> ClientConnection<'a, H::Time> {
        ClientConnection {
            transport: &self.transport,
            tls: self.tls.as_ref(),
            // The other half stays for clients that are authorized, at all listeners together.
            handshakes_max: self.connections.div_ceil(2),
            peer,
            account: self.admission.open(peer),
            time: self.host.time(),
            logger: &self.logger,
            stop: &self.stop,
        }
    }

    /// Accepts connections without an end, and assigns them to shards. It is dropped only together with
    /// the listener.
    async fn accept<L: Listener>(
        &self,
        port: Option<Arrivals<L>>,
        limit: &ConnectionLimit<L::Socket>,
    ) -> Infallible {
        let Some((mut listener, waiting)) = port else { pending::<!>().await };
        for (socket, peer) in waiting {
            let permit = limit.acquire_permit().await;
            let slot = self.admission.connection_slot(&limit.own_slots).await;
            limit.admit(AcceptedConnection { socket, peer, permit, slot });
        }
        let mut failed = 0;
        loop {
            let permit = limit.acquire_permit().await;
            match listener.accept().await {
                Ok((socket, peer)) => {
                    failed = 0;
                    // Not before the accept, or idle listeners would keep slots from busy ones.
                    let slot = self.admission.connection_slot(&limit.own_slots).await;
                    limit.admit(AcceptedConnection { socket, peer, permit, slot });
                }
                Err(error) => self.pause_after_accept_error(error, &mut failed).await,
            }
        }
    }

    /// Handles a failed accept: pauses, longer after each consecutive failure.
    async fn pause_after_accept_error(&self, error: io::Error, failed: &mut u32) {
        if error.kind() == io::ErrorKind::ConnectionAborted {
            return;
        }
        self.log_accept_error(&error);
        let pause = ACCEPT_PAUSE.0.saturating_mul(2_u32.saturating_pow(*failed));
        *failed += 1;
        self.host.time().sleep(ACCEPT_PAUSE.1.min(pause)).await;
    }

    fn log_accept_error(&self, error: &io::Error) {
        let error = error.to_string().into();
        self.logger.warn("cannot accept a client's connection", &[("error", error)]);
    }
}

/// Waits for a connection that this shard is to serve. The listener accepts meanwhile, after the
/// connections that wait already; what it accepts for this shard is served in the same turn.
async fn next_arrival<T>(
    arrival: impl Future<Output = T>,
    mut accepting: Pin<&mut impl Future<Output = Infallible>>,
) -> T {
    let mut arrival = pin!(arrival);
    poll_fn(|cx| {
        if let Poll::Ready(arrival) = arrival.as_mut().poll(cx) {
            return Poll::Ready(arrival);
        }
        let Poll::Pending = accepting.as_mut().poll(cx);
        arrival.as_mut().poll(cx)
    })
    .await
}

/// Byte counters that are not exported. Traffic between members, for example, is counted by peer instead.
///
/// # Errors
///
/// None in practice: the metric's name is valid.
pub fn unread_counters() -> Result<(IntCounter, IntCounter), Failure> {
    let counter = || IntCounter::new("peers", "Nobody reads this one.");
    let fail = |error: prometheus::Error| Failure::new(error.to_string());
    Ok((counter().map_err(fail)?, counter().map_err(fail)?))
}
