//! What a listener serves, and the settings of its HTTP transport.

use super::config::{Limits, Listen, ListenAddress};
use super::http_server::Answer;
use crate::Services;
use crate::admission::Admission;
use crate::api::RequestBody;
use crate::telemetry::audit::ClientInfo;
use http::{Request, Response, StatusCode};
use keel_host::tls::Endpoint;
use keel_host::{Failure, FailureKind};
use keel_transport::connection::Transport;
use keel_wire::messages::autopilot::STATUS_PATH;
use keel_wire::messages::grpc_call::is_grpc;
use std::io;
use std::sync::Arc;
use tonic::body::Body;

/// File descriptors that are not for clients, as in etcd.
const RESERVED_DESCRIPTORS: u64 = 150;

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// gRPC and the HTTP pages.
    Both,
    /// Only gRPC: the pages have a listener of their own.
    Grpc,
    /// Only the HTTP pages.
    Http,
    /// Only `/metrics` and the health pages.
    Metrics,
}

impl Traffic {
    /// The flag for such listeners.
    #[must_use]
    pub fn flag(self) -> &'static str {
        match self {
            Traffic::Both | Traffic::Grpc => "--listen-client-urls",
            Traffic::Http => "--listen-client-http-urls",
            Traffic::Metrics => "--listen-metrics-urls",
        }
    }

    /// The kind of endpoint, which selects the TLS credentials.
    #[must_use]
    pub fn endpoint(self) -> Endpoint {
        match self {
            Traffic::Both | Traffic::Grpc | Traffic::Http => Endpoint::Client,
            Traffic::Metrics => Endpoint::Metrics,
        }
    }

    /// The name in etcd's log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Traffic::Both => "grpc+http",
            Traffic::Grpc => "grpc",
            Traffic::Http => "http",
            Traffic::Metrics => "metrics",
        }
    }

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

    fn admission(&self) -> Admission {
        self.services.admission().clone()
    }
}

/// The limit of concurrent streams that clients are told. Without a limit, as in etcd, none is sent
/// on plain connections, and over TLS the largest number that all clients can read: some take a
/// larger one for negative, and never make a call.
fn streams(limits: &Limits, secure: bool) -> Option<u32> {
    const MOST: u32 = i32::MAX.unsigned_abs();
    match limits.concurrent_streams {
        0 | u32::MAX => secure.then_some(MOST),
        most => Some(most.min(MOST)),
    }
}

/// The transport of a listener whose connections are `secure` or not.
pub(super) fn transport<T>(limits: &Limits, secure: bool, timer: T, sends_dates: bool) -> Transport
where
    T: hyper::rt::Timer + Send + Sync + 'static,
{
    let Limits { keepalive_interval: interval, keepalive_timeout: timeout, .. } = *limits;
    let keep_alive = (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout));
    Transport::new(streams(limits, secure), keep_alive, timer, sends_dates)
}

/// How many connections all listeners may hold, in a process with this limit of file descriptors.
pub(super) fn connections(descriptors: Option<u64>) -> usize {
    let clients = descriptors.unwrap_or(u64::MAX).saturating_sub(RESERVED_DESCRIPTORS);
    usize::try_from(clients).unwrap_or(usize::MAX).max(1)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_is_told_of_more_streams_than_a_signed_number_counts() {
        let advertised = |concurrent_streams, secure| {
            streams(&Limits { concurrent_streams, ..Limits::default() }, secure)
        };
        for unbound in [0, u32::MAX] {
            assert_eq!(advertised(unbound, false), None);
            assert_eq!(advertised(unbound, true), Some(0x7fff_ffff));
        }
        for secure in [false, true] {
            assert_eq!(advertised(100, secure), Some(100));
            assert_eq!(advertised(3_000_000_000, secure), Some(0x7fff_ffff));
        }
    }
}
