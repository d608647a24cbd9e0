//! Serves one connection of a listener: HTTP/2, or hyper's HTTP/1.1, on one port.

use crate::admission::Account;
use crate::control::ConnectionControl;
use crate::deadline::respond_within_timeout;
use crate::http1_pacing::Pacer;
pub use crate::http1_pacing::ReadLimit;
use crate::http2::{self, InputBuffer};
use crate::service::{Service, Upgrade};
use crate::shared_stream::SharedStream;
use crate::stall_guard::StallGuard;
use futures_util::future::OptionFuture;
use http::{Extensions, Request, header};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use keel_host::tls::{Acceptor, CommonName, Stream};
use keel_host::{Logger, Stop, Time};
use keel_http2::PREFACE;
use keel_wire::messages::grpc_call::is_grpc;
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

/// How long a client may take to send the head of an HTTP/1.1 request, as in etcd.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5 * 60);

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

/// Marks a request that came over TLS. It needs no check of the host: a foreign web page cannot
/// send one under a DNS name that it points here, since the server's certificate does not have that
/// name.
#[derive(Clone, Copy, Debug)]
pub struct OverTls;

/// How the connections of a listener are served.
pub struct Transport {
    http1: http1::Builder,
    /// The most streams of an HTTP/2 connection that clients are told.
    pub(crate) streams_max: Option<u32>,
    /// After how long a silence HTTP/2 clients get a ping, and how long they may take to answer.
    pub(crate) keep_alive: Option<(Duration, Duration)>,
    /// Whether responses have the date of the machine's clock.
    pub(crate) sends_dates: bool,
    pub(crate) input: InputBuffer,
}

impl Transport {
    /// For a listener whose connections are `secure` or not. No pings are sent if their interval or their
    /// timeout is zero.
    pub fn new(
        concurrent_streams: u32,
        (interval, timeout): (Duration, Duration),
        secure: bool,
        timer: impl hyper::rt::Timer + Send + Sync + 'static,
        sends_dates: bool,
    ) -> Transport {
        let streams_max = streams(concurrent_streams, secure);
        let keep_alive = (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout));
        let mut http1 = http1::Builder::new();
        http1.timer(timer).header_read_timeout(HEAD_TIMEOUT).auto_date_header(sends_dates);
        Transport { http1, streams_max, keep_alive, sends_dates, input: InputBuffer::new() }
    }
}

/// The limit of concurrent streams that clients are told. Without a limit, as in etcd, none is sent
/// on plain connections, and over TLS the largest number that all clients can read: some take a
/// larger one for negative, and never make a call.
fn streams(limit: u32, secure: bool) -> Option<u32> {
    const MOST: u32 = i32::MAX.unsigned_abs();
    match limit {
        0 | u32::MAX => secure.then_some(MOST),
        most => Some(most.min(MOST)),
    }
}

/// The surroundings of a client's connection.
pub(crate) struct ClientConnection<'a, T> {
    pub(crate) transport: &'a Transport,
    /// Secures it, if the listener uses TLS. That may be optional.
    pub(crate) tls: Option<&'a Acceptor>,
    /// How many connections may be in a handshake.
    pub(crate) handshakes_max: usize,
    /// The client's address.
    pub(crate) peer: &'a str,
    pub(crate) account: Account,
    pub(crate) time: &'a T,
    pub(crate) logger: &'a Logger,
    pub(crate) stop: &'a Stop,
}

impl<T: Time> ClientConnection<'_, T> {
    /// Serves it to its end. `service` is told the name in the client's certificate. `turned` is called after
    /// each poll, which may have written to the connection.
    pub(crate) async fn serve<A: Service>(
        &self,
        stream: impl Read + Write + Unpin + 'static,
        service: impl FnOnce(Option<&str>) -> A,
        turned: impl FnMut(&mut Context<'_>),
    ) {
        let account = &self.account;
        let Some(_memory) = account.admit_connection() else { return };
        let registration = account.register();
        let end = account.check_admitted().is_err().then(|| self.time.sleep(REFUSED_LIFETIME));
        tokio::select! {
            biased;
            () = registration.shed() => {}
            () = self.serve_admitted(stream, service, turned) => {}
            Some(()) = OptionFuture::from(end) => {}
        }
    }

    async fn serve_admitted<A: Service>(
        &self,
        stream: impl Read + Write + Unpin + 'static,
        service: impl FnOnce(Option<&str>) -> A,
        mut turned: impl FnMut(&mut Context<'_>),
    ) {
        let account = &self.account;
        if self.tls.is_some() {
            // A handshake takes as long as a step of a large read.
            account.turn().await;
        }
        let Some((stream, who, first)) = self.secure(stream, &mut turned).await else {
            return;
        };
        let secure = matches!(stream, Stream::Tls(_));
        let _tls = secure.then(|| account.charge_layer());
        let service = Rc::new(service(who.as_ref().map(|name| name.0.as_str())));
        if let Some(name) = &who {
            account.set_user(&name.0);
        }
        let control = Arc::<ConnectionControl>::default();
        let (marked, marker) = ((account.clone(), Arc::clone(&control)), Rc::clone(&service));
        let mark = move |extensions: &mut Extensions| {
            extensions.insert(marked.0.clone());
            extensions.insert(Arc::clone(&marked.1));
            marker.mark(extensions);
            if secure {
                extensions.insert(OverTls);
            }
            if let Some(who) = &who {
                extensions.insert(who.clone());
            }
        };
        let mut stream = StallGuard::new(TokioIo::new(stream), self.time.clone(), account.clone());
        let read = tokio::select! {
            biased;
            () = self.stop.triggered() => return,
            read = read_preface(&mut stream, first, &mut turned) => read,
        };
        // Boxed, because most connections never need the other's size.
        let result = match read {
            Err(error) => Err(error.to_string()),
            Ok(read) if read == PREFACE => {
                let (caller, time) = (
                    (Rc::clone(&service), account.clone(), Arc::clone(&control)),
                    self.time.clone(),
                );
                let served =
                    http2::serve(self.transport, stream, caller, mark, time, self.stop, turned);
                self.supervised(&*service, &control, Box::pin(served))
                    .await
                    .map_err(|error| error.to_string())
            }
            Ok(read) => {
                let _http1 = account.charge_layer();
                let stream = SharedStream::new(stream);
                let stream = join(Cursor::new(read).chain(stream.clone()), stream);
                let served = self.serve_http1(stream, Rc::clone(&service), &control, mark, turned);
                self.supervised(&*service, &control, Box::pin(served)).await
            }
        };
        if let Err(error) = result {
            // Also reported when a client closes its connection, so it is no warning.
            let fields = [("remote-addr", self.peer.into()), ("error", error.into())];
            self.logger.debug("a client's connection ended with an error", &fields);
        }
    }

    async fn supervised<E>(
        &self,
        service: &impl Service,
        control: &ConnectionControl,
        served: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        tokio::select! {
            biased;
            () = service.supervise(control, self.time) => Ok(()),
            result = served => result,
        }
    }

    async fn serve_http1<A: Service>(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        service: Rc<A>,
        control: &ConnectionControl,
        mark: impl Fn(&mut Extensions),
        mut turned: impl FnMut(&mut Context<'_>),
    ) -> Result<(), String> {
        control.on_request(false);
        let stream = SharedStream::new(stream);
        let (upgrade, pacer) = (Cell::new(None), &Pacer::default());
        let service = service_fn(|mut request: Request<Incoming>| {
            mark(request.extensions_mut());
            request.extensions_mut().insert(pacer.read_limit());
            // gRPC needs HTTP/2, as in etcd. A browser could otherwise avoid the check of the host.
            if is_grpc(request.headers()) {
                request.headers_mut().remove(header::CONTENT_TYPE);
            }
            let service = Rc::clone(&service);
            let answer = async move |request| service.answer(request).await;
            let time = self.time.clone();
            // Boxed, since an idle connection would keep room for it otherwise.
            let response =
                Box::pin(respond_within_timeout(time, request.map(Either::Left), answer));
            let upgrade = &upgrade;
            async move {
                let mut response = response.await;
                if let Some(call) = response.extensions_mut().remove::<A::Upgrade>() {
                    upgrade.set(Some(call));
                }
                Ok::<_, Infallible>(response.map(|body| pacer.pace(body)))
            }
        });
        {
            let connection = self
                .transport
                .http1
                .serve_connection(TokioIo::new(pacer.pace(stream.clone())), service);
            let mut connection = pin!(connection);
            let mut asked = pin!(self.stop.triggered());
            let mut closing = false;
            poll_fn(|cx| {
                if !closing && (control.is_draining() || asked.as_mut().poll(cx).is_ready()) {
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
        if let Some(call) = upgrade.take() {
            let mut call = Box::pin(call.serve(stream, self.stop));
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
        turned: &mut impl FnMut(&mut Context<'_>),
    ) -> Option<(Stream<S>, Option<CommonName>, Option<u8>)> {
        let Some(acceptor) = self.tls else { return Some((Stream::Plain(stream), None, None)) };
        let mut first = None;
        if acceptor.is_optional() {
            let byte = self.time.within(HEAD_TIMEOUT, first_byte(&mut stream));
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
        let ClientConnection { peer, handshakes_max, time, logger, .. } = *self;
        let secured = acceptor.secure(stream, first, peer, handshakes_max, time, logger, turned);
        let (stream, who) = tokio::select! {
            biased;
            () = self.stop.triggered() => return None,
            // Boxed, because most connections of a plain port never need its size.
            secured = Box::pin(secured) => secured?,
        };
        Some((stream, who, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_is_told_of_more_streams_than_a_signed_number_counts() {
        for unbound in [0, u32::MAX] {
            assert_eq!(streams(unbound, false), None);
            assert_eq!(streams(unbound, true), Some(0x7fff_ffff));
        }
        for secure in [false, true] {
            assert_eq!(streams(100, secure), Some(100));
            assert_eq!(streams(3_000_000_000, secure), Some(0x7fff_ffff));
        }
    }
}
