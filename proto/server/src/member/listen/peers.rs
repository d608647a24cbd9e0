//! The listeners for peers, and the task that forwards requests to the leader. They run on shard 0,
//! beside the driver, and start before the first election.
//!
//! Where the driver has its thread to itself, the other shards serve the connections. Shard 0 still answers their few
//! requests, but does not encode, encrypt or send the endless responses that carry a leader's entries.

use super::http_server::{HttpServer, serve};
use super::remote_service::RemoteService;
use super::shadow_port;
use crate::api::page_response;
use crate::member::autopilot::{Exchange, PeerHost};
use crate::member::config::{Config, LISTEN_PEER, Limits, Listen};
use crate::member::links::member_list::{MEMBERS_PATH, log_state, own_urls, write_log_state};
use crate::member::links::{ReaderQueue, SharedRoutes, route_leader_calls};
use crate::member::runtime::{ServerRuntime, Socket};
use crate::member::service::BoxedService;
use crate::node::LeaderCall;
use crate::peer::headers::{PeerIdentity, sender_id};
use crate::peer::{self, PeerInput};
use crate::{Handle, Services};
use http::StatusCode;
use http::header::ORIGIN;
use keel_core::NodeId;
use keel_host::tls::Endpoint;
use keel_host::{BoxedTask, Failure, Host, Logger, Stop, TaskGuard, Time, format_timestamp};
use keel_transport::acceptor::unread_counters;
use keel_transport::balancer::{ShardConnections, new_peer_connections};
use keel_transport::descriptors;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;

/// A peer port may take one of so many descriptors, within this range.
const CONNECTIONS_DIVISOR: usize = 2;
const CONNECTIONS: (usize, usize) = (256, 4096);
/// The timeout of a request to the leader, in addition to two election timeouts, as in etcd.
const LEADER_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What is needed to answer peers and to send them requests.
#[derive(Debug)]
pub(in crate::member) struct PeerServices {
    /// What this member tells its peers about itself.
    pub(in crate::member) me: PeerIdentity,
    /// The handle to the node.
    pub(in crate::member) handle: Handle,
    /// Members that are known before this member's log names them.
    pub(in crate::member) initial_peers: BTreeSet<NodeId>,
    /// The channel for events from peers.
    pub(in crate::member) inputs: mpsc::Sender<PeerInput>,
    /// Requests to the leader.
    pub(in crate::member) leader_calls: mpsc::Receiver<LeaderCall>,
    /// Where those are sent.
    pub(in crate::member) routes: SharedRoutes,
    /// One for each further shard, if those serve peers.
    pub(in crate::member) readers: Vec<ReaderQueue>,
    /// The version that the member reports, if that is not its own.
    pub(in crate::member) version: Option<String>,
}

/// A further shard's part in the peers' connections.
pub(in crate::member) struct PeerConnections<R: ServerRuntime> {
    host: PeerHost<R>,
    service: RemoteService,
    readers: ReaderQueue,
    /// Its share of each listener's.
    shares: Vec<ShardConnections<Socket<R>>>,
    stop: Stop,
}

impl<R: ServerRuntime> PeerConnections<R> {
    /// Serves them on this thread, in a task that ends with the driver.
    pub(in crate::member) fn spawn(
        self,
        config: &Config,
        logger: &Logger,
    ) -> Result<TaskGuard, Failure> {
        let (host, service) = (&self.host.runtime, &self.service.into_service());
        let port = PeerPort { host, config, service, logger, stop: &self.stop };
        for (listen, share) in config.listen_peer.iter().zip(self.shares) {
            host.spawn_boxed(port.serve(listen, None, share)?);
        }
        Ok(host.spawn_guarded(self.readers.run(self.host.clone())))
    }
}

impl PeerServices {
    /// Starts the listeners, which serve until the server stops. Returns the parts of the shards from 1 on, if any.
    pub(in crate::member) async fn listen<R: ServerRuntime>(
        mut self,
        peer_host: &PeerHost<R>,
        config: &Config,
        (services, autopilot): (&Services, Option<Rc<Exchange>>),
        logger: &Logger,
        stop: &Stop,
        descriptors: Option<u64>,
    ) -> Result<Vec<PeerConnections<R>>, Failure> {
        let readers = std::mem::take(&mut self.readers);
        let host = &peer_host.runtime;
        let service = self.answer(&peer_host.erased(), config, services, descriptors);
        let service = match autopilot {
            Some(exchange) => exchange.before(service),
            None => service,
        };
        let remote = RemoteService::spawn(host, service.clone());
        let part = |readers| PeerConnections {
            host: peer_host.clone(),
            service: remote.clone(),
            readers,
            shares: Vec::new(),
            stop: stop.clone(),
        };
        let mut others: Vec<_> = readers.into_iter().map(part).collect();
        let port = PeerPort { host, config, service: &service, logger, stop };
        for listen in &config.listen_peer {
            host.spawn_boxed(port.open(listen, &mut others, descriptors).await?);
            let fields = [("address", listen.addr.to_string().into())];
            logger.info("serving peer traffic", &fields);
        }
        Ok(others)
    }

    /// Starts the task that forwards requests to the leader. Returns the service for peers.
    fn answer(
        self,
        host: &PeerHost,
        config: &Config,
        services: &Services,
        descriptors: Option<u64>,
    ) -> BoxedService {
        let PeerServices {
            me,
            handle,
            initial_peers: introduced,
            inputs,
            leader_calls: asks,
            routes,
            version,
            ..
        } = self;
        let patience = LEADER_REQUEST_TIMEOUT + config.node.election * 2;
        let missing_names = routes.missing_names.clone();
        let calls = route_leader_calls(
            host.clone(),
            me.clone(),
            handle.clone(),
            asks,
            patience,
            routes,
            descriptors,
        );
        host.spawn(calls);
        let time = host.time().clone();
        let date = Box::new(move || format_timestamp(time.unix()));
        let answers = peer::PeerServer::new(me.clone(), services, introduced, inputs, date)
            .reporting(version);
        let own_urls = own_urls(config);
        let service = BoxedService::new(move |request| {
            if let Some(caller) = sender_id(request.headers()) {
                missing_names.forget(caller);
            }
            let log = (request.uri().path() == MEMBERS_PATH)
                .then(|| (log_state(&handle), own_urls.clone()));
            let answers = answers.clone();
            async move {
                let mut response = answers.answer(request).await;
                if let Some((log, own_urls)) = log {
                    write_log_state(log, &own_urls, response.headers_mut());
                }
                response
            }
        });
        shadow_port::guard(service, services.context(), host.runtime.clone(), me)
    }
}

/// The peer ports of a member that has no log yet.
pub(in crate::member) trait EarlyPorts {
    /// Does the member's work while a service has the ports. They are closed when this returns.
    async fn while_serving<T>(
        &self,
        config: &Config,
        logger: &Logger,
        service: BoxedService,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure>;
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
        let port = PeerPort { host: self, config, service: &service, logger, stop: &closed };
        for listen in &config.listen_peer {
            ports.push(port.open(listen, &mut [], None).await?);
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

/// What one thread needs to serve peers.
struct PeerPort<'a, R> {
    host: &'a R,
    config: &'a Config,
    service: &'a BoxedService,
    logger: &'a Logger,
    stop: &'a Stop,
}

impl<R: ServerRuntime> PeerPort<'_, R> {
    /// Listens on an address, and gives the other shards their shares. Returns the task that accepts.
    async fn open(
        &self,
        listen: &Listen,
        others: &mut [PeerConnections<R>],
        descriptors: Option<u64>,
    ) -> Result<BoxedTask, Failure> {
        let listener = self.host.listen(&listen.addr).await;
        let listener = listener.map_err(|error| listen.refused(LISTEN_PEER, &error))?;
        let connections = (descriptors::left(descriptors, 0) / CONNECTIONS_DIVISOR)
            .clamp(CONNECTIONS.0, CONNECTIONS.1);
        let mut shares = new_peer_connections(1 + others.len(), connections);
        // From the last shard down, since the first clients go to the first ones.
        for (other, share) in others.iter_mut().rev().zip(shares.drain(1..)) {
            other.shares.push(share);
        }
        self.serve(listen, Some(listener), shares.remove(0))
    }

    fn serve(
        &self,
        listen: &Listen,
        listener: Option<R::Listener>,
        share: ShardConnections<Socket<R>>,
    ) -> Result<BoxedTask, Failure> {
        let server = HttpServer {
            answer: without_web_pages(self.service.clone()).into_handler(),
            limits: Limits::default(),
            host: self.host.clone(),
            connections: share.connections,
            traffic: unread_counters()?,
            tls: self.config.acceptor(listen, Endpoint::Peer)?,
            logger: self.logger.clone(),
            stop: self.stop.clone(),
        };
        let port = listener.map(|listener| (listener, Vec::new()));
        Ok(Box::pin(serve(server, peer::server::classify, port, share)))
    }
}

/// No member or tool names an origin. A web page does, and could otherwise promote a learner or delete a quarantined copy
/// on the machine of its reader.
fn without_web_pages(service: BoxedService) -> BoxedService {
    let service = service.into_handler();
    BoxedService::for_clients(move |request, client| {
        let response = (!request.headers().contains_key(ORIGIN)).then(|| service(request, client));
        async move {
            let Some(response) = response else {
                let text = "web pages may not call the peer port\n";
                return page_response(StatusCode::FORBIDDEN, "text/plain; charset=utf-8", text);
            };
            response.await
        }
    })
}
