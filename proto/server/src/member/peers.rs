//! The listeners for peers, and the task that forwards requests to the leader. They run on shard 0,
//! beside the driver, and start before the first election.

use super::acceptor::serve_alone;
use super::autopilot::{Exchange, PeerHost};
use super::config::{LISTEN_PEER, Limits, Listen};
use super::links::serve_leader_calls;
use super::peer_reports::{MEMBERS_PATH, log_state, write_log_state};
use super::runtime::ServerRuntime;
use super::{BoxedService, Config, HttpServer};
use crate::node::LeaderCall;
use crate::peer::headers::PeerIdentity;
use crate::peer::{self, PeerInput};
use crate::{Handle, Services};
use keel_core::NodeId;
use keel_host::tls::Endpoint;
use keel_host::{BoxedTask, Failure, Host, Logger, Stop, Time, format_timestamp};
use prometheus::IntCounter;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The most connections of peers: each has two streams, posts and requests.
const CONNECTIONS: usize = 4096;
/// The timeout of a request to the leader, in addition to two election timeouts, as in etcd.
const LEADER_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What is needed to answer peers and to send them requests.
#[derive(Debug)]
pub(super) struct PeerServices {
    /// What this member tells its peers about itself.
    pub(super) me: PeerIdentity,
    /// The handle to the node.
    pub(super) handle: Handle,
    /// Members that are known before this member's log names them.
    pub(super) initial_peers: BTreeSet<NodeId>,
    /// The channel for events from peers.
    pub(super) inputs: mpsc::Sender<PeerInput>,
    /// Requests to the leader.
    pub(super) leader_calls: mpsc::Receiver<LeaderCall>,
    /// The version that the member reports, if that is not its own.
    pub(super) version: Option<String>,
}

impl PeerServices {
    /// Starts the listeners and returns. They serve until the server stops.
    pub(super) async fn listen<R: ServerRuntime>(
        self,
        peer_host: &PeerHost<R>,
        config: &Config,
        (services, autopilot): (&Services, Option<Rc<Exchange<R>>>),
        logger: &Logger,
        stop: &Stop,
    ) -> Result<(), Failure> {
        let (host, handle) = (&peer_host.runtime, self.handle.clone());
        let answers = self.answer(peer_host, config, services);
        let service = BoxedService::new(move |request| {
            let log = (request.uri().path() == MEMBERS_PATH).then(|| log_state(&handle));
            let answers = answers.clone();
            async move {
                let mut response = answers.answer(request).await;
                if let Some(log) = log {
                    write_log_state(log, response.headers_mut());
                }
                response
            }
        });
        let service = match autopilot {
            Some(exchange) => exchange.before(service),
            None => service,
        };
        for listen in &config.listen_peer {
            host.spawn_boxed(open_port(host, config, listen, &service, logger, stop).await?);
            let fields = [("address", listen.addr.to_string().into())];
            logger.info("serving peer traffic", &fields);
        }
        Ok(())
    }

    /// Starts the task that forwards requests to the leader. Returns the server for peers.
    fn answer<H: Host>(self, host: &H, config: &Config, services: &Services) -> peer::PeerServer {
        let PeerServices {
            me,
            handle,
            initial_peers: introduced,
            inputs,
            leader_calls: asks,
            version,
        } = self;
        let patience = LEADER_REQUEST_TIMEOUT + config.node.election * 2;
        host.spawn(serve_leader_calls(host.clone(), me.clone(), handle, asks, patience));
        let time = host.time().clone();
        let date = Box::new(move || format_timestamp(time.unix()));
        peer::PeerServer::new(me, services, introduced, inputs, date).reporting(version)
    }
}

/// The peer ports of a member that has no log yet.
pub(super) trait EarlyPorts {
    /// Does the member's work while a service has the ports. They are closed when this returns.
    async fn while_serving<T>(
        &self,
        config: &Config,
        logger: &Logger,
        service: BoxedService,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure>;
}

/// Those of a host that cannot listen.
pub(super) struct NoPorts;

impl EarlyPorts for NoPorts {
    async fn while_serving<T>(
        &self,
        _: &Config,
        _: &Logger,
        _: BoxedService,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        Ok(work.await)
    }
}

impl<R: ServerRuntime> EarlyPorts for R {
    async fn while_serving<T>(
        &self,
        config: &Config,
        logger: &Logger,
        service: BoxedService,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let (closed, mut ports) = (Stop::new(), Vec::new());
        for listen in &config.listen_peer {
            ports.push(open_port(self, config, listen, &service, logger, &closed).await?);
        }
        let mut work = pin!(work);
        let both = poll_fn(|cx| {
            ports.retain_mut(|port| port.as_mut().poll(cx).is_pending());
            work.as_mut().poll(cx)
        });
        let done = both.await;
        // Peers keep their connections, and must not get this service's answers there for ever.
        closed.trigger();
        Ok(done)
    }
}

/// Listens on an address for peers. Returns the task that serves it.
async fn open_port<R: ServerRuntime>(
    host: &R,
    config: &Config,
    listen: &Listen,
    service: &BoxedService,
    logger: &Logger,
    stop: &Stop,
) -> Result<BoxedTask, Failure> {
    let listener = host.listen(&listen.addr).await;
    let listener = listener.map_err(|error| listen.refused(LISTEN_PEER, &error))?;
    let server = HttpServer {
        answer: service.clone().into_handler(),
        limits: Limits::default(),
        host: host.clone(),
        connections: CONNECTIONS,
        traffic: unread_counters()?,
        tls: config.acceptor(listen, Endpoint::Peer)?,
        logger: logger.clone(),
        stop: stop.clone(),
    };
    Ok(Box::pin(serve_alone(server, listener)))
}

/// Byte counters that are not exported: traffic between members is counted by peer instead.
///
/// # Errors
///
/// None in practice: the metric's name is valid.
pub fn unread_counters() -> Result<(IntCounter, IntCounter), Failure> {
    let counter = || IntCounter::new("peers", "Nobody reads this one.");
    let fail = |error: prometheus::Error| Failure::new(error.to_string());
    Ok((counter().map_err(fail)?, counter().map_err(fail)?))
}
