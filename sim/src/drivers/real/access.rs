//! How gRPC clients reach the members.

use super::cluster::RealCluster;
use crate::clients::black_box::{BlackBox, POLL_INTERVAL};
use crate::clients::grpc::{Testbed, Workload};
use crate::judge::availability::Monitor;
use crate::language::Knobs;
use crate::run::Violation;
use crate::run::history::{Call, History};
use keel_core::Instant;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use tokio::net::TcpStream;
use tokio::time::sleep;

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
    /// Waits until a linearizable read succeeds.
    pub(super) async fn until_served(&self, member: usize) {
        while self.call(member, &Call::Get { key: String::from("probe") }).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Testbed for ClusterAccess {
    type Stream = TcpStream;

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
        let voters = self.cluster.voters();
        // Nobody owes service at a member that stays isolated.
        let is_owed = |at: &usize| !(self.is_quiescent() && self.cluster.faults(*at).is_isolated);
        let owed = Vec::from_iter(voters.iter().copied().filter(is_owed));
        if owed.is_empty() { voters } else { owed }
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

impl BlackBox for ClusterAccess {
    fn report(&self, violation: Violation) {
        self.cluster.report(violation);
    }

    async fn until_running(&self, member: usize) {
        self.cluster.until(|| self.cluster.runs(member)).await;
    }

    fn initial_revision(&self) -> i64 {
        self.cluster.initial_revision.get()
    }

    fn on_witnessed(&self, revision: i64) {
        self.cluster.witnessed.set(Some(revision));
    }
}
