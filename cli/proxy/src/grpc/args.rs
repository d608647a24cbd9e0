//! The flags of `etcd grpc-proxy start`.

use crate::endpoints::EndpointFlags;
use clap::Args;
use keel_host::logger::Level;
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_wire::messages::urls::target;
use std::ffi::OsString;
use std::time::Duration;

/// The flags of the gRPC proxy.
#[derive(Debug, Args)]
pub(crate) struct GrpcProxy {
    /// Address to listen on for client requests
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub(super) listen_addr: String,
    #[command(flatten)]
    pub(super) named: EndpointFlags,
    /// Interval between updates of the endpoints from the cluster's member list; 0 means never
    #[arg(long, default_value = "0s", value_parser = command_line::duration)]
    pub(super) endpoints_auto_sync_interval: Duration,
    /// Additional URL to serve /metrics and /health on
    #[arg(long, default_value = "")]
    pub(super) metrics_addr: String,
    /// Client URL of this proxy in the member list; if empty, clients see the cluster's members
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub(super) advertise_client_url: String,
    /// Key prefix for registering this proxy; proxies with the same prefix form the member list
    #[arg(long, default_value = "")]
    pub(super) resolver_prefix: String,
    /// TTL of this proxy's registration, in seconds
    #[arg(long, default_value_t = 0)]
    pub(super) resolver_ttl: i64,
    /// Prefix to add to the keys of all client requests
    #[arg(long, default_value = "")]
    pub(super) namespace: String,
    /// Directory for self-signed certificates
    #[arg(long, default_value = "default.proxy")]
    pub(super) data_dir: OsString,
    /// Maximum size of a message to the cluster, in bytes
    #[arg(long, default_value_t = 1572864)]
    pub(super) max_send_bytes: i64,
    /// Maximum size of a message from the cluster, in bytes
    #[arg(long, default_value_t = 2147483647)]
    pub(super) max_recv_bytes: i64,
    /// Interval between keepalive pings to the cluster; 0 means none
    #[arg(long, default_value = "0s", value_parser = command_line::duration)]
    pub(super) dial_keepalive_time: Duration,
    /// Timeout for the response to a keepalive ping
    #[arg(long, default_value = "20s", value_parser = command_line::duration)]
    pub(super) dial_keepalive_timeout: Duration,
    /// Send keepalive pings on connections without calls, too
    #[arg(long)]
    pub(super) permit_without_stream: bool,
    /// Accepted for compatibility with etcd; has no effect: clients may ping as often as they like
    #[arg(long, default_value = "5s", value_parser = command_line::duration)]
    pub(super) grpc_keepalive_min_time: Duration,
    /// Time without data from a client before it is pinged; 0 means no pings
    #[arg(long, default_value = "2h0m0s", value_parser = command_line::duration)]
    pub(super) grpc_keepalive_interval: Duration,
    /// Timeout for a client's response to a ping
    #[arg(long, default_value = "20s", value_parser = command_line::duration)]
    pub(super) grpc_keepalive_timeout: Duration,
    /// Maximum number of concurrent calls on a client's connection
    #[arg(long, default_value_t = 4294967295)]
    pub(super) max_concurrent_streams: u64,
    /// Memory for the requests and responses of all clients, in bytes; 0 is a quarter of the process's limit
    #[arg(long, default_value_t = 0, value_parser = keel_host::settings::size::parse)]
    pub(super) client_memory_bytes: usize,
    /// Client certificate for the cluster, a PEM file; must not have a common name
    #[arg(long, default_value = "")]
    pub(super) cert: String,
    /// Private key of the client certificate, a PEM file
    #[arg(long, default_value = "")]
    pub(super) key: String,
    /// CA certificates that verify the cluster's certificates, a PEM file
    #[arg(long, default_value = "")]
    pub(super) cacert: String,
    /// Skip verification of the cluster's certificates
    #[arg(long)]
    pub(super) insecure_skip_tls_verify: bool,
    /// Server certificate for client connections, a PEM file
    #[arg(long, default_value = "")]
    pub(super) cert_file: String,
    /// Private key of the server certificate, a PEM file
    #[arg(long, default_value = "")]
    pub(super) key_file: String,
    /// CA certificates that verify client certificates, a PEM file; clients then need a certificate
    #[arg(long, default_value = "")]
    pub(super) trusted_ca_file: String,
    /// Revocation list for client certificates, a DER or PEM file
    #[arg(long, default_value = "")]
    pub(super) client_crl_file: String,
    /// Use a self-signed certificate for client connections
    #[arg(long)]
    pub(super) auto_tls: bool,
    /// Validity of the self-signed certificate, in years
    #[arg(long, default_value_t = 1)]
    pub(super) self_signed_cert_validity: u64,
    /// Cipher suites for client connections, separated by commas; if empty, all secure ones
    #[arg(long, default_value = "")]
    pub(super) listen_cipher_suites: String,
    /// Minimum TLS version: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2")]
    pub(super) tls_min_version: String,
    /// Maximum TLS version: TLS1.2 or TLS1.3; if empty, the latest
    #[arg(long, default_value = "")]
    pub(super) tls_max_version: String,
    /// Never return an older revision than an earlier read did, whichever member responds
    #[arg(long)]
    pub(super) experimental_serializable_ordering: bool,
    /// Key prefix of the leasing protocol, with which the proxy answers linearizable reads by itself
    #[arg(long, default_value = "")]
    pub(super) experimental_leasing_prefix: String,
    /// Not supported: the cluster's own log reports slow requests
    #[arg(long)]
    pub(super) experimental_enable_grpc_logging: bool,
    /// Accepted for compatibility with etcd; has no effect: there is no Go runtime to profile
    #[arg(long)]
    pub(super) enable_pprof: bool,
    /// Log more details
    #[arg(long)]
    pub(super) debug: bool,
}

impl GrpcProxy {
    /// The log level.
    pub(crate) fn level(&self) -> Level {
        if self.debug { Level::Debug } else { Level::Info }
    }

    /// Checks for invalid and unsupported flags.
    ///
    /// # Errors
    ///
    /// The message names the flag.
    pub(super) fn check(&self) -> Result<(), ExitError> {
        let refuse = |line: String| Err(ExitError::new(line));
        match (self.resolver_prefix.as_str(), self.resolver_ttl) {
            ("", ttl) if ttl > 0 => return refuse(String::from("invalid resolver-prefix \"\"")),
            (prefix, ttl) if !prefix.is_empty() && ttl < 1 => {
                return refuse(format!("invalid resolver-ttl {ttl}"));
            }
            (prefix, _) if !prefix.is_empty() && self.advertise_client_url.is_empty() => {
                return refuse(String::from("invalid advertise-client-url \"\""));
            }
            _ => {}
        }
        if self.experimental_enable_grpc_logging {
            return refuse(String::from(
                "--experimental-enable-grpc-logging is not supported, leave it out: the members \
                 log slow requests",
            ));
        }
        self.check_protections()
    }

    /// Refuses a setting of TLS that would protect nothing.
    fn check_protections(&self) -> Result<(), ExitError> {
        let has_tls = self.auto_tls || !self.cert_file.is_empty() || !self.key_file.is_empty();
        let tuning = [
            ("--listen-cipher-suites", !self.listen_cipher_suites.is_empty()),
            ("--tls-min-version", !matches!(self.tls_min_version.as_str(), "" | "TLS1.2")),
            ("--tls-max-version", !self.tls_max_version.is_empty()),
        ];
        let tuned = tuning.into_iter().find_map(|(flag, is_set)| is_set.then_some(flag));
        let is_unverified = self.insecure_skip_tls_verify && !self.named.verifies_discovery();
        let line = if let Some(flag) = tuned.filter(|_| !has_tls) {
            format!("{flag} needs TLS for clients: add --cert-file and --key-file, or leave it out")
        } else if !self.client_crl_file.is_empty() && self.trusted_ca_file.is_empty() {
            String::from(
                "--client-crl-file needs --trusted-ca-file: without it, no client shows a certificate",
            )
        } else if !self.cacert.is_empty() && is_unverified {
            String::from("--insecure-skip-tls-verify turns --cacert off: leave one of them out")
        } else if has_tls && !self.metrics_addr.is_empty() && target(&self.metrics_addr).is_none() {
            String::from(
                "--metrics-addr does not say whether it has TLS: begin it with https:// or http://",
            )
        } else {
            return Ok(());
        };
        Err(ExitError::new(line))
    }
}
