//! Sends trace spans to a collector, with OpenTelemetry's own protocol.

use crate::member::links::GrpcConnection;
use crate::telemetry::spans::{Spans, Tracing};
use http::Uri;
use http::uri::PathAndQuery;
use keel_host::{AnyHost, Host, Logger, Stop, Time};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::trace::SpanData;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

const EXPORT: PathAndQuery =
    PathAndQuery::from_static("/opentelemetry.proto.collector.trace.v1.TraceService/Export");
/// The most spans in one message.
const BATCH: usize = 512;
/// How long the first span of a message waits for others.
const SPAN_BATCH_DELAY: Duration = Duration::from_secs(5);
/// The timeout of a request to the collector.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the last spans when the member stops.
const FINAL_EXPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The handle to the task that sends spans.
#[derive(Debug)]
pub(in crate::member) struct Collector {
    finish: Stop,
    done: oneshot::Receiver<()>,
}

impl Collector {
    /// Starts the task and returns the source of spans for all later calls.
    pub(in crate::member) fn begin(
        host: &AnyHost,
        logger: &Logger,
        tracing: Tracing,
    ) -> (Spans, Collector) {
        let (spans, ended) = Spans::new(&tracing);
        let (finish, (end, done)) = (Stop::new(), oneshot::channel());
        let fields = [
            ("address", tracing.address.as_str().into()),
            ("service-name", tracing.service.as_str().into()),
            ("service-instance-id", tracing.instance.as_str().into()),
            ("sampling-rate", tracing.rate.into()),
        ];
        logger.debug("distributed tracing enabled", &fields);
        let sender = Sender {
            resource: (&tracing.resource()).into(),
            host: host.clone(),
            logger: logger.clone(),
            url: format!("http://{}", tracing.address),
            grpc: None,
            failed: false,
        };
        let stop = finish.clone();
        host.spawn(async move {
            sender.work(ended, &stop).await;
            // The receiver is gone if the server has ended with an error.
            let _ = end.send(());
        });
        (spans, Collector { finish, done })
    }

    /// Sends the remaining spans, within a short timeout.
    pub(in crate::member) async fn finish(self, clock: &impl Time) {
        self.finish.trigger();
        let _ = clock.within(FINAL_EXPORT_TIMEOUT, self.done).await;
    }
}

struct Sender {
    resource: ResourceAttributesWithSchema,
    host: AnyHost,
    logger: Logger,
    url: String,
    grpc: Option<GrpcConnection>,
    /// Whether the last message was lost: consecutive losses are logged once.
    failed: bool,
}

impl Sender {
    /// Sends all spans, until it is told to finish and none is left.
    async fn work(mut self, mut spans: mpsc::Receiver<SpanData>, finish: &Stop) {
        let mut last = false;
        while !last {
            let mut batch = Vec::new();
            let gathered = async {
                while batch.len() < BATCH
                    && let Some(span) = spans.recv().await
                {
                    batch.push(span);
                }
            };
            tokio::select! {
                biased;
                () = finish.triggered() => last = true,
                _ = self.host.time().within(SPAN_BATCH_DELAY, gathered) => {}
            }
            while last && let Ok(span) = spans.try_recv() {
                batch.push(span);
            }
            if !batch.is_empty() {
                self.send(batch).await;
            }
        }
    }

    async fn send(&mut self, batch: Vec<SpanData>) {
        let lost = batch.len();
        let time = self.host.time().clone();
        let sent = time.within(EXPORT_TIMEOUT, self.export(batch)).await;
        let sent = sent.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
        if let Err(why) = &sent {
            // The next message uses a new connection.
            self.grpc = None;
            if !self.failed {
                let fields = [
                    ("address", self.url.as_str().into()),
                    ("lost-spans", lost.into()),
                    ("error", why.message().into()),
                ];
                self.logger.warn("cannot send spans to the collector", &fields);
            }
        }
        self.failed = sent.is_err();
    }

    async fn export(&mut self, batch: Vec<SpanData>) -> Result<(), Status> {
        let unreachable = |error: std::io::Error| Status::unavailable(error.to_string());
        let grpc = match self.grpc.take() {
            Some(grpc) => grpc,
            None => GrpcConnection::open(&self.host, &self.url).await.map_err(unreachable)?,
        };
        self.grpc = Some(grpc.clone());
        let origin: Uri = self.url.parse().map_err(std::io::Error::other).map_err(unreachable)?;
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let request = Request::new(ExportTraceServiceRequest { resource_spans });
        let mut client = tonic::client::Grpc::with_origin(grpc, origin);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec = ProstCodec::<_, ExportTraceServiceResponse>::default();
        client.unary(request, EXPORT, codec).await.map(drop)
    }
}
