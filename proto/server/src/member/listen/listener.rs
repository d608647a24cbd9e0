//! Routes the requests of a listener by what it serves.

use super::http_server::Answer;
use crate::Services;
use crate::admission::Admission;
use crate::api::RequestBody;
use crate::member::config::traffic::Traffic;
use crate::member::config::{Listen, ListenAddress};
use crate::telemetry::audit::ClientInfo;
use http::{Request, Response, StatusCode};
use keel_host::{Failure, FailureKind};
use keel_wire::messages::autopilot::STATUS_PATH;
use keel_wire::messages::grpc_call::is_grpc;
use std::io;
use std::sync::Arc;
use tonic::body::Body;

impl Traffic {
    /// Answers what the listener serves; everything else is not found.
    pub async fn answer(
        self,
        services: &Services,
        request: Request<RequestBody>,
    ) -> Response<Body> {
        let grpc = is_grpc(request.headers());
        let path = request.uri().path();
        let health = ["/livez", "/readyz"].iter().any(|page| path.starts_with(page));
        let there = match self {
            Traffic::Both => true,
            Traffic::Grpc => grpc,
            Traffic::Http => !grpc,
            Traffic::Metrics => {
                !grpc && (["/metrics", "/health", STATUS_PATH].contains(&path) || health)
            }
        };
        if there && self == Traffic::Metrics {
            return services.answer_without_access_check(request).await;
        }
        if there {
            return services.answer(request).await;
        }
        let mut response = Response::new(Body::new(String::from("404 page not found\n")));
        *response.status_mut() = StatusCode::NOT_FOUND;
        response
    }
}

/// Answers the clients of a listener.
#[derive(Clone, Debug)]
pub(super) struct ClientTraffic {
    pub(super) services: Services,
    pub(super) traffic: Traffic,
}

impl Answer for ClientTraffic {
    fn answer(
        &self,
        request: Request<RequestBody>,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        let (services, traffic) = (self.services.for_client(client), self.traffic);
        async move { traffic.answer(&services, request).await }
    }

    fn services(&self) -> Option<&Services> {
        matches!(self.traffic, Traffic::Both | Traffic::Grpc).then_some(&self.services)
    }

    fn supervisor(&self) -> Option<&Services> {
        (self.traffic != Traffic::Metrics).then_some(&self.services)
    }

    fn admission(&self) -> Admission {
        let admission = self.services.admission();
        if self.traffic == Traffic::Metrics { admission.for_probes() } else { admission.clone() }
    }
}

impl Listen {
    /// The error for an address that cannot be used, in Go's words, which scripts look for.
    #[must_use]
    pub fn refused(&self, flag: &str, error: &io::Error) -> Failure {
        let why = match error.kind() {
            io::ErrorKind::AddrInUse => String::from("address already in use"),
            io::ErrorKind::AddrNotAvailable => String::from("cannot assign requested address"),
            io::ErrorKind::PermissionDenied => String::from("permission denied"),
            _ => error.to_string(),
        };
        let network = if matches!(self.addr, ListenAddress::Unix(_)) { "unix" } else { "tcp" };
        let line = format!("{flag}: {}: listen {network} {}: bind: {why}", self.url, self.addr);
        Failure::new(line).with_kind(match error.kind() {
            io::ErrorKind::AddrInUse => FailureKind::InUse,
            io::ErrorKind::AddrNotAvailable => FailureKind::InvalidConfig,
            _ => FailureKind::Other,
        })
    }
}
