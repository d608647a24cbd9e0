//! gRPC's standard health service.

use super::ServiceContext;
use super::open_streams::{StreamClient, StreamEnd};
use keel_wire::messages::wire::tree::health as pb;
use pb::health_check_response::ServingStatus;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::{Request, Response, Status};

impl ServiceContext {
    /// The status of the server as a whole; services by name are unknown.
    fn serving_status(&self, service: &str) -> Result<ServingStatus, Status> {
        if !service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(ServingStatus::Serving)
    }
}

#[tonic::async_trait]
impl pb::HealthService for ServiceContext {
    async fn check(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> Result<Response<pb::HealthCheckResponse>, Status> {
        let status = self.serving_status(&request.into_inner().service)?.into();
        Ok(Response::new(pb::HealthCheckResponse { status }))
    }

    async fn list(
        &self,
        _: Request<pb::HealthListRequest>,
    ) -> Result<Response<pb::HealthListResponse>, Status> {
        let all = "";
        let status = self.serving_status(all)?.into();
        let statuses = [(all.to_owned(), pb::HealthCheckResponse { status })].into();
        Ok(Response::new(pb::HealthListResponse { statuses }))
    }

    type WatchStream = HealthStream;

    async fn watch(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> Result<Response<HealthStream>, Status> {
        let stream_end = self.open_streams.register_stream(StreamClient::of(&request));
        let standing = self.serving_status(&request.into_inner().service);
        let status = standing.unwrap_or(ServingStatus::ServiceUnknown).into();
        Ok(Response::new(HealthStream {
            first: Some(pb::HealthCheckResponse { status }),
            stream_end,
        }))
    }
}

/// Sends the status once: it stays the same until the server stops.
#[derive(Debug)]
pub(crate) struct HealthStream {
    first: Option<pb::HealthCheckResponse>,
    stream_end: StreamEnd,
}

impl tokio_stream::Stream for HealthStream {
    type Item = Result<pb::HealthCheckResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(response) = self.first.take() {
            return Poll::Ready(Some(Ok(response)));
        }
        self.stream_end.poll(cx).map_or(Poll::Pending, |why| Poll::Ready(Some(Err(why))))
    }
}
