//! Restricts which of the trusted certificates are accepted.

use super::x509::Certificate;
use rustls::{CertificateError, Error};

/// The names that a certificate has to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowedNames {
    /// Any.
    #[default]
    Everybody,
    /// One of these common names (`--peer-cert-allowed-cn`).
    Names(Vec<String>),
    /// One of these hosts (`--peer-cert-allowed-hostname`, `--client-cert-allowed-hostname`).
    Hosts(Vec<String>),
}

impl AllowedNames {
    pub(super) fn check(&self, leaf: &Certificate<'_>) -> Result<(), Error> {
        let allowed = match self {
            AllowedNames::Everybody => true,
            AllowedNames::Names(names) => names.contains(&leaf.common_name),
            AllowedNames::Hosts(hosts) => hosts.iter().any(|host| leaf.is_for_host(host)),
        };
        // The client gets the alert of a Go server: "bad certificate".
        if allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}
