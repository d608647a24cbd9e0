//! gRPC's own counters: calls started, messages, and completed calls by code.
//!
//! As in etcd, every method is exported from the start, at zero, except for those of locks and
//! elections, which appear with their first use. These are about nine hundred counters, so the
//! unused ones are created only at the first scrape. Calls of unknown methods are not counted:
//! clients could choose any name.

use super::frames::MessageCounter;
use crate::rpcs::{self, Kind, RPCS, Rpc};
use crate::timing::Timing;
use http_body::{Body as HttpBody, Frame, SizeHint};
use keel_core::Instant;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry,
};
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::{Code, Status};

/// Services whose methods are not shown before they are used: two as in etcd, and one that etcd lacks.
const SHOWN_LATER: [&str; 3] = ["keelpb.Load", "v3electionpb.Election", "v3lockpb.Lock"];

/// grpc-go's names of the status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// grpc-go's name of a status code.
pub fn code_name(code: Code) -> &'static str {
    CODES[code as usize]
}

const METHOD: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];
const HANDLED: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

/// The counters of every method.
#[derive(Debug)]
pub struct Calls {
    families: CallFamilies,
    /// By the position of a method in the table.
    methods: [OnceLock<Arc<MethodCounters>>; RPCS.len()],
}

/// The metric families, labelled by method.
#[derive(Debug)]
struct CallFamilies {
    started: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    handled: IntCounterVec,
    /// How long calls take, if that is recorded.
    handling: OnceLock<HistogramVec>,
}

/// The counters of one method.
#[derive(Debug)]
struct MethodCounters {
    path: String,
    kind: Kind,
    started: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    handled: Vec<IntCounter>,
    handling: OnceLock<Histogram>,
}

impl CallFamilies {
    fn new(registry: &Registry) -> CallFamilies {
        let counters = |name: &str, help: &str, labels: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), labels).expect(super::VALID);
            registry.register(Box::new(counters.clone())).expect(super::VALID);
            counters
        };
        CallFamilies {
            started: counters("grpc_server_started_total", "Calls started, by method.", &METHOD),
            received: counters(
                "grpc_server_msg_received_total",
                "Messages received from clients, by method: one for each unary call, any number for a \
                 stream.",
                &METHOD,
            ),
            sent: counters(
                "grpc_server_msg_sent_total",
                "Messages sent to clients, by method: one for each unary call, any number for a \
                 stream.",
                &METHOD,
            ),
            handled: counters(
                "grpc_server_handled_total",
                "Calls completed, by method and status code.",
                &HANDLED,
            ),
            handling: OnceLock::new(),
        }
    }

    fn of(&self, rpc: &Rpc) -> Arc<MethodCounters> {
        let Rpc { service, name, kind, .. } = *rpc;
        let labels = [kind.name(), service, name];
        let by_code = |code| self.handled.with_label_values(&[kind.name(), service, name, code]);
        let method = Arc::new(MethodCounters {
            path: format!("/{service}/{name}"),
            kind,
            started: self.started.with_label_values(&labels),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handled: CODES.into_iter().map(by_code).collect(),
            handling: OnceLock::new(),
        });
        if let Some(handling) = self.handling.get() {
            method.handling.get_or_init(|| handling.with_label_values(&labels));
        }
        method
    }
}

impl Calls {
    /// Registers the counters; no method is in use yet.
    ///
    /// # Panics
    ///
    /// The registry has such counters already.
    #[must_use]
    pub fn new(registry: &Registry) -> Calls {
        let methods = [const { OnceLock::new() }; RPCS.len()];
        Calls { families: CallFamilies::new(registry), methods }
    }

    /// Creates the counters of all methods that are exported from the start: called before a
    /// scrape.
    pub fn complete(&self) {
        for (method, rpc) in self.methods.iter().zip(&RPCS) {
            if !SHOWN_LATER.contains(&rpc.service) {
                method.get_or_init(|| self.families.of(rpc));
            }
        }
    }

    pub fn is_extensive(&self) -> bool {
        self.families.handling.get().is_some()
    }

    /// Records how long calls take, from now on.
    pub fn extensive(&self, registry: &Registry) {
        let options = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Time from the start of a call to its end, by method.",
        );
        let handling = self.families.handling.get_or_init(|| {
            let handling = HistogramVec::new(options, &METHOD).expect(super::VALID);
            registry.register(Box::new(handling.clone())).expect(super::VALID);
            handling
        });
        for (method, rpc) in self.methods.iter().zip(&RPCS) {
            let labels = [rpc.kind.name(), rpc.service, rpc.name];
            if let Some(method) = method.get() {
                method.handling.get_or_init(|| handling.with_label_values(&labels));
            }
        }
    }

    /// The counter of messages that clients send with a method. The method is in the table.
    pub fn received(&self, service: &str, method: &str) -> IntCounter {
        let at = rpcs::find(service, method).expect("a method that is served is in the table");
        self.methods[at].get_or_init(|| self.families.of(&RPCS[at])).received.clone()
    }

    /// Counts the start of a call.
    pub fn begin(&self, service: &str, method: &str, timing: &Timing) -> Call {
        self.begin_at(rpcs::find(service, method), timing)
    }

    /// Counts the start of a call of the method at this position in the table.
    #[inline]
    pub fn begin_at(&self, rpc: Option<usize>, timing: &Timing) -> Call {
        let method =
            rpc.map(|at| Arc::clone(self.methods[at].get_or_init(|| self.families.of(&RPCS[at]))));
        let mut begun = None;
        if let Some(method) = &method {
            method.started.inc();
            begun = method.handling.get().map(|_| (timing.now(), timing.clone()));
        }
        Call { method, begun, span: None, record: ObserverGuard(None) }
    }
}

/// Learns how a call ends.
pub trait CallObserver: Debug + Send + Sync {
    /// The call has a result. This may be called again.
    fn ended(&self, code: Code, message: &str);

    /// The call is dropped, with or without a result.
    fn dropped(&self) {}
}

/// Tells an observer that its call is dropped.
#[derive(Debug)]
pub struct ObserverGuard(pub Option<Arc<dyn CallObserver>>);

impl Drop for ObserverGuard {
    #[inline]
    fn drop(&mut self) {
        if let Some(observer) = &self.0 {
            observer.dropped();
        }
    }
}

/// A gRPC call in progress.
#[derive(Debug)]
pub struct Call {
    method: Option<Arc<MethodCounters>>,
    /// Its start and the clock, if its duration is recorded.
    begun: Option<(Instant, Timing)>,
    /// Its trace span.
    span: Option<Arc<dyn CallObserver>>,
    /// Its record for the audit log.
    record: ObserverGuard,
}

impl Call {
    /// The same call, whose end is also recorded in a span.
    #[must_use]
    #[inline]
    pub fn with_span(self, span: Option<Arc<dyn CallObserver>>) -> Call {
        Call { span, ..self }
    }

    /// The same call, whose end is also written to the audit log.
    #[must_use]
    #[inline]
    pub fn with_record(self, record: Option<Arc<dyn CallObserver>>) -> Call {
        Call { record: ObserverGuard(record), ..self }
    }

    /// Its method's path, where it has one answer.
    #[must_use]
    #[inline]
    pub fn unary(&self) -> Option<&str> {
        let method = self.method.as_ref().filter(|method| method.kind == Kind::Unary);
        method.map(|method| method.path.as_str())
    }

    /// The body of a stream's request, whose messages are counted as they pass.
    pub fn receiving<B>(&self, body: B) -> CountedRequest<B> {
        let bidirectional = |method: &&Arc<MethodCounters>| method.kind == Kind::BidiStream;
        let method = self.method.as_ref().filter(bidirectional);
        let received = method.map(|method| method.received.clone());
        CountedRequest { body, received, messages: MessageCounter::default() }
    }

    /// Records the end of a call with one response, or that the call was refused before it began.
    #[inline]
    pub fn end_unary(mut self, code: Code, message: &str) {
        if let Some(method) = self.method.as_ref().filter(|method| method.kind == Kind::Unary) {
            method.count_messages();
        }
        self.count(code, message);
        // Spares the guard a look at a record that has ended.
        self.record.0 = None;
    }

    /// Records that the call was refused before it began.
    pub fn end(&self, status: &Status) {
        if let Some(method) = self.method.as_ref().filter(|method| method.kind == Kind::Unary) {
            method.count_messages();
        }
        self.count(status.code(), status.message());
    }

    /// Records the response. A failure is in its headers, or in the trailers of its stream.
    #[must_use]
    pub fn answered(self, response: http::Response<Body>) -> http::Response<Body> {
        let Some(method) = &self.method else { return response };
        let status = Status::from_header_map(response.headers());
        if method.kind == Kind::Unary || status.is_some() {
            let code = status.as_ref().map_or(Code::Ok, Status::code);
            match method.kind {
                Kind::Unary => method.count_messages(),
                Kind::ServerStream => method.received.inc(),
                Kind::BidiStream => {}
            }
            self.count(code, status.as_ref().map_or("", Status::message));
            return response;
        }
        if method.kind == Kind::ServerStream {
            method.received.inc();
        }
        if response.body().is_end_stream() {
            self.count(Code::Ok, "");
            return response;
        }
        let messages = MessageCounter::default();
        response.map(|body| Body::new(CountedBody { body, call: self.streaming(), messages }))
    }

    /// The same call, once its stream of responses has begun.
    #[inline]
    pub fn streaming(self) -> StreamingCall {
        StreamingCall(self)
    }

    #[inline]
    fn count(&self, code: Code, message: &str) {
        if let Some(span) = &self.span {
            span.ended(code, message);
        }
        if let Some(record) = &self.record.0 {
            record.ended(code, message);
        }
        if let Some(method) = &self.method {
            method.handled[code as usize].inc();
            if let (Some((begun, timing)), Some(handling)) = (&self.begun, method.handling.get()) {
                handling.observe(timing.since(*begun).as_secs_f64());
            }
        }
    }
}

impl MethodCounters {
    /// Counts the messages of a unary call. As in etcd, an error counts as a response.
    #[inline]
    fn count_messages(&self) {
        self.received.inc();
        self.sent.inc();
    }
}

/// A call whose stream of responses has begun.
#[derive(Debug)]
pub struct StreamingCall(Call);

impl StreamingCall {
    #[inline]
    pub fn count_sent(&self, messages: u64) {
        if let Some(method) = &self.0.method {
            method.sent.inc_by(messages);
        }
    }

    /// Records the end of the call; only the first one counts.
    pub fn finish(&mut self, status: &Status) {
        self.0.count(status.code(), status.message());
        (self.0.method, self.0.span) = (None, None);
    }
}

impl Drop for StreamingCall {
    /// The client has not read the stream to its end.
    fn drop(&mut self) {
        self.0.count(Code::Cancelled, "");
    }
}

/// A stream's body, which counts its messages and records the end of the call.
struct CountedBody {
    body: Body,
    call: StreamingCall,
    messages: MessageCounter,
}

impl HttpBody for CountedBody {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, Status>>> {
        let this = &mut *self;
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        let status = match &polled {
            Poll::Pending => return polled,
            Poll::Ready(None) => None,
            Poll::Ready(Some(Err(status))) => Some(status.clone()),
            Poll::Ready(Some(Ok(frame))) => match frame.trailers_ref() {
                Some(trailers) => Status::from_header_map(trailers),
                None => {
                    if let Some(data) = frame.data_ref() {
                        this.call.count_sent(this.messages.count(data));
                    }
                    return polled;
                }
            },
        };
        this.call.finish(&status.unwrap_or_else(|| Status::ok("")));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a request, which counts its messages.
#[derive(Debug)]
pub struct CountedRequest<B> {
    body: B,
    received: Option<IntCounter>,
    messages: MessageCounter,
}

impl<B: HttpBody<Data = bytes::Bytes> + Unpin> HttpBody for CountedRequest<B> {
    type Data = bytes::Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, B::Error>>> {
        let this = &mut *self;
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if let (Poll::Ready(Some(Ok(frame))), Some(received)) = (&polled, &this.received)
            && let Some(data) = frame.data_ref()
        {
            received.inc_by(this.messages.count(data));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_stand_at_their_numbers() {
        for (number, name) in CODES.into_iter().enumerate().skip(1) {
            let code = Code::from(i32::try_from(number).expect("there are seventeen"));
            let ours = format!("{code:?}").replace("Cancelled", "Canceled");
            assert_eq!(ours, name);
        }
    }

    #[test]
    fn locks_are_counted_once_they_are_used() {
        let registry = Registry::new();
        let calls = Calls::new(&registry);
        let shown = || {
            let families = registry.gather();
            families.iter().flat_map(|family| family.get_metric()).any(|metric| {
                metric.get_label().iter().any(|label| label.value() == "v3lockpb.Lock")
            })
        };
        assert!(!shown());
        let call = calls.begin("v3lockpb.Lock", "Unlock", &Timing::still());
        assert_eq!(call.method.as_ref().expect("a method").started.get(), 1);
        assert!(shown());
    }

    #[test]
    fn a_stream_is_counted_when_it_ends_and_by_how() {
        let calls = Calls::new(&Registry::new());
        let still = Timing::still();
        let watch = |calls: &Calls| calls.begin("etcdserverpb.Watch", "Watch", &still);
        let handled = |calls: &Calls, code: Code| {
            let call = watch(calls);
            call.method.as_ref().expect("a method").handled[code as usize].get()
        };
        let stream = || http::Response::new(Body::new(String::from("an answer")));
        let response = watch(&calls).answered(stream());
        assert_eq!(handled(&calls, Code::Ok) + handled(&calls, Code::Cancelled), 0);
        drop(response);
        assert_eq!(handled(&calls, Code::Cancelled), 1);
        let mut response = watch(&calls).answered(stream());
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for _message_and_end in 0..2 {
            assert!(Pin::new(response.body_mut()).poll_frame(&mut cx).is_ready());
        }
        drop(response);
        assert_eq!(handled(&calls, Code::Ok), 1);
        assert_eq!(handled(&calls, Code::Cancelled), 1, "an end counts once");
        drop(watch(&calls).answered(http::Response::new(Body::empty())));
        assert_eq!(handled(&calls, Code::Ok), 2, "a stream of nothing ends well");
        assert!(calls.begin("etcdserverpb.KV", "Nonsense", &still).method.is_none());
    }

    #[test]
    fn how_long_calls_take_is_kept_where_asked() {
        let registry = Registry::new();
        let calls = Calls::new(&registry);
        let still = Timing::still();
        let kept = || {
            calls.complete();
            let families = registry.gather();
            let mut family = families.iter().filter(|one| one.name().ends_with("handling_seconds"));
            family.next().map(|family| family.get_metric().len())
        };
        assert_eq!(kept(), None);
        calls.extensive(&registry);
        calls.begin("etcdserverpb.KV", "Put", &still).end(&Status::ok(""));
        calls.begin("v3lockpb.Lock", "Unlock", &still).end(&Status::ok(""));
        let shown = RPCS.iter().filter(|rpc| !SHOWN_LATER.contains(&rpc.service)).count();
        assert_eq!(kept(), Some(shown + 1));
        let put = calls.begin("etcdserverpb.KV", "Put", &still).method.expect("a method");
        assert_eq!(put.handling.get().map(Histogram::get_sample_count), Some(1));
    }
}
