//! Trace spans of gRPC calls, for a collector (`--enable-distributed-tracing`). Names and
//! attributes are etcd's, so that its dashboards keep working.
//!
//! ```text
//!   caller's traceparent ─► etcdserverpb.KV/Put      a call, until its response ends
//!                             └─ put                 the work for it
//! ```
//!
//! Without a collector, or where a trace is not sampled, there is no span and next to no cost. The
//! OpenTelemetry library reads the system's clock by itself.

use http::{HeaderMap, Request};
use keel_transport::metrics::CallObserver;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{SpanKind, Status, TraceContextExt, Tracer, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    ParentBasedSampler, Sampler, SdkTracer, SdkTracerProvider, SpanData, SpanProcessor,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Code;

/// Ended spans that may wait to be sent; more are lost, as in etcd.
const WAITING: usize = 2048;
/// The denominator of the sampling rate.
pub const RATE_MAX: u32 = 1_000_000;

/// What is traced, and where spans are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracing {
    /// The collector's `host:port` (`--distributed-tracing-address`).
    pub address: String,
    /// The name of the service (`--distributed-tracing-service-name`).
    pub service: String,
    /// The id of this instance; empty for none (`--distributed-tracing-instance-id`).
    pub instance: String,
    /// How many of a million traces that begin here are sampled
    /// (`--distributed-tracing-sampling-rate`). For other traces the caller has decided.
    pub rate: u32,
}

impl Tracing {
    /// The attributes that all spans of this member share.
    #[must_use]
    pub fn resource(&self) -> Resource {
        let named = Resource::builder_empty().with_service_name(self.service.clone());
        if self.instance.is_empty() {
            return named.build();
        }
        let instance = KeyValue::new("service.instance.id", self.instance.clone());
        named.with_attribute(instance).build()
    }
}

/// Starts the spans of calls.
#[derive(Clone, Debug, Default)]
pub struct Spans(Option<SdkTracer>);

impl Spans {
    /// The source of spans, and the queue of those that have ended.
    #[must_use]
    pub fn new(tracing: &Tracing) -> (Spans, mpsc::Receiver<SpanData>) {
        let (ended, ends) = mpsc::channel(WAITING);
        let root = match tracing.rate {
            0 => Sampler::AlwaysOff,
            rate => Sampler::TraceIdRatioBased(f64::from(rate) / f64::from(RATE_MAX)),
        };
        let provider = SdkTracerProvider::builder()
            .with_sampler(ParentBasedSampler::new(root))
            .with_resource(tracing.resource())
            .with_span_processor(SpanQueue(ended))
            .build();
        (Spans(Some(provider.tracer("etcd"))), ends)
    }

    /// Starts the span of a call, in its caller's trace if the request names one.
    pub(crate) fn call<B>(&self, request: &Request<B>) -> Span {
        let Some(tracer) = &self.0 else { return Span::default() };
        let method = request.uri().path().trim_start_matches('/');
        let propagator = TraceContextPropagator::new();
        let caller =
            propagator.extract_with_context(&Context::new(), &HeaderExtractor(request.headers()));
        let mut about = vec![
            KeyValue::new("rpc.system.name", "grpc"),
            KeyValue::new("rpc.method", method.to_owned()),
        ];
        if let Some(authority) = request.uri().authority() {
            // The server's name as the client knows it; etcd reports the socket's address instead.
            about.push(KeyValue::new("server.address", authority.host().to_owned()));
            let port = authority.port_u16().map(i64::from);
            about.extend(port.map(|port| KeyValue::new("server.port", port)));
        }
        Span::begin(tracer, method.to_owned(), SpanKind::Server, about, &caller)
    }
}

/// A span in progress, or nothing if it is not sampled. It ends with its last clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Span(Option<Arc<ActiveSpan>>);

#[derive(Debug)]
struct ActiveSpan {
    tracer: SdkTracer,
    context: Context,
}

impl Span {
    fn begin(
        tracer: &SdkTracer,
        name: String,
        kind: SpanKind,
        about: Vec<KeyValue>,
        parent: &Context,
    ) -> Span {
        let span = tracer.span_builder(name).with_kind(kind).with_attributes(about);
        let context = parent.with_span(span.start_with_context(tracer, parent));
        let is_recording = context.span().is_recording();
        Span(is_recording.then(|| Arc::new(ActiveSpan { tracer: tracer.clone(), context })))
    }

    /// Starts a child span.
    pub(crate) fn part<const N: usize>(
        &self,
        name: &str,
        about: impl FnOnce() -> [KeyValue; N],
    ) -> Span {
        let Some(ActiveSpan { tracer, context }) = self.0.as_deref() else {
            return Span::default();
        };
        Span::begin(tracer, name.to_owned(), SpanKind::Internal, about().to_vec(), context)
    }

    /// Adds an event.
    pub(crate) fn event(&self, name: &'static str) {
        if let Some(begun) = &self.0 {
            begun.context.span().add_event(name, Vec::new());
        }
    }

    /// What records the status of the call.
    pub(crate) fn observer(&self) -> Option<Arc<dyn CallObserver>> {
        Some(self.0.clone()?)
    }

    /// Whether the span is sampled.
    pub(crate) fn is_recorded(&self) -> bool {
        self.0.is_some()
    }
}

impl CallObserver for ActiveSpan {
    fn ended(&self, code: Code, message: &str) {
        let span = self.context.span();
        span.set_attribute(KeyValue::new("rpc.response.status_code", canonical(code)));
        if is_servers_fault(code) {
            span.set_status(Status::error(message.to_owned()));
        }
    }
}

/// An attribute with bytes of a key: collectors take text.
pub(crate) fn text(name: &'static str, value: &[u8]) -> KeyValue {
    KeyValue::new(name, String::from_utf8_lossy(value).into_owned())
}

/// A status code as gRPC's specification spells it.
fn canonical(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Whether a code is an error of the server by OpenTelemetry's conventions; the others are the
/// client's.
fn is_servers_fault(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

/// A request's headers, for the library's propagator.
struct HeaderExtractor<'a>(&'a HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Passes ended spans on to their sender.
#[derive(Debug)]
struct SpanQueue(mpsc::Sender<SpanData>);

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut opentelemetry_sdk::trace::Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        // Without waiting: a slow collector must not delay calls.
        let _ = self.0.try_send(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}
