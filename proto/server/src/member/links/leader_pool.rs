//! The connections over which requests are forwarded to the leader.
//!
//! HTTP/1.1 carries one request at a time, and a client can make thousands over one connection. So a request needs one
//! of a fixed number of lanes, and only a lane can dial. Each kind of request has lanes of its own, because the leader
//! may hold some for seconds.

use keel_core::Instant;
use keel_host::http1::Connection;
use keel_host::{Host, Time};
use keel_transport::descriptors;
use std::cell::RefCell;
use std::io;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// This member sends one batch at a time, and relays those of its peers.
const BATCH_LANES: usize = 8;
const OTHER_LANES: usize = 4;
/// A lane carries one lookup, or one renewal for an etcd leader, in each round trip. So each of these kinds gets one of
/// so many descriptors, within this range.
const SINGLE_LANES_DIVISOR: usize = 16;
const SINGLE_LANES: (usize, usize) = (16, 512);
/// How long the connections of a burst are kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// What the requests in a lane ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneKind {
    Batch,
    Renewal,
    Lookup,
    Other,
}

pub(super) struct LeaderPool {
    /// By kind.
    lanes: [Semaphore; 4],
    idle: RefCell<IdleConnections>,
}

/// A lane dials only if none of these serves it, so there are never more than lanes.
#[derive(Default)]
struct IdleConnections {
    /// The URL that has answered last. Connections to a former leader are closed.
    url: String,
    /// Each with the time of its last use, the newest last.
    connections: Vec<(Connection, Instant)>,
}

/// The right to one connection.
pub(super) struct Lane<'a> {
    pool: &'a LeaderPool,
    _permit: SemaphorePermit<'a>,
}

impl LeaderPool {
    /// For a process with this limit of file descriptors.
    pub(super) fn new(limit: Option<u64>) -> LeaderPool {
        let single = (descriptors::left(limit, 0) / SINGLE_LANES_DIVISOR)
            .clamp(SINGLE_LANES.0, SINGLE_LANES.1);
        let lanes = [BATCH_LANES, single, single, OTHER_LANES].map(Semaphore::new);
        LeaderPool { lanes, idle: RefCell::default() }
    }

    /// Waits for a lane, in the order of arrival.
    pub(super) async fn lane(&self, kind: LaneKind) -> Lane<'_> {
        let permit = self.lanes[kind as usize].acquire().await.expect("nobody closes it");
        Lane { pool: self, _permit: permit }
    }

    pub(super) fn free_lanes(&self, kind: LaneKind) -> usize {
        self.lanes[kind as usize].available_permits()
    }

    /// Closes unused connections for ever, except for the last one.
    pub(super) async fn close_idle(&self, time: &impl Time) {
        loop {
            time.sleep(IDLE_TIMEOUT).await;
            let (now, connections) = (time.now(), &mut self.idle.borrow_mut().connections);
            let unused = connections.partition_point(|(_, used)| now.since(*used) >= IDLE_TIMEOUT);
            connections.drain(..unused.min(connections.len().saturating_sub(1)));
        }
    }
}

impl Lane<'_> {
    /// Runs an exchange on a connection to a URL. The connection is kept only if that succeeds.
    pub(super) async fn exchange<T>(
        &mut self,
        host: &impl Host,
        url: &str,
        exchange: impl AsyncFnOnce(&mut Connection) -> io::Result<T>,
    ) -> io::Result<T> {
        let kept = self.pool.idle.borrow_mut().take(url);
        let mut connection = match kept {
            Some(connection) => connection,
            None => Connection::open(host, url).await?,
        };
        let result = exchange(&mut connection).await?;
        self.pool.idle.borrow_mut().keep(url, connection, host.time().now());
        Ok(result)
    }
}

impl IdleConnections {
    fn take(&mut self, url: &str) -> Option<Connection> {
        if self.url != url {
            return None;
        }
        let newest = std::iter::from_fn(|| self.connections.pop());
        newest.map(|(connection, _)| connection).find(Connection::is_open)
    }

    fn keep(&mut self, url: &str, connection: Connection, now: Instant) {
        if self.url != url {
            *self = IdleConnections { url: url.to_owned(), connections: Vec::new() };
        }
        self.connections.push((connection, now));
    }
}
