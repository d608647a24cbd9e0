//! The clients' ports from the first moment of a process until its member is ready.
//!
//! A member may wait for its directory or a quorum, import, replay or repair for minutes, partly
//! without returning to its executor. A liveness probe must not end it for that. So another thread
//! has the ports meanwhile, and looks at the first bytes of each connection without taking them:
//!
//! ```text
//!   may ask for a health page or metrics ─► served on that thread (`serve_pages`)
//!   any other ─► waits untouched ─► handed to shard 0 with the listener, when the member is ready
//! ```
//!
//! So a gRPC client hears nothing from a member that cannot serve, and sends its calls to the others.

use super::http_server::{HttpServer, serve};
use crate::admission::Slot;
use crate::api::{Access, RequestBody, StartupPages, classify, page_response};
use crate::member::config::traffic::Traffic;
use crate::member::config::{Config, Listen};
use crate::member::runtime::{ServerRuntime, Socket};
use crate::member::service::BoxedService;
use crate::telemetry::audit::ClientInfo;
use crate::telemetry::autopilot::AutopilotStatus;
use crate::telemetry::health;
use crate::telemetry::metrics::Process;
use crate::{Metrics, Services};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use keel_host::tls::offers_http1;
use keel_host::{BoxedTask, Failure, Logger, Stop};
use keel_transport::acceptor::unread_counters;
use keel_transport::balancer::{AcceptedConnection, new_shard_connections};
use keel_transport::descriptors::assumed_connections;
use keel_transport::socket_file::SocketFile;
use keel_wire::messages::autopilot::STATUS_PATH;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::body::Body;

/// The most connections of a port that wait, and the most that are served: as many as the kernel
/// would keep for a listener that does not accept.
const CONNECTIONS_MAX: usize = 1024;

/// A port as it is handed over.
#[derive(Debug)]
pub struct OpenPort {
    /// The file of a Unix socket. Declared before the socket, so that it goes first.
    pub file: Option<SocketFile>,
    /// The socket that listens.
    pub socket: OwnedFd,
    /// The connections that wait, with their clients' addresses. Nothing was read from them.
    pub waiting: Vec<(OwnedFd, SocketAddr)>,
}

/// A runtime's listener, and the connections that were accepted before it.
pub type AdoptedPort<R> = (<R as ServerRuntime>::Listener, Vec<(Socket<R>, SocketAddr)>);

/// How a server gets its ports from the thread that has them.
#[derive(Clone)]
pub struct Handover<R: ServerRuntime> {
    /// The connection to that thread.
    pub startup: Startup,
    /// Makes a port the runtime's own; called on the thread of shard 0.
    pub adopt: fn(OpenPort) -> io::Result<AdoptedPort<R>>,
}

/// What a starting member shares with the thread that has its ports.
#[derive(Clone, Debug)]
pub struct Startup(Arc<StartupState>);

#[derive(Debug)]
struct StartupState {
    /// The metrics while there is no member.
    metrics: Metrics,
    /// Those of shard 0, once the member has its state.
    services: OnceLock<Services>,
    ready: Stop,
    closed: Stop,
    ports: Mutex<Option<oneshot::Receiver<Vec<OpenPort>>>>,
}

impl Startup {
    /// A start, and where its ports go when it is [`ready`](Startup::ready), in the order of
    /// [`Config::listeners`].
    #[must_use]
    pub fn new() -> (Startup, oneshot::Sender<Vec<OpenPort>>) {
        let (sender, ports) = oneshot::channel();
        let metrics = Metrics::new();
        metrics.register(Process::default());
        let (ready, closed, ports) = (Stop::new(), Stop::new(), Mutex::new(Some(ports)));
        let state = StartupState { metrics, services: OnceLock::new(), ready, closed, ports };
        (Startup(Arc::new(state)), sender)
    }

    /// Waits until the member is ready.
    pub async fn ready(&self) {
        self.0.ready.triggered().await;
    }

    /// Tells the thread that the server ends.
    pub fn close(&self) {
        self.0.closed.trigger();
    }

    /// Waits until the server ends.
    pub async fn closed(&self) {
        self.0.closed.triggered().await;
    }

    /// From now on the metrics are the member's.
    pub(super) fn set_services(&self, services: &Services) {
        self.0.services.get_or_init(|| services.clone());
    }

    /// Declares the member ready, and takes its ports.
    pub(super) async fn take_ports(&self) -> Result<Vec<OpenPort>, Failure> {
        self.0.ready.trigger();
        let lost = || Failure::new("the thread that had the clients' ports has ended");
        let ports = self.0.ports.lock().unwrap_or_else(PoisonError::into_inner).take();
        ports.ok_or_else(lost)?.await.map_err(|_| lost())
    }

    /// The task that serves the connections of one listener which [`may_ask_for_page`], at most
    /// `most` at once. It ends with the last one after `arrivals` is closed.
    ///
    /// # Errors
    ///
    /// The URL requires TLS, and there is no certificate.
    pub fn serve_pages<R: ServerRuntime>(
        &self,
        host: &R,
        config: &Config,
        (traffic, listen): (Traffic, &Listen),
        most: usize,
        logger: &Logger,
        mut arrivals: mpsc::Receiver<(Socket<R>, SocketAddr)>,
    ) -> Result<BoxedTask, Failure> {
        let (startup, access) = (self.clone(), Arc::new(config.limits.access.clone()));
        let autopilot = config.autopilot.as_ref().map(|it| it.status.clone());
        // The other half of the connections stays free for probes.
        let places = Arc::new(Semaphore::new(most / 2));
        let service = BoxedService::for_clients(move |request, client| {
            let place = Arc::clone(&places).try_acquire_owned().ok();
            startup.clone().answer(
                traffic,
                (Arc::clone(&access), autopilot.clone()),
                request,
                client,
                place,
            )
        });
        let server = HttpServer {
            answer: service.into_handler(),
            limits: config.limits.clone(),
            host: host.clone(),
            connections: most,
            traffic: unread_counters()?,
            tls: config.acceptor(listen, traffic.endpoint())?,
            logger: logger.clone(),
            stop: self.0.closed.clone(),
        };
        let share = new_shard_connections(1, most).swap_remove(0);
        let limit = share.limit.clone();
        let admit = async move {
            while let Some((socket, peer)) = arrivals.recv().await {
                let permit = limit.acquire_permit().await;
                limit.admit(AcceptedConnection { socket, peer, permit, slot: Slot::default() });
            }
            limit.wait_until_empty().await;
        };
        Ok(Box::pin(async move {
            tokio::select! {
                biased;
                () = serve(server, classify, None, share) => {}
                () = admit => {}
            }
        }))
    }

    /// Answers health pages and metrics at once, and anything else when the member is ready: what a
    /// client wants behind TLS is only known after the handshake. A request without a `place` to wait in is
    /// refused.
    async fn answer(
        self,
        traffic: Traffic,
        (access, autopilot): (Arc<Access>, Option<AutopilotStatus>),
        request: Request<RequestBody>,
        client: Arc<ClientInfo>,
        place: Option<OwnedSemaphorePermit>,
    ) -> Response<Body> {
        let version = request.version();
        let metrics = || match self.0.services.get() {
            Some(services) => services.context().exposition(),
            None => {
                let autopilot = autopilot.as_ref().map(AutopilotStatus::exposition);
                self.0.metrics.exposition_without_state()
                    + &health::exposition_while_starting()
                    + &autopilot.unwrap_or_default()
            }
        };
        let access = (traffic != Traffic::Metrics).then_some(&*access);
        let pages = StartupPages { access, autopilot: autopilot.as_ref(), metrics: &metrics };
        let page = if self.0.ready.is_triggered() { None } else { pages.answer(&request) };
        let mut response = match page {
            Some(page) => page,
            None if place.is_none() && !self.0.ready.is_triggered() => {
                let text = String::from("the member is starting\n");
                page_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain; charset=utf-8", text)
            }
            None => {
                self.ready().await;
                let services = self.0.services.get().expect("they are set before it is ready");
                traffic.answer(&services.for_client(client), request).await
            }
        };
        // The client's next request belongs to a shard.
        if version == Version::HTTP_11 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// How many connections of one port may wait, and how many may be served, in a process with this
/// limit of file descriptors.
#[must_use]
pub fn connections_per_port(config: &Config, descriptors: Option<u64>) -> usize {
    let ports = config.listeners().count().max(1);
    (assumed_connections(descriptors, 1, ports) / ports / 2).clamp(1, CONNECTIONS_MAX)
}

/// Whether a connection that begins with these bytes may ask for a health page or metrics.
#[must_use]
pub fn may_ask_for_page(traffic: Traffic, is_secure: bool, bytes: &[u8]) -> bool {
    let target = bytes.strip_prefix(b"GET ").or_else(|| bytes.strip_prefix(b"HEAD "));
    let pages = ["/health", "/livez", "/readyz", "/metrics", STATUS_PATH];
    let names_page = |target: &[u8]| pages.iter().any(|page| target.starts_with(page.as_bytes()));
    traffic != Traffic::Grpc && (target.is_some_and(names_page) || is_secure && offers_http1(bytes))
}
