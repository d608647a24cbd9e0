//! Assigns each connection to the shard with the fewest, whichever shard has accepted it.
//!
//! The kernel spreads connections by a hash of their addresses. Of ten clients eight may get the
//! same shard, and a single client may get another thread than the driver's, so that each of its
//! calls wakes two threads. So the first shard, on whose thread the driver runs, assigns all
//! connections:
//!
//! ```text
//!   shard 0..n  accept ──► shard 0: which has the fewest? ──► shard 0..n  serve
//! ```

use crate::admission::{Slot, Slots};
use crate::descriptors::FEW_CONNECTIONS;
use crate::seats::Seats;
use keel_host::yield_now;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most connections of a listener, whatever the limit of file descriptors.
const CONNECTIONS_MAX: u32 = 1 << 24;

/// Whether the first of so many shards serves no connections, because its driver limits the rate of writes. With
/// fewer, reads would lose more than writes gain.
pub fn has_dedicated_driver(shards: usize) -> bool {
    shards >= 4
}

/// An accepted connection.
#[derive(Debug)]
pub struct AcceptedConnection<S> {
    /// The socket, which the serving shard turns into a stream.
    pub socket: S,
    /// The client's address.
    pub peer: SocketAddr,
    /// The connection's permit, valid on every shard.
    pub permit: OwnedSemaphorePermit,
    /// Counts it among the connections of all listeners.
    pub slot: Slot,
}

/// A connection that this shard is to serve.
#[derive(Debug)]
pub(crate) struct AssignedConnection<S> {
    /// The socket, which this shard turns into a stream.
    pub(crate) socket: S,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// Held until the connection has ended.
    pub(crate) slot: ConnectionSlot,
}

/// Counts a connection for its shard until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    taken: Arc<[AtomicUsize]>,
    shard: usize,
    _room: (OwnedSemaphorePermit, Slot),
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.taken[self.shard].fetch_sub(1, Ordering::Relaxed);
    }
}

/// The connection limit of a listener, common to all shards.
#[derive(Debug)]
pub struct ConnectionLimit<S> {
    accepted: mpsc::UnboundedSender<AcceptedConnection<S>>,
    permits: Arc<Semaphore>,
    /// Their number.
    most: u32,
    /// What it may hold whatever the other listeners do, so that probes and operators still get through.
    pub(crate) own_slots: Arc<Slots>,
    /// Set if the listener closes connections to stay below the limit.
    pub(crate) seats: Option<Seats>,
}

impl<S> Clone for ConnectionLimit<S> {
    fn clone(&self) -> ConnectionLimit<S> {
        let ConnectionLimit { accepted, permits, most, own_slots, seats } = self;
        ConnectionLimit {
            accepted: accepted.clone(),
            permits: Arc::clone(permits),
            most: *most,
            own_slots: Arc::clone(own_slots),
            seats: seats.clone(),
        }
    }
}

impl<S> ConnectionLimit<S> {
    /// Waits until one more connection may be accepted.
    ///
    /// # Panics
    ///
    /// Never: the semaphore is not closed.
    pub async fn acquire_permit(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.permits).acquire_owned().await.expect("nobody closes it")
    }

    /// Sends a connection to the shard that assigns it.
    pub fn admit(&self, accepted: AcceptedConnection<S>) {
        // If that shard has ended, the server is stopping.
        let _ = self.accepted.send(accepted);
    }

    /// Waits until every connection has ended, on all shards.
    ///
    /// # Panics
    ///
    /// Never: the semaphore is not closed.
    pub async fn wait_until_empty(&self) {
        drop(self.permits.acquire_many(self.most).await.expect("nobody closes it"));
    }
}

/// One shard's part in the connections of a listener.
#[derive(Debug)]
pub struct ShardConnections<S> {
    /// The approximate number of connections that this shard serves at once if all listeners are in
    /// equal use.
    pub connections: usize,
    /// The limit for all shards together.
    pub limit: ConnectionLimit<S>,
    /// The connections that this shard is to serve.
    arrivals: mpsc::UnboundedReceiver<AssignedConnection<S>>,
    /// Assigns all connections; on the first shard only.
    queue: Option<ShardQueue<S>>,
}

#[derive(Debug)]
struct ShardQueue<S> {
    accepted: mpsc::UnboundedReceiver<AcceptedConnection<S>>,
    /// The connections that are assigned next.
    next: Vec<AcceptedConnection<S>>,
    /// The number of connections of each shard.
    taken: Arc<[AtomicUsize]>,
    shards: Vec<mpsc::UnboundedSender<AssignedConnection<S>>>,
}

impl<S> ShardQueue<S> {
    /// Assigns connections for ever; dropping the future loses none.
    async fn work(&mut self) {
        while self.accepted.recv_many(&mut self.next, usize::MAX).await > 0 {
            // A client that reconnects has closed its old connection just before, which should end
            // first. All waiting connections share this yield, since it takes some milliseconds
            // when many connect. With a single shard there is no choice, so nothing waits.
            if self.shards.len() > 1 {
                yield_now().await;
            }
            self.assign_waiting();
        }
    }

    /// Sends each waiting connection to the shard with the fewest, the first among equals.
    fn assign_waiting(&mut self) {
        let first = usize::from(has_dedicated_driver(self.shards.len()));
        for AcceptedConnection { socket, peer, permit, slot } in self.next.drain(..) {
            let count = |shard: &usize| self.taken[*shard].load(Ordering::Relaxed);
            let shard = (first..self.shards.len()).min_by_key(count).expect("there is a shard");
            self.taken[shard].fetch_add(1, Ordering::Relaxed);
            let slot =
                ConnectionSlot { taken: Arc::clone(&self.taken), shard, _room: (permit, slot) };
            // If that shard has ended, the server is stopping.
            let _ = self.shards[shard].send(AssignedConnection { socket, peer, slot });
        }
    }
}

impl<S> ShardConnections<S> {
    /// The next connection that this shard is to serve; dropping the future loses none.
    pub(crate) async fn next(&mut self) -> AssignedConnection<S> {
        let arrivals = &mut self.arrivals;
        let arrival = match &mut self.queue {
            None => arrivals.recv().await,
            Some(queue) => {
                queue.assign_waiting();
                tokio::select! {
                    biased;
                    // Polled first, so that a connection for this shard is served in the same turn.
                    () = queue.work() => None,
                    arrival = arrivals.recv() => arrival,
                }
            }
        };
        match arrival {
            Some(arrival) => arrival,
            // The first shard has ended and assigns no connections any more.
            None => pending().await,
        }
    }
}

/// The parts of all shards in one listener, with at most about this many connections each.
#[must_use]
pub fn new_shard_connections<S>(shards: usize, connections: usize) -> Vec<ShardConnections<S>> {
    let most = u32::try_from(shards.saturating_mul(connections)).unwrap_or(u32::MAX);
    with_permits(shards, most.min(CONNECTIONS_MAX), connections)
}

/// The parts of all shards in a peer port with about this many connections in all, of which raft's are reserved.
#[must_use]
pub fn new_peer_connections<S>(shards: usize, connections: usize) -> Vec<ShardConnections<S>> {
    let mut shares = new_shard_connections(shards, connections.div_ceil(shards));
    let seats = Seats::new(connections);
    shares.iter_mut().for_each(|share| share.limit.seats = Some(seats.clone()));
    shares
}

fn with_permits<S>(shards: usize, most: u32, connections: usize) -> Vec<ShardConnections<S>> {
    let (shards, arrivals): (Vec<_>, Vec<_>) =
        (0..shards).map(|_| mpsc::unbounded_channel()).unzip();
    let (sender, accepted) = mpsc::unbounded_channel();
    let taken = shards.iter().map(|_| AtomicUsize::new(0)).collect();
    let mut queue = Some(ShardQueue { accepted, next: Vec::new(), taken, shards });
    let limit = ConnectionLimit {
        accepted: sender,
        own_slots: Slots::new(FEW_CONNECTIONS),
        seats: None,
        permits: Arc::new(Semaphore::new(most as usize)),
        most,
    };
    let share = |arrivals| ShardConnections {
        connections,
        limit: limit.clone(),
        arrivals,
        queue: queue.take(),
    };
    arrivals.into_iter().map(share).collect()
}

/// The parts of each shard in every listener, for about so many connections in all. Only their admission limits
/// them: clients often use just one listener.
#[must_use]
pub fn shares<S>(
    shards: usize,
    listeners: usize,
    connections: usize,
) -> Vec<Vec<ShardConnections<S>>> {
    let spread = |_| {
        with_permits(
            shards,
            CONNECTIONS_MAX,
            connections.min(CONNECTIONS_MAX as usize).div_ceil(shards * listeners),
        )
    };
    let mut spreads: Vec<_> = (0..listeners).map(spread).map(Vec::into_iter).collect();
    (0..shards).map(|_| spreads.iter_mut().filter_map(Iterator::next).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => Some(done),
            Poll::Pending => None,
        }
    }

    fn accept(share: &ShardConnections<u16>, number: u16) {
        let room = now(share.limit.acquire_permit()).expect("there is room");
        let peer = ([127, 0, 0, 1], number).into();
        share.limit.admit(AcceptedConnection {
            socket: number,
            peer,
            permit: room,
            slot: Slot::default(),
        });
    }

    /// Accepts connections on alternating shards, and returns the shards that serve them.
    fn come(shares: &mut [ShardConnections<u16>], count: u16) -> Vec<(usize, ConnectionSlot)> {
        let one = |number| {
            accept(&shares[usize::from(number) % shares.len()], number);
            // Each time the first shard is polled it gets further, and its future is dropped.
            let mut all = (0..shares.len()).cycle().take(3 * shares.len());
            let found = all.find_map(|at| now(shares[at].next()).map(|arrival| (at, arrival)));
            let (shard, AssignedConnection { socket, peer, slot }) =
                found.expect("it arrives somewhere");
            assert_eq!((socket, peer.port()), (number, number));
            (shard, slot)
        };
        (0..count).map(one).collect()
    }

    fn shards(seats: &[(usize, ConnectionSlot)]) -> Vec<usize> {
        seats.iter().map(|(shard, _)| *shard).collect()
    }

    #[test]
    fn the_first_goes_to_the_driver_and_each_later_one_where_the_fewest_are() {
        let mut shares = new_shard_connections(3, 10);
        let mut seats = come(&mut shares, 7);
        assert_eq!(shards(&seats), [0, 1, 2, 0, 1, 2, 0]);
        seats.retain(|(shard, _)| *shard != 1);
        assert_eq!(shards(&come(&mut shares, 2)), [1, 1]);
    }

    #[test]
    fn among_four_shards_the_driver_has_its_own() {
        assert_eq!(shards(&come(&mut new_shard_connections(4, 10), 5)), [1, 2, 3, 1, 2]);
    }

    #[test]
    fn who_comes_again_gets_the_place_that_he_left() {
        let mut shares = new_shard_connections(2, 10);
        let old = come(&mut shares, 1);
        accept(&shares[1], 9);
        assert!(now(shares[0].next()).is_none(), "the others have their turn first");
        drop(old);
        assert_eq!(now(shares[0].next()).expect("it is placed now").socket, 9);
    }

    #[test]
    fn who_come_together_wait_for_one_turn_of_the_others() {
        let mut shares = new_shard_connections(2, 10);
        (1..=4).for_each(|number| accept(&shares[0], number));
        assert!(now(shares[0].next()).is_none(), "the others have their turn first");
        let placed =
            [0, 1, 0, 1].map(|at| now(shares[at].next()).expect("it is placed now").socket);
        assert_eq!(placed, [1, 2, 3, 4]);
    }

    #[test]
    fn where_there_is_one_shard_nobody_waits_for_a_place() {
        let mut shares = new_shard_connections(1, 10);
        accept(&shares[0], 1);
        assert_eq!(now(shares[0].next()).expect("it is placed at once").socket, 1);
    }

    #[test]
    fn all_shards_together_have_room_for_so_many() {
        let mut shares = new_shard_connections(2, 2);
        let mut seats = come(&mut shares, 4);
        assert!(now(shares[1].limit.acquire_permit()).is_none());
        seats.pop();
        drop(now(shares[1].limit.acquire_permit()).expect("one has left"));
        assert!(now(shares[0].limit.wait_until_empty()).is_none(), "three are still there");
        seats.clear();
        now(shares[0].limit.wait_until_empty()).expect("nobody is left");
        now(shares[1].limit.wait_until_empty()).expect("the other shard sees it, too");
    }
}
