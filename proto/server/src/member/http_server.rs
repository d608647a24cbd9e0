//! Serves one connection of a listener: HTTP/2, or hyper's HTTP/1.1, on one port.

use super::config::Limits;
use super::http1_pacing::Pacer;
use super::http2;
use super::listener::{HEAD_TIMEOUT, Transport};
use super::shared_stream::SharedStream;
use super::stall_guard::StallGuard;
use crate::Services;
use crate::admission::{Account, Admission};
use crate::api::ConnectionRedirects;
use crate::api::{OverTls, RequestBody, WebSocketCall};
use crate::deadline::respond_within_timeout;
use crate::telemetry::audit::ClientInfo;
use futures_util::future::OptionFuture;
use http::{Extensions, Request, Response, header};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use keel_host::tls::{Acceptor, CommonName, Stream};
use keel_host::{Host, Logger, Stop, Time};
use keel_http2::PREFACE;
use keel_wire::messages::grpc_call::is_grpc;
use prometheus::IntCounter;
use serde_json::Value;
use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, Cursor};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, join};
use tonic::body::Body;

/// The shortest and the longest pause after a failed accept, doubling each time: a lack of file
/// descriptors, for example, passes.
const ACCEPT_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// How long a connection beyond the cap may stay.
const REFUSED_LIFETIME: Duration = Duration::from_secs(5);

/// The first byte of a TLS handshake, with which no HTTP request begins.
const HANDSHAKE: u8 = 22;

/// Reads the first byte of a connection; `None` if there is none.
async fn first_byte(stream: &mut (impl Read + Unpin)) -> Option<u8> {
    let mut stream = TokioIo::new(stream);
    let mut byte = [0];
    let mut buf = ReadBuf::new(&mut byte);
    poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut buf)).await.ok()?;
    buf.filled().first().copied()
}

/// Reads until it is clear which protocol a client speaks. Returns what was read: HTTP/2's preface, or
/// the beginning of something else.
async fn read_preface(
    stream: &mut (impl AsyncRead + Unpin),
    first: Option<u8>,
    turned: &mut impl FnMut(&mut Context<'_>),
) -> io::Result<Vec<u8>> {
    let mut read = Vec::from_iter(first);
    while read.len() < PREFACE.len() && PREFACE.starts_with(&read) {
        let mut rest = [0; PREFACE.len()];
        let mut buf = ReadBuf::new(&mut rest[read.len()..]);
        poll_fn(|cx| {
            let end = Pin::new(&mut *stream).poll_read(cx, &mut buf);
            turned(cx);
            end
        })
        .await?;
        if buf.filled().is_empty() {
            break;
        }
        read.extend_from_slice(buf.filled());
    }
    Ok(read)
}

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
        let account = self.answer.admission().open(&peer);
        let Some(_memory) = account.admit_connection() else { return };
        let end =
            account.check_admitted().is_err().then(|| self.host.time().sleep(REFUSED_LIFETIME));
        tokio::select! {
            biased;
            () = self.serve(transport, stream, (peer, account), turned) => {}
            Some(()) = OptionFuture::from(end) => {}
        }
    }

    async fn serve(
        &self,
        transport: Transport,
        stream: impl Read + Write + Unpin + 'static,
        (peer, account): (String, Account),
        mut turned: impl FnMut(&mut Context<'_>),
    ) {
        if self.tls.is_some() {
            // A handshake takes as long as a step of a large read.
            account.turn().await;
        }
        let Some((stream, who, first)) = self.secure(stream, &peer, &mut turned).await else {
            return;
        };
        let secure = matches!(stream, Stream::Tls(_));
        let _tls = secure.then(|| account.charge_layer());
        let client = Arc::new(ClientInfo::new(&peer, who.as_ref().map(|name| name.0.as_str())));
        if let Some(name) = &who {
            account.set_user(&name.0);
        }
        let (marked, redirects) = (account.clone(), ConnectionRedirects::default());
        let mark = move |extensions: &mut Extensions| {
            extensions.insert(marked.clone());
            extensions.insert(redirects.clone());
            if secure {
                extensions.insert(OverTls);
            }
            if let Some(who) = &who {
                extensions.insert(who.clone());
            }
        };
        let mut stream =
            StallGuard::new(TokioIo::new(stream), self.host.time().clone(), account.clone());
        let read = tokio::select! {
            biased;
            () = self.stop.triggered() => return,
            read = read_preface(&mut stream, first, &mut turned) => read,
        };
        // Boxed, because most connections never need the other's size.
        let result = match read {
            Err(error) => Err(error.to_string()),
            Ok(read) if read == PREFACE => {
                let (caller, time) =
                    ((self.answer.clone(), client, account), self.host.time().clone());
                let served =
                    http2::serve(&transport, stream, caller, mark, time, &self.stop, turned);
                Box::pin(served).await.map_err(|error| error.to_string())
            }
            Ok(read) => {
                let _http1 = account.charge_layer();
                let stream = SharedStream::new(stream);
                let stream = join(Cursor::new(read).chain(stream.clone()), stream);
                Box::pin(self.serve_http1(transport, stream, client, mark, turned)).await
            }
        };
        if let Err(error) = result {
            // Also reported when a client closes its connection, so it is no warning.
            let fields = [("remote-addr", Value::from(peer)), ("error", Value::from(error))];
            self.logger.debug("a client's connection ended with an error", &fields);
        }
    }

    async fn serve_http1(
        &self,
        transport: Transport,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        client: Arc<ClientInfo>,
        mark: impl Fn(&mut Extensions),
        mut turned: impl FnMut(&mut Context<'_>),
    ) -> Result<(), String> {
        let stream = SharedStream::new(stream);
        let (websocket, pacer) = (Cell::new(None), &Pacer::default());
        let service = service_fn(|mut request: Request<Incoming>| {
            mark(request.extensions_mut());
            // gRPC needs HTTP/2, as in etcd. A browser could otherwise avoid the check of the host.
            if is_grpc(request.headers()) {
                request.headers_mut().remove(header::CONTENT_TYPE);
            }
            let (answer, client) = (self.answer.clone(), Arc::clone(&client));
            let answer = async move |request| answer.answer(request, client).await;
            let time = self.host.time().clone();
            // Boxed, since an idle connection would keep room for it otherwise.
            let response =
                Box::pin(respond_within_timeout(time, request.map(Either::Left), answer));
            let websocket = &websocket;
            async move {
                let mut response = response.await;
                if let Some(call) = response.extensions_mut().remove::<WebSocketCall>() {
                    websocket.set(Some(call));
                }
                Ok::<_, Infallible>(response.map(|body| pacer.pace(body)))
            }
        });
        {
            let connection =
                transport.http1.serve_connection(TokioIo::new(pacer.pace(stream.clone())), service);
            let mut connection = pin!(connection);
            let mut asked = pin!(self.stop.triggered());
            let mut closing = false;
            poll_fn(|cx| {
                if !closing && asked.as_mut().poll(cx).is_ready() {
                    // It completes its request.
                    closing = true;
                    connection.as_mut().graceful_shutdown();
                }
                let end = connection.as_mut().poll(cx);
                turned(cx);
                end
            })
            .await
            .map_err(|error| error.to_string())?;
        }
        if let Some(call) = websocket.take() {
            let mut call = Box::pin(call.serve(stream, &self.stop));
            poll_fn(|cx| {
                let end = call.as_mut().poll(cx);
                turned(cx);
                end
            })
            .await;
        }
        Ok(())
    }

    /// Secures a connection if the listener has TLS, and the client wants it where it is optional.
    /// Also returns the name in the client's certificate, and the first byte of a connection without
    /// TLS if that was read. `None` if the client is refused or has gone.
    async fn secure<S: Read + Write + Unpin>(
        &self,
        mut stream: S,
        peer: &str,
        turned: &mut impl FnMut(&mut Context<'_>),
    ) -> Option<(Stream<S>, Option<CommonName>, Option<u8>)> {
        let Some(acceptor) = &self.tls else { return Some((Stream::Plain(stream), None, None)) };
        let mut first = None;
        if acceptor.is_optional() {
            let byte = self.host.time().within(HEAD_TIMEOUT, first_byte(&mut stream));
            let byte = tokio::select! {
                biased;
                () = self.stop.triggered() => return None,
                byte = byte => byte.ok()??,
            };
            if byte != HANDSHAKE {
                return Some((Stream::Plain(stream), None, Some(byte)));
            }
            first = Some(byte);
        }
        let (time, logger) = (self.host.time(), &self.logger);
        // The other half stays for clients that are authorized, at all listeners together.
        let most = self.connections.div_ceil(2);
        let secured = acceptor.secure(stream, first, peer, most, time, logger, turned);
        let (stream, who) = tokio::select! {
            biased;
            () = self.stop.triggered() => return None,
            // Boxed, because most connections of a plain port never need its size.
            secured = Box::pin(secured) => secured?,
        };
        Some((stream, who, None))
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
