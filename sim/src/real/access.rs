//! How gRPC clients reach the members.

use super::cluster::{POLL_INTERVAL, RealCluster};
use crate::availability::Monitor;
use crate::grpc_client::{Connection, Testbed, Workload, send_call};
use crate::history::{Call, History, Outcome};
use crate::scenario::Knobs;
use keel_core::Instant;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// The timeout of requests that are not part of the load.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(super) enum Route {
    /// Through the faults of the network.
    Relay,
    /// Around them, for operators and checks.
    Direct,
    /// Through Go's client at this address, which chooses the member.
    Go(String),
    /// Through a Go client for each stream. At the n-th address it begins with the n-th member.
    GoSessions(Rc<[String]>),
}

/// The routes of a scenario's load.
pub(super) struct LoadRoutes {
    pub(super) clients: Route,
    pub(super) sessions: Route,
}

#[derive(Clone)]
pub(super) struct ClusterAccess {
    pub(super) cluster: Rc<RealCluster>,
    pub(super) route: Route,
}

impl ClusterAccess {
    /// Makes requests on a new connection, within a timeout.
    pub(super) async fn request<T>(
        &self,
        member: usize,
        send: impl AsyncFnOnce(Connection) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let response = timeout(REQUEST_TIMEOUT, send(Connection::open(self, member).await?)).await;
        response.map_err(|_| Status::deadline_exceeded("no response"))?
    }

    pub(super) async fn call(&self, member: usize, call: &Call) -> Result<Outcome, Status> {
        self.request(member, async |it| send_call(it, call, REQUEST_TIMEOUT).await).await
    }

    /// Waits until a linearizable read succeeds.
    pub(super) async fn until_served(&self, member: usize) {
        while self.call(member, &Call::Get { key: String::from("probe") }).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Testbed for ClusterAccess {
    type Stream = TcpStream;

    const KEEPALIVE: Option<Duration> = None;

    async fn dial(&self, member: usize) -> io::Result<TcpStream> {
        let port = self.cluster.members[member].borrow().client.clone();
        let address = match &self.route {
            Route::Relay => &port.advertised,
            Route::Direct => &port.direct,
            Route::Go(address) => address,
            Route::GoSessions(addresses) => &addresses[member],
        };
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true).map(|()| stream)
    }

    fn endpoints(&self) -> Vec<usize> {
        self.cluster.voters()
    }

    fn is_balanced(&self) -> bool {
        matches!(self.route, Route::Go(_))
    }

    fn now(&self) -> Instant {
        self.cluster.now()
    }

    fn is_quiescent(&self) -> bool {
        self.cluster.is_quiescent.get()
    }

    fn knobs(&self) -> &Knobs {
        self.cluster.knobs()
    }

    fn monitor(&self) -> &RefCell<Monitor> {
        &self.cluster.monitor
    }

    fn history(&self) -> &RefCell<History> {
        &self.cluster.history
    }

    fn workload(&self) -> &Workload {
        &self.cluster.workload
    }
}
