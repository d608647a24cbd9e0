//! Joins what answers a listener's requests to the transport of its connections.

use super::early_ports::AdoptedPort;
use crate::Services;
use crate::admission::{Account, Admission};
use crate::api::{ConnectionRedirects, RequestBody, WebSocketCall, classify};
use crate::member::config::Limits;
use crate::member::runtime::{ServerRuntime, Socket};
use crate::telemetry::audit::ClientInfo;
use bytes::Bytes;
use http::{Extensions, Request, Response};
use keel_host::tls::Acceptor;
use keel_host::{Logger, Stop, Time};
use keel_transport::acceptor::PortServer;
use keel_transport::balancer::{ShardConnections, new_shard_connections};
use keel_transport::connection::Transport;
use keel_transport::control::ConnectionControl;
use keel_transport::frequent::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod};
use keel_transport::gate::Classify;
use keel_transport::service::Service;
use prometheus::IntCounter;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;

/// Answers the requests of a listener's clients.
pub trait Answer: Clone + 'static {
    /// Answers a request.
    fn answer(
        &self,
        request: Request<RequestBody>,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Response<Body>> + 'static;

    /// The services, if their calls can be made directly.
    fn services(&self) -> Option<&Services> {
        None
    }

    /// The services, if its connections end while they are unavailable.
    fn supervisor(&self) -> Option<&Services> {
        None
    }

    /// What its clients share with others.
    fn admission(&self) -> Admission {
        Admission::default()
    }
}

impl<A, F> Answer for A
where
    A: Fn(Request<RequestBody>, Arc<ClientInfo>) -> F + Clone + 'static,
    F: Future<Output = Response<Body>> + 'static,
{
    fn answer(
        &self,
        request: Request<RequestBody>,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        self(request, client)
    }
}

/// Serves the connections of one listener.
#[derive(Clone, Debug)]
pub struct HttpServer<H, A> {
    /// Answers one request of a client; each connection has a clone.
    pub answer: A,
    /// The limits of the transport.
    pub limits: Limits,
    /// The runtime, whose clock is for timeouts.
    pub host: H,
    /// The approximate number of connections that a shard serves at once if all listeners are in
    /// equal use. Half as many may be in a handshake.
    pub connections: usize,
    /// Count the bytes received and sent.
    pub traffic: (IntCounter, IntCounter),
    /// Secures the connections, if the listener uses TLS. It may be optional.
    pub tls: Option<Acceptor>,
    /// The log, for errors of connections.
    pub logger: Logger,
    /// Ends the connections.
    pub stop: Stop,
}

/// Serves a listener's connections on this shard: see [`PortServer::serve`].
pub(in crate::member) fn serve<R: ServerRuntime, A: Answer>(
    server: HttpServer<R, A>,
    classify: Classify,
    port: Option<AdoptedPort<R>>,
    share: ShardConnections<Socket<R>>,
) -> impl Future<Output = ()> {
    let HttpServer { answer, limits, host, connections, traffic, tls, logger, stop } = server;
    let server = PortServer {
        transport: Transport::new(
            limits.concurrent_streams,
            (limits.keepalive_interval, limits.keepalive_timeout),
            tls.is_some(),
            host.http_timer(),
            host.sends_dates(),
        ),
        classify,
        host,
        spawn: R::spawn_connection,
        interrupts_loops: R::INTERRUPTS_LOOPS,
        tls,
        connections,
        admission: answer.admission(),
        traffic,
        logger,
        stop,
    };
    server.serve(port, share, move |peer, certificate| {
        let client = Arc::new(ClientInfo::new(peer, certificate));
        let redirects = ConnectionRedirects::new(client.ip());
        ConnectionService { answer: answer.clone(), client, redirects }
    })
}

/// Accepts and serves connections where this shard is the only one.
///
/// # Panics
///
/// Never: a single shard has all connections.
pub async fn serve_alone<R, A>(server: HttpServer<R, A>, listener: R::Listener)
where
    R: ServerRuntime,
    A: Answer,
{
    let share = new_shard_connections(1, server.connections).pop().expect("this shard has all");
    serve(server, classify, Some((listener, Vec::new())), share).await;
}

/// Answers one client.
struct ConnectionService<A> {
    answer: A,
    client: Arc<ClientInfo>,
    redirects: ConnectionRedirects,
}

impl<A: Answer> Service for ConnectionService<A> {
    type Upgrade = WebSocketCall;

    fn answer(
        &self,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        self.answer.answer(request, Arc::clone(&self.client))
    }

    fn mark(&self, extensions: &mut Extensions) {
        extensions.insert(self.redirects.clone());
    }

    async fn supervise(&self, control: &ConnectionControl, time: &impl Time) {
        match self.answer.supervisor() {
            Some(services) => services.supervise_connection(&self.redirects, control, time).await,
            None => std::future::pending().await,
        }
    }

    fn framed_max(&self) -> Option<usize> {
        self.answer.services().map(Services::framed_max)
    }

    fn begin_kv(
        &self,
        method: KvMethod,
        request: &Request<()>,
        body: &Bytes,
        account: &Account,
    ) -> Option<KvCall> {
        self.answer.services()?.begin_kv(method, request, body, (&self.client, account))
    }

    fn begin_keep_alives(
        &self,
        method: KeepAliveMethod,
        request: &Request<()>,
    ) -> Option<Result<Box<dyn KeepAliveCall>, Status>> {
        Some(self.answer.services()?.begin_keep_alives(method, request, &self.client))
    }
}
