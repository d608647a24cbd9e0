//! TLS for the connections of every runtime: rustls over hyper's streams.
//!
//! ```text
//!   listener ─► Acceptor ──► handshake ◄─ ServerCredentials ◄─┐
//!                                                             ├─ files, read at each handshake
//!   links ────► Connector ─► handshake ◄─ ClientCredentials ◄─┘
//! ```
//!
//! Credentials are queried at each handshake, so that a replaced file takes effect at once. Those that follow
//! etcd's rules are made of files:
//!
//! ```text
//!   files ─► Reloading (parsed again after a change) ─► ServerTls | ClientTls
//!                                                          │
//!            x509 (chains to trusted certificates) · AllowedNames (their names) · origin (their hosts)
//! ```

mod accept;
mod algorithms;
mod allowed;
mod client;
mod connect;
mod errors;
mod expiry;
mod files;
mod handshakes;
mod keys;
mod other_curves;
mod other_rsa;
mod post_quantum;
mod reloading;
mod sections;
mod stream;
mod suites;
mod system;
#[cfg(unix)]
pub mod token_keys;
mod verifiers;
mod x509;

pub use accept::{Acceptor, Endpoint};
pub use allowed::AllowedNames;
pub use client::{ClientTls, Trust};
pub use connect::Connector;
pub use connect::HTTP2;
pub use errors::go_error_text;
pub use errors::handshake_error_text;
pub use errors::is_alert;
pub use expiry::Expiries;
pub use files::{CertificateSource, CertifiedPair};
pub use stream::Stream;
pub use suites::Suites;
pub use x509::KeyKind;

cfg_select! {
    unix => {
        mod hello;
        mod inspect;
        mod origin;
        mod self_signed;
        mod server;

        pub use hello::offers_http1;
        pub use inspect::public_key;
        pub use inspect::{authorities, common_name, key_advice};
        pub use self_signed::SelfSigned;
        pub use server::{ClientRequirements, ServerTls};
    }
    _ => {}
}

use crate::Logger;
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::{ClientConfig, NamedGroup, ServerConfig};

/// The common name in a client's verified certificate, empty if it has none. The server of the
/// connection adds it to the extensions of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommonName(pub String);

/// A listener's certificate, and the check of clients' certificates.
pub trait ServerCredentials: Debug + Send + Sync {
    /// The configuration for the next handshake, with a client that offers these groups for the key
    /// exchange, if it names any.
    ///
    /// # Errors
    ///
    /// Which file is unusable, and why.
    fn config(&self, offered: Option<&[NamedGroup]>) -> io::Result<Arc<ServerConfig>>;

    /// Authorizes a client whose certificate chain is trusted, and identifies it if that matters.
    fn admit<'a>(&'a self, leaf: &'a CertificateDer<'static>, from: IpAddr) -> Admission<'a>;

    /// Names the log for warnings about its files.
    fn log_to(&self, _logger: &Logger) {}

    /// When the certificates for the next handshake expire.
    fn expiries(&self) -> Expiries {
        Expiries::new()
    }
}

/// The result of a client's authorization, which may need a DNS look-up.
pub type Admission<'a> =
    Pin<Box<dyn Future<Output = Result<Option<CommonName>, UnauthorizedClient>> + 'a>>;

/// A client that is rejected although its certificate is trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnauthorizedClient {
    /// The reason.
    pub why: String,
    /// The IP addresses in the certificate.
    pub addresses: Vec<String>,
    /// The DNS names in it.
    pub names: Vec<String>,
}

/// The certificate that is shown to servers, and which servers are trusted.
pub trait ClientCredentials: Debug + Send + Sync {
    /// The configuration for the next handshake.
    ///
    /// # Errors
    ///
    /// Which file is unusable, and why.
    fn config(&self) -> io::Result<Arc<ClientConfig>>;

    /// Names the log for warnings about its files.
    fn log_to(&self, _logger: &Logger) {}

    /// When the certificates for the next handshake expire.
    fn expiries(&self) -> Expiries {
        Expiries::new()
    }
}

/// All TLS credentials of a server.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// For the listeners for clients.
    pub clients: Option<Arc<dyn ServerCredentials>>,
    /// For the listeners for metrics only.
    pub metrics: Option<Arc<dyn ServerCredentials>>,
    /// For the listeners for peers.
    pub peers: Option<Arc<dyn ServerCredentials>>,
    /// For connections to peers.
    pub to_peers: Option<Connector>,
    /// For connections to the member's own client ports.
    pub to_clients: Option<Connector>,
}

impl Credentials {
    /// When their files expire, each file once.
    #[must_use]
    pub fn expiries(&self) -> Expiries {
        let servers = [&self.clients, &self.metrics, &self.peers].into_iter().flatten();
        let clients = [&self.to_peers, &self.to_clients].into_iter().flatten();
        let mut all: Expiries = servers.flat_map(|server| server.expiries()).collect();
        all.extend(clients.flat_map(|client| client.credentials.expiries()));
        all.sort();
        all.dedup_by(|later, first| later.0 == first.0);
        all
    }

    /// Names the log for warnings about their files.
    pub fn log_to(&self, logger: &Logger) {
        for server in [&self.clients, &self.metrics, &self.peers].into_iter().flatten() {
            server.log_to(logger);
        }
        for client in [&self.to_peers, &self.to_clients].into_iter().flatten() {
            client.log_to(logger);
        }
    }
}
