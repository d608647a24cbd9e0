//! The kinds of listeners for clients.

use keel_host::tls::Endpoint;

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
}
