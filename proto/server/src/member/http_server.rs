//! Joins what answers a listener's requests to the transport of its connections.

use super::config::Limits;
use crate::Services;
use crate::admission::{Account, Admission};
use crate::api::{ConnectionRedirects, RequestBody, WebSocketCall};
use crate::telemetry::audit::ClientInfo;
use bytes::Bytes;
use http::{Extensions, Request, Response};
use hyper::rt::{Read, Write};
use keel_host::tls::Acceptor;
use keel_host::{Host, Logger, Stop, Time};
use keel_transport::connection::{ClientConnection, Transport};
use keel_transport::frequent::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod};
use keel_transport::service::Service;
use prometheus::IntCounter;
use serde_json::Value;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;

/// The shortest and the longest pause after a failed accept, doubling each time: a lack of file
/// descriptors, for example, passes.
const ACCEPT_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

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

    /// What its clients share with others.
    #[doc(hidden)]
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

/// The future of a response.
pub(super) type BoxedResponse = Pin<Box<dyn Future<Output = Response<Body>>>>;

/// Answers requests at listeners with few clients. Each type of service is compiled together with a
/// whole HTTP server, so these listeners share this type.
#[derive(Clone)]
pub struct BoxedService(Rc<dyn Fn(Request<RequestBody>, Arc<ClientInfo>) -> BoxedResponse>);

impl BoxedService {
    /// A service that calls a function.
    pub fn new<F>(answer: impl Fn(Request<RequestBody>) -> F + 'static) -> BoxedService
    where
        F: Future<Output = Response<Body>> + 'static,
    {
        BoxedService::for_clients(move |request, _| answer(request))
    }

    /// A service that calls a function, and tells it who asks.
    pub(super) fn for_clients<F>(
        answer: impl Fn(Request<RequestBody>, Arc<ClientInfo>) -> F + 'static,
    ) -> BoxedService
    where
        F: Future<Output = Response<Body>> + 'static,
    {
        BoxedService(Rc::new(move |request, client| Box::pin(answer(request, client))))
    }

    /// The function that an [`HttpServer`] needs.
    pub fn into_handler(
        self,
    ) -> impl Fn(Request<RequestBody>, Arc<ClientInfo>) -> BoxedResponse + Clone + 'static {
        move |request, client| (self.0)(request, client)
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

impl<H: Host, A: Answer> HttpServer<H, A> {
    /// Serves one connection to its end. `turned` is called after each poll, which may have written
    /// to the connection.
    pub(super) async fn connection(
        self,
        transport: Transport,
        stream: impl Read + Write + Unpin + 'static,
        peer: String,
        turned: impl FnMut(&mut Context<'_>),
    ) {
        let connection = ClientConnection {
            transport: &transport,
            tls: self.tls.as_ref(),
            // The other half stays for clients that are authorized, at all listeners together.
            handshakes_max: self.connections.div_ceil(2),
            peer: &peer,
            account: self.answer.admission().open(&peer),
            time: self.host.time(),
            logger: &self.logger,
            stop: &self.stop,
        };
        let service = |certificate: Option<&str>| ConnectionService {
            answer: self.answer.clone(),
            client: Arc::new(ClientInfo::new(&peer, certificate)),
            redirects: ConnectionRedirects::default(),
        };
        connection.serve(stream, service, turned).await;
    }

    /// Handles a failed accept: pauses, longer after each consecutive failure.
    pub(super) async fn pause_after_accept_error(&self, error: io::Error, failed: &mut u32) {
        if error.kind() == io::ErrorKind::ConnectionAborted {
            return;
        }
        self.log_accept_error(&error);
        let pause = ACCEPT_PAUSE.0.saturating_mul(2_u32.saturating_pow(*failed));
        *failed += 1;
        self.host.time().sleep(ACCEPT_PAUSE.1.min(pause)).await;
    }

    pub(super) fn log_accept_error(&self, error: &io::Error) {
        let error = Value::from(error.to_string());
        self.logger.warn("cannot accept a client's connection", &[("error", error)]);
    }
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
