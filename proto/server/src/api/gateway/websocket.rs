//! Calls over WebSocket, for browsers, which cannot stream the body of a request. As with etcd's
//! proxy, each message of the client is one JSON request, and each message of the server one response.
//!
//! The connection's task runs the call after the response `101 Switching Protocols`, since only its
//! turns send what was written.

use super::{dispatch_json_call, request_limit, route};
use crate::admission::{Account, Charge};
use crate::api::Services;
use crate::api::pages::text;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use http_body::{Body as HttpBody, Frame};
use keel_host::{Stop, yield_now};
use keel_transport::service::Upgrade;
use sha1::{Digest, Sha1};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::mem::replace;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadBuf, join, split};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame as WebSocketFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::Status;
use tonic::body::Body;

/// What a server appends to the client's key (RFC 6455, section 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The version of the protocol.
const VERSION: &str = "13";

/// The size of a connection's read buffer: most requests are short.
const READ_BUFFER: usize = 4096;

/// The bytes before the payload of a client's ping or pong.
const CONTROL_HEADER: usize = 6;

/// Headers of the client that the call gets, too.
const FORWARDED: [HeaderName; 3] = [header::ORIGIN, header::REFERER, header::AUTHORIZATION];

/// A call that begins when its connection has become a WebSocket.
#[derive(Clone, Debug)]
pub(crate) struct WebSocketCall {
    services: Services,
    uri: Uri,
    headers: HeaderMap,
    account: Account,
}

/// The response to a request for a WebSocket, which has the call as an extension; `None` for other
/// requests.
pub(super) fn switch<B>(services: &Services, request: &Request<B>) -> Option<Response<Body>> {
    let headers = request.headers();
    let asked = has_token(headers, &header::CONNECTION, "upgrade")
        && has_token(headers, &header::UPGRADE, "websocket");
    asked.then(|| match accepted_key(request) {
        Ok(key) => switching(services, request, &key),
        Err(why) => {
            let why = format!("websocket: the client is not using the websocket protocol: {why}\n");
            let mut response = text(StatusCode::BAD_REQUEST, why);
            let version = HeaderValue::from_static(VERSION);
            response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, version);
            response
        }
    })
}

fn switching<B>(services: &Services, request: &Request<B>, key: &str) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    let key = HeaderValue::try_from(key).expect("base64 is text");
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, key);
    if protocol(request.headers()).is_some_and(|protocol| protocol.starts_with("Bearer")) {
        let bearer = HeaderValue::from_static("Bearer");
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, bearer);
    }
    response.extensions_mut().insert(WebSocketCall {
        services: services.clone(),
        uri: request.uri().clone(),
        headers: call_headers(request.headers()),
        account: request.extensions().get().cloned().unwrap_or_default(),
    });
    response
}

/// Whether a header that is a list contains a word.
fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|word| word.trim().eq_ignore_ascii_case(token))
}

/// The server's answer to the client's key, which proves that it knows the protocol.
fn accepted_key<B>(request: &Request<B>) -> Result<String, &'static str> {
    if request.method() != Method::GET {
        return Err("request method is not GET");
    }
    if !has_token(request.headers(), &header::SEC_WEBSOCKET_VERSION, VERSION) {
        return Err("unsupported version: 13 not found in 'Sec-Websocket-Version' header");
    }
    let key =
        request.headers().get(header::SEC_WEBSOCKET_KEY).map_or(&b""[..], |key| key.as_bytes());
    if !STANDARD.decode(key).is_ok_and(|key| key.len() == 16) {
        return Err("'Sec-WebSocket-Key' header must be Base64 encoded value of 16-byte in length");
    }
    Ok(STANDARD.encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize()))
}

fn protocol(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()
}

/// The headers of the call. A browser cannot set the header with the token, so that also comes as
/// the protocol `Bearer, TOKEN` or as the cookie `token`.
fn call_headers(asked: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in FORWARDED {
        headers.extend(asked.get(&name).map(|value| (name, value.clone())));
    }
    let of_protocol = protocol(asked).and_then(|protocol| protocol.split_once("Bearer,"));
    let cookies = asked.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let of_cookie = cookies
        .flat_map(|value| value.split(';'))
        .find_map(|one| one.trim().strip_prefix("token="));
    if let Some(token) = of_cookie.or(of_protocol.map(|(_, token)| token.trim())) {
        let token = HeaderValue::try_from(format!("Bearer {token}"));
        headers.extend(token.ok().map(|token| (header::AUTHORIZATION, token)));
    }
    headers
}

impl Upgrade for WebSocketCall {
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin, stop: &Stop) {
        let most = Some(request_limit(&self.services));
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER)
            .max_message_size(most)
            .max_frame_size(most);
        let Ok(memory) = self.account.admit_call(READ_BUFFER) else { return };
        let (reader, writer) = split(stream);
        let stream = join(MeteredReader { reader, unfinished: 0, memory }, writer);
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        let (sender, frames) = mpsc::channel(1);
        let requests = ClientRequests { sender, held: None };
        let streams = route(self.uri.path()).is_some_and(|method| method.is_client_streaming());
        let mut request = Request::new(RequestFrames { frames, single: !streams, ended: false });
        *request.method_mut() = Method::POST;
        (*request.uri_mut(), *request.headers_mut()) = (self.uri, self.headers);
        request.extensions_mut().insert(self.account);
        // The servers are compiled once, for the bodies of clients.
        let call = dispatch_json_call(&self.services, request);
        let responses = ResponseFrames::Awaited(Box::pin(call));
        if let Some(code) = pass_on(&mut socket, requests, responses, stop).await {
            let frame = CloseFrame { code, reason: Default::default() };
            // A client that has gone needs no farewell.
            let _ = socket.close(Some(frame)).await;
        }
        let mut stream = socket.into_inner();
        let _ = poll_fn(|cx| Pin::new(&mut stream).poll_shutdown(cx)).await;
    }
}

/// Passes requests to the call and its responses to the client. Returns the reason for the server's
/// close, or `None` if the client has closed the connection.
async fn pass_on<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<Join<MeteredReader<R>, W>>,
    mut requests: ClientRequests,
    mut responses: ResponseFrames<'_>,
    stop: &Stop,
) -> Option<CloseCode> {
    // Whether a response has begun and is not complete.
    let mut is_open = false;
    loop {
        tokio::select! {
            biased;
            () = stop.triggered() => return Some(CloseCode::Away),
            () = requests.pass_held(), if requests.held.is_some() => {}
            message = socket.next(), if requests.held.is_none() => match message? {
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                    socket.get_mut().reader_mut().unfinished = 0;
                    requests.held = Some(message.into_data());
                }
                // The library queues an answer to each ping, without a limit: a client that sends
                // pings and reads nothing has to wait.
                Ok(Message::Ping(payload) | Message::Pong(payload)) => {
                    let unfinished = &mut socket.get_mut().reader_mut().unfinished;
                    *unfinished = unfinished.saturating_sub(CONTROL_HEADER + payload.len());
                    socket.flush().await.ok()?;
                }
                // The library answers the client's close.
                Ok(_) => {}
                Err(Error::Capacity(_)) => return Some(CloseCode::Size),
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::OutOfMemory => {
                    return Some(CloseCode::Again);
                }
                Err(_) => return None,
            },
            response = poll_fn(|cx| responses.poll_next(cx)) => {
                let (piece, is_final) = match response {
                    Some(Ok(piece)) => piece,
                    Some(Err(_)) => return Some(CloseCode::Error),
                    // A single response has no line end.
                    None if is_open => (Bytes::new(), true),
                    None => return Some(CloseCode::Normal),
                };
                let kind = if replace(&mut is_open, !is_final) { Data::Continue } else { Data::Text };
                let frame = WebSocketFrame::message(piece, OpCode::Data(kind), is_final);
                socket.send(Message::Frame(frame)).await.ok()?;
                // The next response may be there at once, and other tasks wait.
                yield_now().await;
            }
        }
    }
}

/// Counts the library's buffer as lasting state: it grows with the largest message, and stays.
struct MeteredReader<R> {
    reader: R,
    /// The bytes since the last whole request.
    unfinished: usize,
    memory: Charge,
}

impl<R: AsyncRead + Unpin> AsyncRead for MeteredReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes = self.memory.bytes().max(self.unfinished);
        self.memory.resize_stream(bytes).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buf))?;
        self.unfinished += buf.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

/// The client's requests on their way to the call.
struct ClientRequests {
    sender: mpsc::Sender<Bytes>,
    /// A request that the call has not taken yet: until then no other is read.
    held: Option<Bytes>,
}

impl ClientRequests {
    /// Passes the held request on when the call is ready for it. Requests after the last that the
    /// call wants are dropped.
    async fn pass_held(&mut self) {
        let room = self.sender.reserve().await;
        if let (Ok(room), Some(request)) = (room, self.held.take()) {
            room.send(request);
        }
    }
}

/// The client's requests as the body of the call.
struct RequestFrames {
    frames: mpsc::Receiver<Bytes>,
    /// Whether the call takes one request.
    single: bool,
    ended: bool,
}

impl HttpBody for RequestFrames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let frame = ready!(self.frames.poll_recv(cx));
        self.ended = self.single;
        Poll::Ready(frame.map(|frame| Ok(Frame::data(frame))))
    }
}

/// The responses of the call. Each is one frame of its body, or several if it is large.
enum ResponseFrames<'a> {
    /// The call has not answered yet.
    Awaited(Pin<Box<dyn Future<Output = Response<Body>> + 'a>>),
    /// It answers.
    Begun(Body),
}

impl ResponseFrames<'_> {
    /// The next piece of a response, and whether it is known to be the last of it; `None` at the end.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(Bytes, bool), Status>>> {
        loop {
            let body = match self {
                ResponseFrames::Awaited(call) => {
                    *self = ResponseFrames::Begun(ready!(call.as_mut().poll(cx)).into_body());
                    continue;
                }
                ResponseFrames::Begun(body) => body,
            };
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)?) else {
                *body = Body::empty();
                return Poll::Ready(None);
            };
            let mut piece = frame.into_data().unwrap_or_default();
            let ends_line = piece.ends_with(b"\n");
            piece.truncate(piece.len() - usize::from(ends_line));
            if !piece.is_empty() {
                return Poll::Ready(Some(Ok((piece, ends_line || body.is_end_stream()))));
            }
        }
    }
}
