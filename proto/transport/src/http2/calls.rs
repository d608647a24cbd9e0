//! The calls of a connection.

use super::body::{BodySender, request_body};
use super::collect::{Arrival, ArrivingRequest};
use super::head::{CALL_BYTES, CallClass, CallHead, HTTP_CALL_BYTES};
use super::io::{ConnectionError, ConnectionIo, INPUT_BYTES};
use super::respond::{
    HttpResponse, begin_messages, complete_headers, refuse, respond, respond_keep_alives,
    respond_kv, without_body,
};
use super::wakers::CallWakers;
use crate::admission::{Account, Charge, Grant, Outcome, Resource, StallTimer};
use crate::connection::Transport;
use crate::control::ConnectionControl;
use crate::deadline::{self, respond_within_timeout};
use crate::frequent::{KeepAliveCall, KvCall};
use crate::service::Service;
use crate::spare_buffers;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Extensions, Method, header};
use http_body_util::Full;
use keel_core::Instant;
use keel_host::Time;
use keel_http2::{ErrorCode, Event, Http2Connection, STREAM_WINDOW, StreamKey};
use keel_wire::messages::grpc_call::{RequestBody, is_grpc};
use std::collections::VecDeque;
use std::mem::take;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::{Code, Status};

/// A stream's first window arrives unasked. It is so small that this many fit the budget, but at least one frame.
const WINDOWS_PER_BUDGET: usize = 2048;
pub(super) const WINDOW_MIN: u32 = 16 * 1024;

/// The large responses that a client may leave unread before its further frequent calls wait. Each keeps a
/// state in memory.
const UNREAD_MAX: usize = 1024;

/// A stream with this much window is being read. Clients return a window only when up to half of it is used, so
/// this is well below half of the proxy's.
const OPEN_WINDOW: usize = 8 * 1024;

/// How often parked calls are looked at: their deadlines pass, and other connections free memory.
const PARKED_INTERVAL: Duration = Duration::from_millis(100);

/// Data that does not complete a large request is only copied, so this many bytes of it count as one towards a turn.
/// Otherwise a large write would wait for all other clients once for each read of it.
const UPLOAD_DISCOUNT: usize = 8;

/// The window of a stream that is no call of `KV`, once it sends something large.
const WIDE_WINDOW: u32 = 1024 * 1024;

/// A call in progress.
struct OpenCall<T: Time> {
    call: ConnectionCall<T>,
    /// What it takes without having waited for it.
    memory: Charge,
    _long_head: Option<Charge>,
    grants: Vec<Grant>,
    stall: StallTimer<T>,
    /// The deadline of a frequent one.
    due: Option<Instant>,
    /// Whether it is in one of the lists of those that wait for the client to read.
    is_parked: bool,
    has_waited: bool,
}

enum ConnectionCall<T: Time> {
    /// One of `KV` that has not begun.
    Collecting(ArrivingRequest<T>),
    /// A frequent one.
    Kv(KvCall),
    /// The large response to a frequent one, which the second field counts.
    Unread(HttpResponse, Rc<()>),
    /// A stream of keep-alives.
    KeepAlives(Box<dyn KeepAliveCall>),
    /// Any other.
    Http { request: Option<BodySender>, response: HttpResponse, wide_window: Option<Charge> },
}

/// The calls of a connection.
pub(super) struct Http2Calls<A, T: Time> {
    connection: Http2Connection<CallHead>,
    /// By the keys of their streams.
    calls: Vec<Option<OpenCall<T>>>,
    wakers: CallWakers,
    /// Those that can go on.
    woken: Vec<StreamKey>,
    /// Those whose request had begun to arrive in the last read.
    arriving: Vec<StreamKey>,
    /// Those that wait because unsent responses take too much memory, and because too many are unread.
    parked: [VecDeque<StreamKey>; 2],
    /// When they are looked at again.
    review: Option<Pin<Box<T::Sleep>>>,
    unread: Rc<()>,
    /// What the unsent responses take.
    unsent: Charge,
    /// The first window of its streams.
    window: u32,
    /// The longest request of `KV` that is collected; `None` if the service reads them itself.
    collected_max: Option<usize>,
    /// The bytes of all such requests so far.
    uploaded: u64,
    /// The bytes of the last read that do not count towards its turn.
    discounted: usize,
    /// The next read, of a client that sends more than a turn takes.
    next_read: Option<Pin<Box<dyn Future<Output = ()>>>>,
    service: Rc<A>,
    account: Account,
    control: Arc<ConnectionControl>,
    time: T,
    sends_dates: bool,
}

impl<A: Service, T: Time> Http2Calls<A, T> {
    pub(super) fn new(
        service: Rc<A>,
        account: Account,
        control: Arc<ConnectionControl>,
        time: T,
        transport: &Transport,
        mark: impl Fn(&mut Extensions) + 'static,
    ) -> Http2Calls<A, T> {
        let Transport { streams_max, sends_dates, .. } = *transport;
        let window = account.budget().and_then(|it| u32::try_from(it / WINDOWS_PER_BUDGET).ok());
        let window = window.unwrap_or(u32::MAX).clamp(WINDOW_MIN, STREAM_WINDOW);
        let connection =
            Http2Connection::with_stream_window(streams_max, window, move |mut request| {
                mark(request.extensions_mut());
                CallHead::of(request)
            });
        // A proxy's own limit is lower: a budget holds at least eight of the largest requests.
        let of_proxy = account.budget().map(|budget| budget / 4);
        Http2Calls {
            connection,
            window,
            collected_max: service.framed_max().or(of_proxy),
            uploaded: 0,
            discounted: 0,
            calls: Vec::new(),
            wakers: CallWakers::default(),
            woken: Vec::new(),
            arriving: Vec::new(),
            parked: Default::default(),
            review: None,
            unread: Rc::default(),
            unsent: account.charge(0),
            next_read: None,
            service,
            account,
            control,
            time,
            sends_dates,
        }
    }

    fn handle(&mut self, event: Event<'_, CallHead>) {
        match event {
            Event::Head { key, head, ends } => {
                self.control.on_request(self.connection.is_acknowledged());
                if self.calls.len() <= key {
                    self.calls.resize_with(key + 1, || None);
                }
                match head.admit(&self.account) {
                    Ok(memory) => self.open(key, head, ends, memory),
                    Err(overloaded) => refuse(&mut self.connection, key, overloaded.into()),
                }
            }
            Event::Data { key, data, ends } => self.receive_data(key, data, ends),
            Event::Reset { key } => self.calls[key] = None,
        }
    }

    fn open(
        &mut self,
        key: StreamKey,
        head: Rc<CallHead>,
        ends: bool,
        (memory, _long_head): (Charge, Option<Charge>),
    ) {
        let call = match head.keep_alives {
            _ if ends => self.http_call(&head, None, Body::empty()),
            _ if head.class == CallClass::Kv && self.collected_max.is_some() => {
                // A deadline beyond the clock's range is none.
                let timeout = head.timeout.filter(|span| u64::try_from(span.as_nanos()).is_ok());
                let due = timeout.map(|span| self.time.now().after(span));
                self.arriving.push(key);
                ConnectionCall::Collecting(ArrivingRequest::new(head, due, self.window))
            }
            method => match method.and_then(|it| self.service.begin_keep_alives(it, &head.request))
            {
                Some(Ok(call)) => {
                    begin_messages(&mut self.connection, key);
                    ConnectionCall::KeepAlives(call)
                }
                Some(Err(status)) => return refuse(&mut self.connection, key, status),
                None => self.streaming_http_call(key, &head),
            },
        };
        let runs_now = ends || matches!(call, ConnectionCall::KeepAlives(_));
        self.calls[key] = Some(OpenCall {
            call,
            memory,
            _long_head,
            grants: Vec::new(),
            stall: StallTimer::for_response(),
            due: None,
            is_parked: false,
            has_waited: false,
        });
        if runs_now {
            self.advance(key);
        }
    }

    fn receive_data(&mut self, key: StreamKey, data: &[u8], ends: bool) {
        let Some(OpenCall { call, memory, .. }) = &mut self.calls[key] else {
            return self.connection.release(key, data.len() as u32);
        };
        let (counted, runs_now) = match call {
            ConnectionCall::Collecting(request) => {
                self.uploaded += data.len() as u64;
                let is_complete = request.receive(data, ends, self.collected_max.unwrap_or(0));
                self.arriving.extend((!is_complete).then_some(key));
                if !is_complete && request.announced_bytes() > INPUT_BYTES {
                    self.discounted += data.len() - data.len() / UPLOAD_DISCOUNT;
                }
                (memory.readmit_call(CALL_BYTES + request.ungranted_bytes()), is_complete)
            }
            ConnectionCall::KeepAlives(call) => {
                call.receive(data, ends);
                (memory.resize_stream(CALL_BYTES + call.memory()), true)
            }
            ConnectionCall::Http { request: Some(request), wide_window, .. } => {
                request.send(data, ends);
                if wide_window.is_none()
                    && request.longest() > self.window as usize / 2
                    && self.account.has_room_to_keep(WIDE_WINDOW as usize)
                {
                    *wide_window = Some(self.account.charge(WIDE_WINDOW as usize));
                    self.connection.widen(key, WIDE_WINDOW - self.window);
                }
                (memory.resize_stream(HTTP_CALL_BYTES + request.memory()), false)
            }
            // The call has begun without it.
            _ => return self.connection.release(key, data.len() as u32),
        };
        match counted {
            Err(overloaded) => self.fail(key, overloaded.into()),
            Ok(()) if runs_now => self.run(key),
            Ok(()) => {}
        }
    }

    /// Begins a call of `KV` whose request is complete, or too long.
    fn begin(&mut self, key: StreamKey) {
        let mut open = self.calls[key].take().expect("it has just run");
        let ConnectionCall::Collecting(request) = &mut open.call else {
            unreachable!("its request has arrived")
        };
        let (body, grants) = request.take();
        (open.grants, open.due) = (grants, request.due);
        open.call = match self.begin_call(&request.head, request.due, body) {
            Ok(call) => call,
            Err(status) => return refuse(&mut self.connection, key, status),
        };
        self.calls[key] = Some(open);
        self.advance(key);
    }

    fn begin_call(
        &self,
        head: &CallHead,
        due: Option<Instant>,
        body: Bytes,
    ) -> Result<ConnectionCall<T>, Status> {
        let left = due.map(|due| due.since(self.time.now()));
        if left == Some(Duration::ZERO) {
            return Err(deadline::exceeded());
        }
        let kv = head
            .frequent
            .and_then(|method| self.service.begin_kv(method, &head.request, &body, &self.account));
        Ok(match (kv, left) {
            (Some(call), Some(left)) => {
                ConnectionCall::Kv(deadline::call_within(self.time.clone(), left, call))
            }
            (Some(call), None) => ConnectionCall::Kv(call),
            (None, _) if body.is_empty() => self.http_call(head, None, Body::empty()),
            (None, _) => self.http_call(head, None, Body::new(Full::new(body))),
        })
    }

    /// Any other call whose request goes on.
    fn streaming_http_call(&mut self, key: StreamKey, head: &CallHead) -> ConnectionCall<T> {
        let length = head.request.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let (sender, body) =
            request_body(length, is_grpc(head.request.headers()), self.wakers.of(key));
        self.wakers.of(key).wake_by_ref();
        self.http_call(head, Some(sender), Body::new(body))
    }

    fn http_call(
        &self,
        head: &CallHead,
        request: Option<BodySender>,
        body: Body,
    ) -> ConnectionCall<T> {
        let service = Rc::clone(&self.service);
        let answer = async move |request| service.answer(request).await;
        let received = head.request.clone().map(|()| RequestBody::Right(body));
        let response = respond_within_timeout(self.time.clone(), received, answer);
        let response = match *head.request.method() {
            Method::HEAD => HttpResponse::Awaited(Box::pin(response.map(without_body))),
            _ => HttpResponse::Awaited(Box::pin(response)),
        };
        ConnectionCall::Http { request, response, wide_window: None }
    }

    /// Ends a call. One that has begun may have taken effect, so it is never told that it was refused: its stream
    /// is reset, with a code after which clients resume their watches and repeat no write.
    fn fail(&mut self, key: StreamKey, status: Status) {
        match self.calls[key].take().map(|open| open.call) {
            Some(ConnectionCall::Collecting(_)) => refuse(&mut self.connection, key, status),
            Some(
                ConnectionCall::Kv(_)
                | ConnectionCall::Http { response: HttpResponse::Awaited(_), .. },
            ) if status.code() == Code::DeadlineExceeded => {
                refuse(&mut self.connection, key, status)
            }
            _ => self.connection.reset(key, ErrorCode::Internal),
        }
    }

    /// For each list of parked calls, whether they have to go on waiting.
    fn are_parked(&mut self) -> [bool; 2] {
        let unsent = self.connection.unsent();
        // A stream outlives its call until the response is sent, and may be larger than that.
        self.unsent.set(unsent + self.connection.stream_bytes().min(16 * unsent));
        let lacks_memory = self.unsent.bytes() >= INPUT_BYTES && self.account.is_near_limit();
        [lacks_memory, Rc::strong_count(&self.unread) > UNREAD_MAX]
    }

    /// Runs a call as far as it gets, and holds it to the least rate if it then waits for its client to read.
    fn advance(&mut self, key: StreamKey) {
        self.run_or_park(key);
        let Some(open) = self.calls.get_mut(key).and_then(Option::as_mut) else { return };
        if !self.account.has_grants() || !open.is_parked && self.connection.has_sent_all(key) {
            return open.stall.stop();
        }
        let (cx, moved) =
            (&mut Context::from_waker(self.wakers.of(key)), self.connection.progress(key));
        if let Poll::Ready(status) = open.stall.poll(cx, &self.time, &self.account, moved) {
            self.fail(key, status);
        }
    }

    fn run_or_park(&mut self, key: StreamKey) {
        let [lacks_memory, has_unread] = self.are_parked();
        let Some(open) = self.calls.get_mut(key).and_then(Option::as_mut) else { return };
        let list = match open.call {
            ConnectionCall::Kv(_) if has_unread => 1,
            // These add little, and must not wait.
            ConnectionCall::Collecting(_) | ConnectionCall::KeepAlives(_) => return self.run(key),
            // The other streams may be those of other clients, behind a proxy.
            _ if lacks_memory && !self.connection.can_send(key, OPEN_WINDOW) => 0,
            _ => return self.run(key),
        };
        if !std::mem::replace(&mut open.is_parked, true) {
            if !std::mem::replace(&mut open.has_waited, true) {
                self.account.count_held_back(Resource::Memory, Outcome::Waited);
            }
            self.parked[list].push_back(key);
        }
    }

    /// Runs parked calls for as long as they need not wait. Returns whether there were any.
    fn advance_parked(&mut self, cx: &mut Context<'_>) -> bool {
        let is_due = self.review.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready());
        if is_due {
            self.review = None;
            take(&mut self.parked).into_iter().flatten().for_each(|key| self.unpark(key));
        }
        let mut has_advanced = is_due;
        for list in 0..self.parked.len() {
            while !self.are_parked()[list]
                && let Some(key) = self.parked[list].pop_front()
            {
                self.unpark(key);
                has_advanced = true;
            }
        }
        has_advanced |= self.unpark_open_windows();
        if self.review.is_none() && self.parked.iter().any(|list| !list.is_empty()) {
            let next = self.time.now().after(PARKED_INTERVAL);
            self.review = Some(Box::pin(self.time.sleep_until(next)));
            // The timer has to be polled once.
            return true;
        }
        has_advanced
    }

    /// Runs the calls that were parked for memory and whose client has read since. Returns whether there were any.
    fn unpark_open_windows(&mut self) -> bool {
        let mut has_advanced = false;
        for _ in 0..self.parked[0].len() {
            let key = self.parked[0].pop_front().expect("only this loop takes any");
            if self.calls[key].is_some() && !self.connection.can_send(key, OPEN_WINDOW) {
                self.parked[0].push_back(key);
            } else {
                self.unpark(key);
                has_advanced = true;
            }
        }
        has_advanced
    }

    fn unpark(&mut self, key: StreamKey) {
        let Some(open) = self.calls[key].as_mut().filter(|open| open.is_parked) else { return };
        open.is_parked = false;
        match open.due {
            Some(due) if due <= self.time.now() => self.fail(key, deadline::exceeded()),
            _ => self.advance(key),
        }
    }

    fn run(&mut self, key: StreamKey) {
        let Some(OpenCall { call, memory, .. }) = &mut self.calls[key] else { return };
        let cx = &mut Context::from_waker(self.wakers.of(key));
        let connection = &mut self.connection;
        let is_over = match call {
            ConnectionCall::Collecting(request) => loop {
                let arrival = request.poll(cx, (&self.time, &self.account), self.uploaded);
                memory.set(CALL_BYTES + request.ungranted_bytes());
                match arrival {
                    Poll::Pending => return,
                    Poll::Ready(Ok(Arrival::Credit(more))) => connection.widen(key, more),
                    Poll::Ready(Ok(Arrival::Complete)) => return self.begin(key),
                    Poll::Ready(Err(status)) => return self.fail(key, status),
                }
            },
            ConnectionCall::Kv(kv) => {
                let Poll::Ready(result) = kv.as_mut().poll(cx) else { return };
                if let Some(body) = respond_kv(connection, key, result) {
                    *call =
                        ConnectionCall::Unread(HttpResponse::Begun(body), Rc::clone(&self.unread));
                    return self.run(key);
                }
                true
            }
            ConnectionCall::Unread(response, _counted) => {
                respond(connection, key, response, cx, |_| {})
            }
            ConnectionCall::KeepAlives(call) => {
                let is_over = respond_keep_alives(connection, key, call.as_mut(), cx);
                if !is_over {
                    connection.release(key, call.take_read());
                    memory.set(CALL_BYTES + call.memory());
                }
                is_over
            }
            ConnectionCall::Http { request, response, .. } => {
                let is_over = respond(connection, key, response, cx, |response| {
                    complete_headers(response, self.sends_dates.then(|| self.time.unix()));
                });
                if let Some(request) = request.as_ref().filter(|_| !is_over) {
                    connection.release(key, request.take_read());
                    memory.set(HTTP_CALL_BYTES + request.memory());
                }
                is_over
            }
        };
        if is_over {
            self.calls[key] = None;
        }
    }

    /// Moves bytes and runs calls until everything waits. `Ready` is the end of the connection.
    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut ConnectionIo<S>,
    ) -> Poll<Result<(), ConnectionError>> {
        spare_buffers::lend(self.connection.output());
        let end = self.turn(cx, io);
        spare_buffers::reclaim(self.connection.output());
        end
    }

    fn turn<S: AsyncRead + AsyncWrite + Unpin>(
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
                let account = self.account.clone();
                self.next_read = Some(Box::pin(async move { account.turn().await }));
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            // A call that begins before its request is complete runs in the next turn: the client may
            // say more about it.
            self.wakers.take(cx, &mut self.woken);
            let read = self.read(cx, io);
            match read {
                Poll::Pending => {
                    self.advance_woken();
                    ready!(self.write(cx, io))?;
                    if self.connection.is_finished() {
                        return Poll::Ready(Ok(()));
                    }
                    // Those that were woken meanwhile have woken the task. It returns in any case: tokio
                    // lets calls wait that it finds ready too often in one turn.
                    if self.advance_parked(cx) || !self.woken.is_empty() {
                        cx.waker().wake_by_ref();
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Ok(0)) => return Poll::Ready(Ok(())),
                Poll::Ready(Ok(read)) => came += read.saturating_sub(take(&mut self.discounted)),
                Poll::Ready(Err(error)) => {
                    // It has told the client why.
                    let _ = io.write(cx, self.connection.output());
                    return Poll::Ready(Err(error));
                }
            }
            self.advance_woken();
        }
    }

    /// Reads and handles what the client has sent, if it is its turn. Returns the number of bytes.
    fn read<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut ConnectionIo<S>,
    ) -> Poll<Result<usize, ConnectionError>> {
        if let Some(turn) = &mut self.next_read {
            ready!(turn.as_mut().poll(cx));
            self.next_read = None;
        }
        let read = io.read(cx, |input| {
            self.control.on_frames();
            while let Some(event) = self.connection.receive(input)? {
                self.handle(event);
            }
            Ok(())
        });
        // Most requests are complete by now, and need neither a timer nor a grant.
        while let Some(key) = self.arriving.pop() {
            if matches!(self.calls[key], Some(OpenCall { call: ConnectionCall::Collecting(_), .. }))
            {
                self.run(key);
            }
        }
        read
    }

    fn advance_woken(&mut self) {
        let mut woken = take(&mut self.woken);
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
        // A request or the supervisor ends this wait, and either wakes the task.
        if self.control.is_handshake_withheld() {
            return Poll::Pending;
        }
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
