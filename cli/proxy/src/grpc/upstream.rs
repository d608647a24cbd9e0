//! Connections to the cluster: as few to each endpoint as its calls need. The endpoints take turns.
//!
//! An unreachable or sick endpoint is tried last for a while. A call that was sent is retried only if a sick
//! member has refused it. Any other may have been executed: clients know which of theirs they can repeat.

use super::connection::{BoxedStream, CallSlot, MemberBody, MemberConnection, Pool};
use super::message::{FramedMessages, GRPC, enframed, lost};
use super::response::UnaryResponse;
use super::sickness::Sickness;
use super::window::Windows;
use crate::endpoints::{connect, unreached};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use keel_host::settings::endpoint::{Address, TlsSettings};
use keel_tools::exit::ExitError;
use keel_tools::redirects::is_refusal;
use keel_wire::messages::health::FAILOVER_HEADER;
use keel_wire::messages::urls::authority;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use tonic::{Code, Status};

/// How long an unreachable endpoint is tried last.
const REST: Duration = Duration::from_secs(1);
/// Timeout and maximum size of a page.
const PAGE_PATIENCE: Duration = Duration::from_secs(5);
const PAGE_MAX: usize = 64 << 20;

/// Headers that are set for each connection, not copied from the call. By the user agent, members would take the
/// proxy for Go's client.
const OWN: [HeaderName; 5] =
    [header::HOST, header::TE, header::CONTENT_TYPE, header::CONTENT_LENGTH, header::USER_AGENT];
/// Headers about compression: messages from here are not compressed.
const PACKED: [HeaderName; 2] =
    [HeaderName::from_static("grpc-encoding"), HeaderName::from_static("grpc-accept-encoding")];

/// Size limits and keepalive settings for connections to the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Maximum size of a message to the cluster, in bytes.
    pub(super) send: usize,
    /// Maximum size of a message from the cluster, in bytes.
    pub(super) receive: usize,
    /// Interval between keepalive pings; `None` for no pings.
    pub(super) probe: Option<Duration>,
    /// Timeout for the response to a ping.
    pub(super) patience: Duration,
    /// Whether to ping connections without calls, too.
    pub(super) idle: bool,
}

/// Connects to a member for HTTP/2.
pub(super) type Dial =
    Box<dyn Fn(Address) -> Pin<Box<dyn Future<Output = io::Result<BoxedStream>>>>>;

fn dial_on_machine() -> Dial {
    Box::new(|address| {
        Box::pin(async move { Ok(Box::new(connect(&address, Some(b"h2")).await?) as BoxedStream) })
    })
}

/// The cluster's endpoints and the connections to them.
pub(super) struct Upstream {
    members: RefCell<Vec<Rc<UpstreamMember>>>,
    turn: Cell<usize>,
    secure: TlsSettings,
    pub(super) bounds: Bounds,
    pub(super) dial: Dial,
    pub(super) windows: Windows,
}

struct UpstreamMember {
    url: String,
    address: Address,
    open: RefCell<Vec<MemberConnection>>,
    /// Held by the call that dials because no connection has room. Others like it wait.
    dialing: Mutex<()>,
    /// When it was last unreachable, and the error.
    away: RefCell<Option<(Instant, String)>>,
    sickness: Sickness,
}

impl Upstream {
    /// Creates the client side for these endpoints; does not connect yet.
    ///
    /// # Errors
    ///
    /// An endpoint is invalid.
    pub(super) fn new(
        urls: &[String],
        secure: TlsSettings,
        bounds: Bounds,
    ) -> Result<Upstream, ExitError> {
        let (members, turn, windows) = Default::default();
        let upstream = Upstream { members, turn, secure, bounds, dial: dial_on_machine(), windows };
        upstream.follow(urls)?;
        Ok(upstream)
    }

    /// Replaces the endpoints, and returns whether they differ; connections to those that stay are
    /// kept. If all had TLS, those without it are left out: a member list must not turn TLS off.
    ///
    /// # Errors
    ///
    /// An endpoint is invalid, or none is left; then nothing has changed.
    pub(super) fn follow(&self, urls: &[String]) -> Result<bool, ExitError> {
        let before = self.members.borrow().clone();
        let member = |url: &String| {
            if let Some(member) = before.iter().find(|member| member.url == *url) {
                return Ok(Rc::clone(member));
            }
            let address = self.secure.address(url)?;
            let (open, dialing, away, sickness) = Default::default();
            Ok(Rc::new(UpstreamMember { url: url.clone(), address, open, dialing, away, sickness }))
        };
        let mut members = urls.iter().map(member).collect::<Result<Vec<_>, ExitError>>()?;
        let has_tls = |member: &Rc<UpstreamMember>| member.address.tls.is_some();
        if !before.is_empty() && before.iter().all(has_tls) {
            members.retain(has_tls);
            if members.is_empty() {
                return Err(ExitError::new("no member advertises a client URL with TLS"));
            }
        }
        let differs = !before.iter().map(|old| &old.url).eq(members.iter().map(|new| &new.url));
        self.members.replace(members);
        Ok(differs)
    }

    /// The number of endpoints.
    pub(super) fn width(&self) -> usize {
        self.members.borrow().len()
    }

    /// All endpoints, in the order in which to try them.
    fn in_turn(&self) -> Vec<Rc<UpstreamMember>> {
        let mut members = self.members.borrow().clone();
        let turn = self.turn.get();
        self.turn.set(turn.wrapping_add(1));
        let first = turn % members.len().max(1);
        members.rotate_left(first);
        // A stable sort: healthy endpoints come first, and take turns.
        members.sort_by_cached_key(|member| (member.rests(), member.sickness.is_recent()));
        members
    }

    /// Sends a request to a reachable endpoint. Its path and headers are the call's.
    ///
    /// # Errors
    ///
    /// No endpoint is reachable, or the connection broke during the call.
    pub(super) async fn send(
        &self,
        pool: Pool,
        request: Request<Body>,
    ) -> Result<Response<MemberBody>, Status> {
        let mut request = request;
        let path = request.uri().path().to_owned();
        for name in OWN {
            request.headers_mut().remove(name);
        }
        request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(header::CONTENT_TYPE, GRPC);
        let mut why = String::from("there is no endpoint");
        // That a member has drained a connection only shows when a request comes back unsent.
        let mut members: VecDeque<_> = self.in_turn().into_iter().map(|it| (it, true)).collect();
        while let Some((member, may_redial)) = members.pop_front() {
            let mut slot = match member.slot(pool, &self.dial, self.bounds).await {
                Ok(slot) => slot,
                Err(error) => {
                    why = error;
                    continue;
                }
            };
            *request.uri_mut() = member.uri(&path)?;
            match slot.sender.try_send_request(request).await {
                Ok(response) if response.status() == StatusCode::OK => {
                    member.sickness.observe(response.headers());
                    return Ok(response.map(|body| slot.into_body(body, member.sickness.clone())));
                }
                Ok(response) => {
                    let code = response.status().as_u16();
                    let text = "unexpected HTTP status code received from server";
                    return Err(Status::unavailable(format!("{text}: {code}")));
                }
                Err(mut error) => match error.take_message() {
                    // The request was not sent: another connection may succeed.
                    Some(back) => {
                        (request, why) = (back, error.into_error().to_string());
                        members.extend(may_redial.then_some((member, false)));
                    }
                    None => return Err(lost(&error.into_error())),
                },
            }
        }
        Err(Status::unavailable(why))
    }

    /// Makes a unary call, and waits for its whole response.
    ///
    /// # Errors
    ///
    /// The error of the cluster, no endpoint is reachable, or there is no room for the response.
    pub(super) async fn ask(
        &self,
        path: &str,
        headers: HeaderMap,
        message: &[u8],
    ) -> Result<Bytes, Status> {
        let window = &mut self.windows.for_own_call();
        self.call(window.pool, path, headers, message).await?.whole(window).await
    }

    /// Makes a unary call.
    ///
    /// # Errors
    ///
    /// The error of the cluster, or no endpoint is reachable.
    pub(super) async fn call(
        &self,
        pool: Pool,
        path: &str,
        mut headers: HeaderMap,
        message: &[u8],
    ) -> Result<UnaryResponse, Status> {
        let (len, most) = (message.len(), self.bounds.send);
        if len > most {
            let text = format!("trying to send message larger than max ({len} vs. {most})");
            return Err(Status::resource_exhausted(text));
        }
        let message = enframed(message);
        let begin =
            |headers, message| self.begin(pool, path, headers, Body::new(Full::new(message)));
        headers.insert(FAILOVER_HEADER, HeaderValue::from_static("true"));
        for _ in 1..self.width() {
            match begin(headers.clone(), message.clone()).await {
                Err(status) if is_refusal(&status) => {}
                begun => return UnaryResponse::of(begun?, pool, path).await,
            }
        }
        // The last attempt is taken, and waits as it does with etcd.
        headers.remove(FAILOVER_HEADER);
        UnaryResponse::of(begin(headers, message).await?, pool, path).await
    }

    /// Begins a streaming call.
    ///
    /// # Errors
    ///
    /// The error with which the cluster responds at once, or no endpoint is reachable.
    pub(super) async fn begin(
        &self,
        pool: Pool,
        path: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<FramedMessages, Status> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = path.parse().map_err(|_| Status::internal("malformed method name"))?;
        *request.headers_mut() = headers;
        for name in PACKED {
            request.headers_mut().remove(name);
        }
        if !matches!(pool, Pool::Calls | Pool::WideCalls) {
            // A sick member ends such streams, and tells watches where to resume.
            request.headers_mut().insert(FAILOVER_HEADER, HeaderValue::from_static("true"));
        }
        let (head, body) = self.send(pool, request).await?.into_parts();
        match Status::from_header_map(&head.headers) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => Ok(FramedMessages::of(body, self.bounds.receive)),
        }
    }

    /// Gets a page from a reachable endpoint.
    ///
    /// # Errors
    ///
    /// No endpoint is reachable, or the page is too large.
    pub(super) async fn page(&self, path: &str) -> io::Result<Bytes> {
        let mut refused = io::Error::from(io::ErrorKind::NotConnected);
        for member in self.in_turn() {
            let page = tokio::time::timeout(PAGE_PATIENCE, member.page(path)).await;
            match page.unwrap_or_else(|over| Err(over.into())) {
                Ok(page) => return Ok(page),
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }
}

impl UpstreamMember {
    /// Whether it was unreachable a short time ago.
    fn rests(&self) -> bool {
        self.away.borrow().as_ref().is_some_and(|(since, _)| since.elapsed() < REST)
    }

    fn uri(&self, path: &str) -> Result<Uri, Status> {
        let scheme = if self.address.tls.is_some() { "https" } else { "http" };
        let uri = format!("{scheme}://{}{path}", authority(&self.address.place));
        uri.parse().map_err(|error| Status::internal(format!("{uri}: {error}")))
    }

    /// Room for a call on an open connection.
    fn free_slot(&self, pool: Pool) -> Option<CallSlot> {
        let mut open = self.open.borrow_mut();
        open.retain(|connection| !connection.is_closed());
        open.iter().find(|it| it.pool == pool && it.has_room()).map(MemberConnection::slot)
    }

    /// Room for a call; dials if no connection has any.
    async fn slot(&self, pool: Pool, dial: &Dial, bounds: Bounds) -> Result<CallSlot, String> {
        if let Some(slot) = self.free_slot(pool) {
            return Ok(slot);
        }
        let asked = Instant::now();
        let _dialing = self.dialing.lock().await;
        if let Some(slot) = self.free_slot(pool) {
            return Ok(slot);
        }
        // If the attempt of another call failed meanwhile, it is not repeated.
        if let Some((_, why)) = self.away.borrow().as_ref().filter(|(since, _)| *since > asked) {
            return Err(why.clone());
        }
        let open =
            async { MemberConnection::open(dial(self.address.clone()).await?, pool, bounds).await };
        match open.await {
            Ok(connection) => {
                self.away.replace(None);
                let slot = connection.slot();
                self.open.borrow_mut().push(connection);
                Ok(slot)
            }
            Err(error) => {
                let why = format!(
                    "connection error: desc = \"transport: Error while dialing: {}\"",
                    unreached(&self.address.place, &error)
                );
                self.away.replace(Some((Instant::now(), why.clone())));
                Err(why)
            }
        }
    }

    async fn page(&self, path: &str) -> io::Result<Bytes> {
        let stream = connect(&self.address, None).await?;
        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        spawn_local(async move { drop(connection.await) });
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = path.parse().map_err(io::Error::other)?;
        let host =
            HeaderValue::try_from(authority(&self.address.place)).map_err(io::Error::other)?;
        request.headers_mut().insert(header::HOST, host);
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let body = Limited::new(response.into_body(), PAGE_MAX).collect().await;
        Ok(body.map_err(io::Error::other)?.to_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_host::settings::endpoint::TlsFlags;

    #[test]
    fn a_member_list_does_not_turn_tls_off() {
        let urls = |text: &str| text.split(',').map(String::from).collect::<Vec<_>>();
        for (first, listed, expected) in [
            ("https://a:1", "http://b:1,https://c:1", "https://c:1"),
            ("https://a:1", "http://b:1", "https://a:1"),
            ("http://a:1", "http://b:1,https://c:1", "http://b:1,https://c:1"),
        ] {
            let flags = TlsFlags {
                cert: None,
                key: None,
                cacert: None,
                plain: true,
                blind: false,
                domain: None,
            };
            let secure = TlsSettings::of(flags).expect("it has no files");
            let bounds =
                Bounds { send: 1, receive: 1, probe: None, patience: Duration::ZERO, idle: false };
            let upstream = Upstream::new(&urls(first), secure, bounds).expect("it is valid");
            assert_eq!(upstream.follow(&urls(listed)).is_ok(), first != expected);
            let used: Vec<_> = upstream.in_turn().iter().map(|member| member.url.clone()).collect();
            assert_eq!(used, urls(expected));
        }
    }
}
