//! The client side of TLS: its certificate, and which servers it trusts.

use super::files::CertificateSource;
use super::reloading::{Contents, Reloading};
use super::verifiers::{NoVerification, ServerVerifier};
use super::x509::Purpose;
use super::{AllowedNames, CertifiedPair, Expiries, Suites};
use crate::Logger;
use crate::tls::ClientCredentials;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// TLS for outgoing connections.
#[derive(Debug)]
pub struct ClientTls {
    /// The certificate for servers that ask for one.
    pair: Option<CertifiedPair>,
    suites: Suites,
    trust: Trust,
    /// The certificate with its key, and the CA certificates.
    files: Reloading<ClientConfig, 2>,
}

/// Which servers are trusted.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Those with a certificate from a CA in this file.
    Signed(PathBuf, AllowedNames),
    /// Those with a certificate from a CA that this machine trusts.
    System(AllowedNames),
    /// All.
    Anybody,
}

impl Trust {
    /// Where the CA certificates are, and which names are accepted.
    fn rules(&self) -> Option<(CertificateSource, &AllowedNames)> {
        match self {
            Trust::Signed(path, allowed) => Some((CertificateSource::File(path.clone()), allowed)),
            Trust::System(allowed) => Some((CertificateSource::System, allowed)),
            Trust::Anybody => None,
        }
    }
}

impl ClientTls {
    /// Shows this certificate, if there is one, to the servers that it trusts.
    pub fn new(pair: Option<CertifiedPair>, suites: Suites, trust: Trust) -> ClientTls {
        let shown = pair.as_ref().map(CertifiedPair::sources).unwrap_or_default();
        let authorities = trust.rules().map(|(source, _)| source).into_iter().collect();
        ClientTls { pair, suites, trust, files: Reloading::new([shown, authorities]) }
    }

    fn make(&self, [shown, authorities]: &[Contents; 2]) -> Result<ClientConfig, String> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.suites.provider))
            .with_protocol_versions(&self.suites.versions)
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(authorities)?);
        let mut config = match &self.pair {
            None => builder.with_no_client_auth(),
            Some(pair) => {
                let shown = pair.shown(Purpose::Client, shown[0].expose(), shown[1].expose())?;
                builder.with_client_cert_resolver(shown)
            }
        };
        // Each connection has a full handshake, as in Go's clients.
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    fn verifier(&self, authorities: &Contents) -> Result<Arc<dyn ServerCertVerifier>, String> {
        let Some((source, allowed)) = self.trust.rules() else {
            return Ok(Arc::new(NoVerification));
        };
        Ok(Arc::new(ServerVerifier::new(source.roots(authorities[0].expose())?, allowed.clone())))
    }
}

impl ClientCredentials for ClientTls {
    fn config(&self) -> io::Result<Arc<ClientConfig>> {
        self.files.get(|contents| self.make(contents))
    }

    fn expiries(&self) -> Expiries {
        self.files.expiries(|contents| self.make(contents))
    }

    fn log_to(&self, logger: &Logger) {
        self.files.log_to(logger);
    }
}
