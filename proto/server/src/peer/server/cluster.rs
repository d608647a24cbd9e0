//! Requests about the cluster: promotions, downgrades and hashes.

use super::PeerServerState;
use super::bodies::{JSON, RequestError, TEXT, collect};
use crate::api::{CallerIdentity, page_response};
use crate::peer::corruption::{self, HASH_REQUEST_MAX, HashResponse};
use crate::peer::headers;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Body as HttpBody;
use keel_core::{NodeId, Refusal};
use keel_wire::messages::{members, refusal};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::StdError;

impl PeerServerState {
    /// Promotes a learner for the client whose token is in the headers.
    pub(super) async fn promote(
        &self,
        headers: &HeaderMap,
        id: &str,
    ) -> Result<Response<Body>, RequestError> {
        let Ok(id) = id.parse().map(NodeId) else {
            let text = format!("member {id} not found in cluster");
            return Err(RequestError::new(StatusCode::NOT_FOUND, text));
        };
        let by = CallerIdentity::forwarded(headers);
        if let Err(denial) = self.shared.admit_root_caller(&by).await {
            return Ok(self.promotion_failed(id, &denial));
        }
        match self.shared.promote(&by, id).await {
            Ok(cluster) => Ok(page_response(StatusCode::OK, JSON, members::list(&cluster) + "\n")),
            Err(Refusal::MemberNotFound) => {
                Err(RequestError::new(StatusCode::NOT_FOUND, "membership: ID not found"))
            }
            Err(Refusal::NotLearner) => Err(RequestError::new(
                StatusCode::PRECONDITION_FAILED,
                "membership: can only promote a learner member",
            )),
            Err(why @ Refusal::LearnerNotReady) => Err(RequestError::new(
                StatusCode::PRECONDITION_FAILED,
                refusal::status(why).message(),
            )),
            Err(why) => Ok(self.promotion_failed(id, &refusal::status(why))),
        }
    }

    /// As in etcd, the reason is only in the log.
    fn promotion_failed(&self, id: NodeId, why: &Status) -> Response<Body> {
        let fields = [("member-id", format!("{:x}", id.0).into()), ("error", why.message().into())];
        self.shared.info.logger.warn("failed to promote a member", &fields);
        let body = String::from(r#"{"message":"Internal Server Error"}"#);
        page_response(StatusCode::INTERNAL_SERVER_ERROR, JSON, body)
    }

    /// Whether the cluster is being downgraded.
    pub(super) async fn downgrade_enabled(&self) -> Result<Response<Body>, RequestError> {
        match self.shared.handle.read().await {
            Ok(view) => {
                let enabled = view.cluster.target().is_some();
                Ok(page_response(StatusCode::OK, TEXT, enabled.to_string()))
            }
            Err(why) => {
                let why = refusal::status(why);
                let text = format!("failed linearized read: {}", why.message());
                Err(RequestError::new(StatusCode::INTERNAL_SERVER_ERROR, text))
            }
        }
    }

    pub(super) async fn hash_kv<B>(
        &self,
        request: Request<B>,
    ) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        if headers::cluster(request.headers()).is_some_and(|id| id != self.me.cluster) {
            return Err(RequestError::new(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch"));
        }
        let bad = || RequestError::new(StatusCode::BAD_REQUEST, "error unmarshalling request");
        let body = collect(request, HASH_REQUEST_MAX).await.ok_or_else(bad)?;
        let revision = corruption::requested_revision(&body).ok_or_else(bad)?;
        let hash = self.shared.hash_kv_for_peer(revision).await.map_err(|status| {
            let text = status.message().trim_start_matches("etcdserver: ").to_owned();
            RequestError::new(StatusCode::BAD_REQUEST, text)
        })?;
        let current_revision = self.shared.handle.latest().kv.revision();
        Ok(page_response(StatusCode::OK, JSON, HashResponse { current_revision, hash }.json()))
    }
}
