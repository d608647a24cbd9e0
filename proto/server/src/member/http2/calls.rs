//! The calls of a connection.

use super::body::{BodySender, request_body};
use super::io::{ConnectionError, ConnectionIo, INPUT_BYTES};
use super::respond::{
    HttpResponse, begin_messages, complete_headers, refuse, respond, respond_keep_alives,
    respond_kv, without_body,
};
use super::wakers::CallWakers;
use crate::api::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod, RequestBody};
use crate::deadline::{self, respond_within_timeout};
use crate::member::http_server::Answer;
use crate::member::listener::Transport;
use crate::telemetry::audit::ClientInfo;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Extensions, Method, Request, header};
use http_body_util::Full;
use keel_host::Time;
use keel_http2::{Event, Http2Connection, StreamKey};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;

/// A request's buffer has room for at most this many times the bytes that have arrived.
const RESERVE_FACTOR: usize = 8;

/// The head of a request, and what follows from it.
pub(super) struct CallHead {
    request: Request<()>,
    /// The method, if it is one of `KV` that needs no stream.
    frequent: Option<KvMethod>,
    /// The method, if the call is one of keep-alives without a deadline.
    keep_alives: Option<KeepAliveMethod>,
    timeout: Option<Duration>,
}

/// A call in progress.
enum ConnectionCall {
    /// Its request has not arrived completely.
    Collecting { head: Rc<CallHead>, body: Vec<u8> },
    /// A frequent one.
    Kv(KvCall),
    /// A stream of keep-alives.
    KeepAlives(Box<KeepAliveCall>),
    /// Any other.
    Http { request: Option<BodySender>, response: HttpResponse },
}

/// The calls of a connection.
pub(super) struct Http2Calls<A, T> {
    connection: Http2Connection<CallHead>,
    /// By the keys of their streams.
    calls: Vec<Option<ConnectionCall>>,
    wakers: CallWakers,
    /// Those that can go on.
    woken: Vec<StreamKey>,
    answer: A,
    client: Arc<ClientInfo>,
    time: T,
    sends_dates: bool,
}

impl<A: Answer, T: Time> Http2Calls<A, T> {
    pub(super) fn new(
        answer: A,
        client: Arc<ClientInfo>,
        time: T,
        transport: &Transport,
        mark: impl Fn(&mut Extensions) + 'static,
    ) -> Http2Calls<A, T> {
        let Transport { streams_max, sends_dates, .. } = *transport;
        let connection = Http2Connection::new(streams_max, move |mut request: Request<()>| {
            mark(request.extensions_mut());
            let timeout = deadline::timeout(request.headers());
            let frequent = KvMethod::of(&request).filter(|_| timeout.is_ok());
            let keep_alives = KeepAliveMethod::of(&request).filter(|_| matches!(timeout, Ok(None)));
            CallHead { frequent, keep_alives, timeout: timeout.unwrap_or_default(), request }
        });
        let (calls, wakers) = (Vec::new(), CallWakers::default());
        let woken = Vec::new();
        Http2Calls { connection, calls, wakers, woken, answer, client, time, sends_dates }
    }

    fn handle(&mut self, event: Event<'_, CallHead>) {
        match event {
            Event::Head { key, head, ends } => {
                if self.calls.len() <= key {
                    self.calls.resize_with(key + 1, || None);
                }
                if ends {
                    self.begin(key, &head, Bytes::new());
                } else if head.frequent.is_some() && self.answer.services().is_some() {
                    self.calls[key] = Some(ConnectionCall::Collecting { head, body: Vec::new() });
                } else if let Some((method, services)) =
                    head.keep_alives.zip(self.answer.services())
                {
                    let call = services.begin_keep_alives(method, &head.request, &self.client);
                    self.begin_keep_alives(key, call);
                } else {
                    self.begin_http(key, &head);
                }
            }
            Event::Data { key, data, ends } => self.receive_data(key, data, ends),
            Event::Reset { key } => self.end(key),
        }
    }

    fn receive_data(&mut self, key: StreamKey, data: &[u8], ends: bool) {
        match &mut self.calls[key] {
            Some(ConnectionCall::Collecting { head, body }) => {
                let head = Rc::clone(head);
                let most = self.answer.services().map_or(0, |services| services.framed_max());
                self.connection.release(key, data.len() as u32);
                if ends && body.is_empty() {
                    return self.begin(key, &head, Bytes::copy_from_slice(data));
                }
                reserve_for(body, data);
                body.extend_from_slice(data);
                // The beginning of a message that is too long suffices to refuse it.
                if ends || body.len() > most {
                    let body = Bytes::from(std::mem::take(body));
                    self.begin(key, &head, body);
                }
            }
            Some(ConnectionCall::KeepAlives(call)) => {
                call.receive(data, ends);
                self.advance(key);
            }
            Some(ConnectionCall::Http { request: Some(request), .. }) => request.send(data, ends),
            // The service has answered without it.
            _ => self.connection.release(key, data.len() as u32),
        }
    }

    /// Begins a call whose request is complete, or too long.
    fn begin(&mut self, key: StreamKey, head: &CallHead, body: Bytes) {
        let kv = head.frequent.zip(self.answer.services()).and_then(|(method, services)| {
            services.begin_kv(method, &head.request, &body, &self.client)
        });
        let call = match kv {
            Some(call) => {
                // The call may write to the buffer if it is its only owner.
                drop(body);
                ConnectionCall::Kv(match head.timeout {
                    Some(span) => deadline::call_within(self.time.clone(), span, call),
                    None => call,
                })
            }
            None if body.is_empty() => self.http_call(head, None, Body::empty()),
            None => self.http_call(head, None, Body::new(Full::new(body))),
        };
        self.calls[key] = Some(call);
        self.advance(key);
    }

    fn begin_keep_alives(&mut self, key: StreamKey, call: Result<KeepAliveCall, Status>) {
        match call {
            Ok(call) => {
                begin_messages(&mut self.connection, key);
                self.calls[key] = Some(ConnectionCall::KeepAlives(Box::new(call)));
                self.advance(key);
            }
            Err(status) => refuse(&mut self.connection, key, status),
        }
    }

    /// Begins any other call whose request goes on.
    fn begin_http(&mut self, key: StreamKey, head: &CallHead) {
        let length = head.request.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let (sender, body) = request_body(length, self.wakers.of(key));
        self.calls[key] = Some(self.http_call(head, Some(sender), Body::new(body)));
        self.wakers.of(key).wake_by_ref();
    }

    fn http_call(
        &self,
        head: &CallHead,
        request: Option<BodySender>,
        body: Body,
    ) -> ConnectionCall {
        let (answer, client) = (self.answer.clone(), Arc::clone(&self.client));
        let answer = async move |request| answer.answer(request, client).await;
        let received = head.request.clone().map(|()| RequestBody::Right(body));
        let response = respond_within_timeout(self.time.clone(), received, answer);
        let response = match *head.request.method() {
            Method::HEAD => HttpResponse::Awaited(Box::pin(response.map(without_body))),
            _ => HttpResponse::Awaited(Box::pin(response)),
        };
        ConnectionCall::Http { request, response }
    }

    /// Drops a call, and lets the client send what that has not read.
    fn end(&mut self, key: StreamKey) {
        let held = match self.calls[key].take() {
            Some(ConnectionCall::KeepAlives(call)) => call.held(),
            Some(ConnectionCall::Http { request: Some(request), .. }) => request.held(),
            _ => return,
        };
        self.connection.release_connection(held);
    }

    /// Runs a call as far as it gets.
    fn advance(&mut self, key: StreamKey) {
        let Some(call) = self.calls.get_mut(key).and_then(Option::as_mut) else { return };
        let cx = &mut Context::from_waker(self.wakers.of(key));
        let (request, response) = match call {
            ConnectionCall::Collecting { .. } => return,
            ConnectionCall::Kv(call) => {
                if let Poll::Ready(result) = call.as_mut().poll(cx) {
                    self.calls[key] = None;
                    respond_kv(&mut self.connection, key, &result);
                }
                return;
            }
            ConnectionCall::KeepAlives(call) => {
                return match respond_keep_alives(&mut self.connection, key, call, cx) {
                    true => self.end(key),
                    false => self.connection.release(key, call.take_read()),
                };
            }
            ConnectionCall::Http { request, response } => (request, response),
        };
        let is_over = respond(&mut self.connection, key, response, cx, |response| {
            complete_headers(response, self.sends_dates.then(|| self.time.unix()));
        });
        if is_over {
            self.end(key);
        } else if let Some(request) = request {
            self.connection.release(key, request.take_read());
        }
    }

    /// Moves bytes and runs calls until everything waits. `Ready` is the end of the connection.
    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut ConnectionIo<S>,
    ) -> Poll<Result<(), ConnectionError>> {
        let mut came = 0;
        loop {
            // A client that is blocked in writing reads later, so the server reads on. But it does not work
            // for one that never reads.
            let written = self.write(cx, io);
            if written.is_pending() && self.connection.is_congested() {
                return Poll::Pending;
            }
            if let Poll::Ready(result) = written {
                result?;
                if self.connection.is_finished() {
                    return Poll::Ready(Ok(()));
                }
            }
            if came >= INPUT_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            // A call that begins before its request is complete runs in the next turn: the client may
            // say more about it.
            self.wakers.take(cx, &mut self.woken);
            let read = io.read(cx, |input| {
                while let Some(event) = self.connection.receive(input)? {
                    self.handle(event);
                }
                Ok(())
            });
            match read {
                Poll::Pending => {
                    self.advance_woken();
                    ready!(self.write(cx, io))?;
                    if self.connection.is_finished() {
                        return Poll::Ready(Ok(()));
                    }
                    // Those that were woken meanwhile have woken the task. It returns in any case: tokio
                    // lets calls wait that it finds ready too often in one turn.
                    if !self.woken.is_empty() {
                        cx.waker().wake_by_ref();
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Ok(0)) => return Poll::Ready(Ok(())),
                Poll::Ready(Ok(read)) => came += read,
                Poll::Ready(Err(error)) => {
                    // It has told the client why.
                    let _ = io.write(cx, self.connection.output());
                    return Poll::Ready(Err(error));
                }
            }
            self.advance_woken();
        }
    }

    fn advance_woken(&mut self) {
        let mut woken = std::mem::take(&mut self.woken);
        for key in woken.drain(..) {
            self.advance(key);
        }
        self.woken = woken;
    }

    /// Writes everything that the client's windows allow.
    fn write<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut ConnectionIo<S>,
    ) -> Poll<Result<(), ConnectionError>> {
        loop {
            self.woken.extend(self.connection.fill());
            let output = self.connection.output();
            let is_last = output.is_empty();
            ready!(io.write(cx, output))?;
            if is_last {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Asks the client to begin no more calls.
    pub(super) fn shut_down(&mut self) {
        self.connection.shut_down();
    }

    pub(super) fn ping_client(&mut self) {
        self.connection.ping_client();
    }
}

/// Makes room for the next data of a message, and for the rest that it announces. A client may announce
/// more than it sends, so that counts only up to a multiple of what has arrived.
fn reserve_for(body: &mut Vec<u8>, data: &[u8]) {
    let arrived = body.len() + data.len();
    let announced = framed_len(if body.is_empty() { data } else { body });
    if arrived > body.capacity() && arrived <= announced {
        let room = announced.min(RESERVE_FACTOR * arrived);
        body.reserve_exact(room - body.len());
    }
}

/// The length of a message that begins with `data`, together with its prefix.
fn framed_len(data: &[u8]) -> usize {
    match data {
        [_, a, b, c, d, ..] => u32::from_be_bytes([*a, *b, *c, *d]) as usize + 5,
        _ => 0,
    }
}
