//! Metrics of clients: their versions, and streams that failed.

use prometheus::{IntCounter, IntCounterVec, Opts, Registry};
use std::sync::OnceLock;

/// How many versions are told apart. A client may send any text, and each one is kept for good.
const VERSIONS_MAX: usize = 64;

/// The longest text that is taken for a version, in bytes.
const VERSION_BYTES_MAX: usize = 64;

/// The version of clients that name none, and of all above the limits.
const UNKNOWN: &str = "unknown";

#[derive(Debug)]
pub(super) struct Clients {
    requests: IntCounterVec,
    /// In the order of their first request. Few versions are in use at once, so looking through
    /// them is faster than a map behind a lock.
    versions: [OnceLock<ClientVersion>; VERSIONS_MAX],
    unknown: OnceLock<ClientVersion>,
    stream_failures: IntCounterVec,
}

#[derive(Debug)]
struct ClientVersion {
    name: Box<str>,
    unary: IntCounter,
    streams: IntCounter,
}

impl Clients {
    pub(super) fn new(registry: &Registry) -> Clients {
        let stream_failures = metric!(
            registry,
            IntCounterVec,
            "etcd_network_server_stream_failures_total",
            "Watch and keep-alive streams that ended with an error other than the client's end.",
            ["Type", "API"]
        );
        for api in ["watch", "lease-keepalive"] {
            for direction in ["receive", "send"] {
                stream_failures.with_label_values(&[direction, api]);
            }
        }
        Clients {
            requests: metric!(
                registry,
                IntCounterVec,
                "etcd_server_client_requests_total",
                "gRPC calls by the version that the client reports.",
                ["type", "client_api_version"]
            ),
            versions: [const { OnceLock::new() }; VERSIONS_MAX],
            unknown: OnceLock::new(),
            stream_failures,
        }
    }

    fn count(&self, version: &str, unary: bool) {
        let counters = self.of(version);
        if unary { &counters.unary } else { &counters.streams }.inc();
    }

    fn of(&self, version: &str) -> &ClientVersion {
        if version != UNKNOWN && version.len() <= VERSION_BYTES_MAX {
            for known in &self.versions {
                let known = known.get_or_init(|| self.begin(version));
                if &*known.name == version {
                    return known;
                }
            }
        }
        self.unknown.get_or_init(|| self.begin(UNKNOWN))
    }

    fn begin(&self, version: &str) -> ClientVersion {
        let counter = |kind| self.requests.with_label_values(&[kind, version]);
        ClientVersion { name: version.into(), unary: counter("unary"), streams: counter("stream") }
    }
}

impl super::Metrics {
    /// Counts a call of a client that reports this version.
    pub(crate) fn client(&self, version: Option<&str>, unary: bool) {
        self.1.clients.count(version.unwrap_or(UNKNOWN), unary);
    }

    /// Counts a request of a stream that could not be read. The end of a connection is no failure:
    /// that is how clients leave.
    pub(crate) fn stream_failed(&self, api: &str, status: &tonic::Status) {
        // Errors of the connection have a source, those of a message's content have none.
        if std::error::Error::source(status).is_none() {
            self.1.clients.stream_failures.with_label_values(&["receive", api]).inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_told_apart_up_to_a_limit() {
        let clients = Clients::new(&Registry::new());
        for nth in 0..2 * VERSIONS_MAX {
            clients.count(&format!("3.{nth}"), true);
            clients.count("3.0", false);
        }
        clients.count(UNKNOWN, true);
        let count = |kind, version| clients.requests.with_label_values(&[kind, version]).get();
        assert_eq!(count("unary", "3.1"), 1);
        assert_eq!(count("stream", "3.0"), 2 * VERSIONS_MAX as u64);
        assert_eq!(count("unary", UNKNOWN), VERSIONS_MAX as u64 + 1);
    }

    #[test]
    fn a_long_text_is_no_version() {
        let clients = Clients::new(&Registry::new());
        clients.count(&"3".repeat(VERSION_BYTES_MAX + 1), true);
        assert_eq!(clients.requests.with_label_values(&["unary", UNKNOWN]).get(), 1);
    }
}
