//! How a client reaches a cluster: addresses, and the TLS flags.

use super::SettingError;
use crate::Logger;
use crate::tls::{AllowedNames, CertifiedPair, ClientTls, Connector, Suites, Trust};
use keel_wire::messages::urls::{self, socket_path};
use std::sync::Arc;

/// TLS for servers on the internet, such as object stores: the CAs that this machine trusts vouch for them.
#[must_use]
pub fn public_servers() -> Connector {
    let trust = Trust::System(AllowedNames::Everybody);
    Connector::new(Arc::new(ClientTls::new(None, Suites::default(), trust)))
}

/// Refuses an endpoint of the form `user:password@host`. etcd's client ignores those credentials, and prints them.
pub fn refuse_credentials(endpoint: &str) -> Result<(), SettingError> {
    let is_socket = endpoint.trim().starts_with("unix:") || endpoint.trim().starts_with("unixs:");
    if endpoint.contains('@') && !is_socket {
        return Err(SettingError::new(
            "an endpoint takes no user and no password: remove what stands before its @",
        ));
    }
    Ok(())
}

/// The address of a server.
#[derive(Clone, Debug)]
pub struct Address {
    /// `host:port`, or the path of a Unix socket.
    pub place: String,
    /// Secures the connection; `None` for plaintext.
    pub tls: Option<Connector>,
}

impl Address {
    /// Its URL, whose scheme says whether it uses TLS.
    pub fn url(&self) -> String {
        let scheme = match (socket_path(&self.place), &self.tls) {
            (None, None) => "http://",
            (None, Some(_)) => "https://",
            (Some(_), None) => "unix:",
            (Some(_), Some(_)) => "unixs:",
        };
        format!("{scheme}{}", self.place)
    }
}

/// The TLS flags for one cluster.
#[derive(Clone, Copy, Debug)]
pub struct TlsFlags<'a> {
    /// The client's certificate, a PEM file.
    pub cert: Option<&'a str>,
    /// Its private key, a PEM file.
    pub key: Option<&'a str>,
    /// CA certificates that verify the server's certificate, a PEM file.
    pub cacert: Option<&'a str>,
    /// Whether endpoints without a scheme are plaintext.
    pub plain: bool,
    /// Whether the server's certificate is not verified.
    pub blind: bool,
    /// The domain that named the endpoints: their certificates must be valid for it.
    pub domain: Option<&'a str>,
}

/// The TLS configuration from the flags.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    connector: Connector,
    /// Whether endpoints without a scheme use TLS.
    wanted: bool,
}

impl TlsSettings {
    /// Reads the files that the flags name.
    pub fn of(flags: TlsFlags<'_>) -> Result<TlsSettings, SettingError> {
        let file = |path: Option<&str>| path.filter(|path| !path.is_empty()).map(str::to_owned);
        let (cert, key, cacert) = (file(flags.cert), file(flags.key), file(flags.cacert));
        let wanted =
            !flags.plain || flags.blind || cert.is_some() || key.is_some() || cacert.is_some();
        let pair = match (cert, key) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some(CertifiedPair { cert: cert.into(), key: key.into() }),
            (cert, key) => {
                let (cert, key) = (cert.unwrap_or_default(), key.unwrap_or_default());
                return Err(SettingError::new(format!(
                    "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
                )));
            }
        };
        let named = pair.is_some() || cacert.is_some();
        let trust = match cacert {
            _ if flags.blind => Trust::Anybody,
            Some(path) => Trust::Signed(path.into(), AllowedNames::Everybody),
            None => Trust::System(AllowedNames::Everybody),
        };
        let connector = Connector::new(Arc::new(ClientTls::new(pair, Suites::default(), trust)));
        if named {
            connector.check().map_err(|error| SettingError::new(error.to_string()))?;
        }
        let connector = match flags.domain {
            Some(domain) => connector.expecting(domain.trim_end_matches('.')),
            None => connector,
        };
        Ok(TlsSettings { connector, wanted })
    }

    /// Names the log for warnings about files that are replaced.
    pub fn log_to(&self, logger: &Logger) {
        self.connector.log_to(logger);
    }

    /// The address of an endpoint, and whether it uses TLS.
    pub fn address(&self, endpoint: &str) -> Result<Address, SettingError> {
        let (secure, place) = match (urls::target(endpoint), endpoint.split_once("://")) {
            // As in etcd, a Unix socket has TLS if there are certificates.
            (Some((secure, place)), _) => {
                let is_file = socket_path(&place).is_some();
                (secure || is_file && self.wanted, place)
            }
            (None, None) => (self.wanted, endpoint.trim_end_matches('/').into()),
            // A misspelt https must not send passwords in plaintext.
            (None, Some((scheme, _))) => {
                refuse_credentials(endpoint)?;
                let why = format!(
                    "{endpoint}: the scheme {scheme:?} is not supported: use http or https"
                );
                return Err(SettingError::new(why));
            }
        };
        Ok(Address { place: place.into_owned(), tls: secure.then(|| self.connector.clone()) })
    }
}
