//! The cluster's endpoints, from flags or from a domain's DNS records.

use clap::{ArgAction, Args};
use hyper_util::rt::TokioIo;
use keel_host::Logger;
use keel_host::settings::dns_srv;
use keel_host::settings::endpoint::{Address, TlsFlags, TlsSettings};
use keel_host::tls::{Stream, go_error_text};
use keel_machine::connect::connect_as_client;
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_wire::messages::urls::socket_path;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// Timeout for connecting, including the TLS handshake.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// The flags that name the endpoints.
#[derive(Debug, Args)]
pub(super) struct EndpointFlags {
    /// gRPC endpoints of the cluster, separated by commas; without --discovery-srv, 127.0.0.1:2379 by default
    #[arg(long, value_delimiter = ',', action = ArgAction::Append)]
    endpoints: Vec<String>,
    /// Domain whose DNS SRV records name the endpoints
    #[arg(long, default_value = "")]
    discovery_srv: String,
    /// Suffix of the service name in the SRV records, after etcd-client-
    #[arg(long, default_value = "")]
    discovery_srv_name: String,
    /// Accept discovered endpoints without TLS, and without a check of the domain's certificate
    #[arg(long)]
    insecure_discovery: bool,
}

/// An endpoint of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// As it was given, with or without a scheme.
    pub(super) url: String,
    /// Endpoints with a lower value are tried first.
    pub(super) priority: u16,
    /// Its share among endpoints of the same priority.
    pub(super) weight: u16,
}

impl Endpoint {
    /// An endpoint without priority and weight.
    pub(super) fn plain(url: &str) -> Endpoint {
        Endpoint { url: url.to_owned(), priority: 0, weight: 0 }
    }
}

impl EndpointFlags {
    /// The endpoints if they are known without DNS, or else none.
    ///
    /// # Errors
    ///
    /// The flag names only empty ones.
    pub(super) fn known(&self) -> Result<Vec<Endpoint>, ExitError> {
        match (self.discovery_srv.is_empty(), self.endpoints.is_empty()) {
            (true, true) => Ok(vec![Endpoint::plain(DEFAULT_ENDPOINT)]),
            (true, false) => self.written(),
            (false, _) => Ok(Vec::new()),
        }
    }

    /// The endpoints that the command line names, at least one.
    fn written(&self) -> Result<Vec<Endpoint>, ExitError> {
        let urls = self.endpoints.iter().map(|url| url.trim()).filter(|url| !url.is_empty());
        match Vec::from_iter(urls.map(Endpoint::plain)) {
            found if found.is_empty() => Err(ExitError::new("no endpoints found")),
            found => Ok(found),
        }
    }

    /// Whether the certificates of discovered endpoints are verified.
    pub(super) fn verifies_discovery(&self) -> bool {
        !self.discovery_srv.is_empty() && !self.insecure_discovery
    }

    /// Finds the endpoints. Discovered ones need a certificate of the domain, signed by
    /// `authorities` if given, unless `--insecure-discovery` is set. Blocks during the DNS query.
    ///
    /// # Errors
    ///
    /// The DNS query failed, or there is no endpoint.
    pub(super) async fn find(
        &self,
        authorities: Option<&str>,
        logger: &Logger,
    ) -> Result<Vec<Endpoint>, ExitError> {
        if self.discovery_srv.is_empty() {
            return self.known();
        }
        let found = self.of_domain(authorities, logger).await?;
        if found.is_empty() { self.written() } else { Ok(found) }
    }

    async fn of_domain(
        &self,
        authorities: Option<&str>,
        logger: &Logger,
    ) -> Result<Vec<Endpoint>, ExitError> {
        let domain = self.discovery_srv.as_str();
        let found = dns_srv::endpoints(domain, &self.discovery_srv_name)?;
        let mut found: Vec<Endpoint> = found
            .into_iter()
            .map(|(scheme, dns_srv::ServiceTarget { host, port, priority, weight })| Endpoint {
                url: format!("{scheme}://{host}:{port}"),
                priority,
                weight,
            })
            .collect();
        let log_endpoints = |text: &str, found: &[Endpoint]| {
            let urls: Vec<&str> = found.iter().map(|endpoint| endpoint.url.as_str()).collect();
            logger.info(text, &[("srv-server", domain.into()), ("endpoints", urls.into())]);
        };
        log_endpoints("discovered cluster from SRV", &found);
        if !self.verifies_discovery() {
            return Ok(found);
        }
        let flags = TlsFlags {
            cert: None,
            key: None,
            cacert: authorities,
            plain: true,
            blind: false,
            domain: Some(domain),
        };
        let secure = TlsSettings::of(flags)?;
        let mut proven = Vec::new();
        for endpoint in found.drain(..) {
            let why = match secure.address(&endpoint.url) {
                Ok(Address { tls: None, .. }) => String::from("it is insecure"),
                Ok(address) => match connect(&address, None).await {
                    Ok(_) => {
                        proven.push(endpoint);
                        continue;
                    }
                    Err(error) => unreached(&address.place, &error),
                },
                Err(failed) => failed.line,
            };
            let fields = [("endpoint", endpoint.url.into()), ("error", why.into())];
            logger.warn("failed to validate discovered endpoints", &fields);
        }
        log_endpoints("using validated discovered SRV endpoints", &proven);
        Ok(proven)
    }
}

/// Connects to an endpoint; `protocol` is the ALPN protocol for TLS.
///
/// # Errors
///
/// The endpoint cannot be reached in time, or the TLS handshake fails.
pub(super) async fn connect(
    address: &Address,
    protocol: Option<&[u8]>,
) -> io::Result<Stream<TokioIo<TcpStream>>> {
    let connected = async {
        let stream = TokioIo::new(connect_as_client(&address.place).await?);
        match &address.tls {
            None => Ok(Stream::Plain(stream)),
            Some(tls) => tls.secure(&address.place, stream, protocol).await,
        }
    };
    tokio::time::timeout(PATIENCE, connected).await.unwrap_or_else(|over| Err(over.into()))
}

/// Go's message for a failed connection.
pub(super) fn unreached(place: &str, error: &io::Error) -> String {
    let network = if socket_path(place).is_some() { "unix" } else { "tcp" };
    match error.raw_os_error() {
        Some(_) => format!("dial {network} {place}: connect: {}", go_errors::why(error)),
        None => format!("dial {network} {place}: {}", go_error_text(error)),
    }
}

/// Go's message for an address that cannot be bound.
pub(super) fn unbound(address: impl Display, error: &io::Error) -> ExitError {
    ExitError::new(format!("listen tcp {address}: bind: {}", go_errors::why(error)))
}
