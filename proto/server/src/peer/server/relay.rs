//! Passes requests on to the leader for a peer that cannot reach it.

use super::PeerServerState;
use super::bodies::{RequestError, protobuf};
use super::lease_requests::lease_body;
use crate::node::LeaderResponse;
use crate::peer::{headers, leases};
use http::header::AUTHORIZATION;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Body as HttpBody;
use keel_core::NodeId;
use tonic::body::Body;
use tonic::codegen::StdError;

impl PeerServerState {
    /// A member that needs a relay itself is none, so no request goes in circles.
    pub(super) fn relays(&self, request: &HeaderMap) -> bool {
        let handle = &self.shared.handle;
        headers::asks_to_relay(request)
            && handle.status().leader != self.me.member
            && handle.relay().is_none()
    }

    pub(super) async fn relay<B>(&self, request: Request<B>) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        self.me.admit(request.headers())?;
        let (leader, path) = (&self.shared.info.leader, request.uri().path().to_owned());
        let learner = path.strip_prefix("/members/promote/").and_then(|id| id.parse().ok());
        let response = match (learner, path.as_str()) {
            (Some(id), _) => {
                let token = request.headers().get(AUTHORIZATION).cloned();
                leader.promote(NodeId(id), token).await
            }
            (_, leases::RENEWAL_PATH | leases::LOOKUP_PATH | leases::PATH) => {
                leader.request_page(path, lease_body(request).await?.into()).await
            }
            _ => {
                return Err(RequestError::new(
                    StatusCode::BAD_REQUEST,
                    "this request is not relayed",
                ));
            }
        };
        let Ok(LeaderResponse::Page(status, body)) = response else {
            // The peer tries again after this one, whatever it has asked for.
            return Err(RequestError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "not a primary lessor",
            ));
        };
        let mut response = protobuf(body.into());
        *response.status_mut() = status;
        Ok(response)
    }
}
