//! Requests about leases, which only the leader's lessor can answer.

use super::PeerServerState;
use super::bodies::{RequestError, collect, protobuf};
use crate::peer::leases;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::Body as HttpBody;
use keel_core::{LeaseId, Order, Refusal, Reply};
use keel_wire::messages::pb::leasepb;
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::Message as _;
use tonic::body::Body;
use tonic::codegen::StdError;

/// The largest request about leases, in bytes.
const LEASE_MAX: usize = 64 * 1024;

impl PeerServerState {
    pub(super) async fn keep_alive<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let body = lease_body(request).await?;
        let request = pb::LeaseKeepAliveRequest::decode(body).map_err(|_| {
            RequestError::new(StatusCode::BAD_REQUEST, "error unmarshalling request")
        })?;
        let ttl = match self.shared.handle.renew(LeaseId(request.id)).await {
            Ok(Reply::Renew { ttl: 0, .. }) | Err(Refusal::LeaseNotFound) => {
                return Err(RequestError::new(StatusCode::NOT_FOUND, "lease not found"));
            }
            Ok(Reply::Renew { ttl, .. }) => ttl,
            Ok(other) => unreachable!("a renewal is not answered with {other:?}"),
            Err(why) => return Err(lease_refused(why, StatusCode::BAD_REQUEST)),
        };
        self.shared.metrics.leases_renewed(1);
        let response = pb::LeaseKeepAliveResponse { header: None, id: request.id, ttl };
        Ok(protobuf(response.encode_to_vec()))
    }

    /// Works only while this member is certain to lead. A zero means that the lease must be renewed
    /// by a request of its own.
    pub(super) async fn keep_all_alive<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let body = lease_body(request).await?;
        let ids = leases::decode(&body).filter(|ids| ids.len() <= leases::LEASES_MAX);
        let ids = ids.ok_or_else(|| {
            RequestError::new(StatusCode::BAD_REQUEST, "error unmarshalling request")
        })?;
        let renewed = self.shared.handle.renew_all(ids.into_iter().map(LeaseId).collect()).await;
        let renewed = renewed.map_err(|why| lease_refused(why, StatusCode::BAD_REQUEST))?;
        self.shared.metrics.leases_renewed(renewed.iter().filter(|ttl| **ttl > 0).count());
        Ok(protobuf(leases::encode(renewed.into_iter())))
    }

    pub(super) async fn time_to_live<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let body = lease_body(request).await?;
        let request = leasepb::LeaseInternalRequest::decode(body).map_err(|_| {
            RequestError::new(StatusCode::BAD_REQUEST, "error unmarshalling request")
        })?;
        let request = request.lease_time_to_live_request.unwrap_or_default();
        let order = Order::TimeToLive { lease: LeaseId(request.id), keys: request.keys };
        let life = match self.shared.handle.admin(order).await {
            Ok(Reply::TimeToLive(life)) => life,
            Ok(other) => unreachable!("a time to live is not answered with {other:?}"),
            Err(why) => return Err(lease_refused(why, StatusCode::INTERNAL_SERVER_ERROR)),
        };
        let Some(life) = life else {
            return Err(RequestError::new(StatusCode::NOT_FOUND, "lease not found"));
        };
        let response = pb::LeaseTimeToLiveResponse {
            header: self.shared.header(),
            id: request.id,
            ttl: life.remaining,
            granted_ttl: life.granted,
            keys: life.keys,
        };
        let response =
            leasepb::LeaseInternalResponse { lease_time_to_live_response: Some(response) };
        Ok(protobuf(response.encode_to_vec()))
    }
}

pub(super) async fn lease_body<B>(request: Request<B>) -> Result<Bytes, RequestError>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let body = collect(request, LEASE_MAX).await;
    body.ok_or_else(|| RequestError::new(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"))
}

fn lease_refused(why: Refusal, otherwise: StatusCode) -> RequestError {
    let text = refusal::status(why).message().to_owned();
    match why {
        Refusal::TimeoutWaitApplied => RequestError::new(
            StatusCode::REQUEST_TIMEOUT,
            "waiting for node to catch up its applied index has timed out",
        ),
        Refusal::NotLeader => RequestError::new(otherwise, "not a primary lessor"),
        _ => RequestError::new(otherwise, text),
    }
}
