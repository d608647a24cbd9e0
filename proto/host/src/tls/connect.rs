//! The client's side of a TLS handshake.

use super::{ClientCredentials, Stream};
use crate::Logger;
use hyper::rt::{Read, Write};
use hyper_util::rt::TokioIo;
use keel_wire::messages::urls;
use std::io;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::pki_types::ServerName;

/// The protocol name of HTTP/2 for ALPN.
pub const HTTP2: &[u8] = b"h2";

/// Secures outgoing connections with TLS.
#[derive(Clone, Debug)]
pub struct Connector {
    pub(super) credentials: Arc<dyn ClientCredentials>,
    /// The name that the server's certificate must have, if it is not that of the host.
    name: Option<Arc<str>>,
}

impl Connector {
    /// A connector with these credentials.
    #[must_use]
    pub fn new(credentials: Arc<dyn ClientCredentials>) -> Connector {
        Connector { credentials, name: None }
    }

    /// The same connector for servers that must all show a certificate of this name.
    #[must_use]
    pub fn expecting(self, name: &str) -> Connector {
        Connector { name: Some(name.into()), ..self }
    }

    /// Names the log for warnings about its files.
    pub fn log_to(&self, logger: &Logger) {
        self.credentials.log_to(logger);
    }

    /// Checks that the credentials can be loaded.
    ///
    /// # Errors
    ///
    /// Which file is unusable, and why.
    pub fn check(&self) -> io::Result<()> {
        self.credentials.config().map(drop)
    }

    /// Performs the handshake and verifies that the server at a place is the intended one. The
    /// caller sets a timeout.
    ///
    /// # Errors
    ///
    /// One side does not trust the other's certificate.
    pub async fn secure<S: Read + Write + Unpin>(
        &self,
        place: &str,
        stream: S,
        protocol: Option<&[u8]>,
    ) -> io::Result<Stream<S>> {
        let host = self.name.as_deref();
        let host = host.unwrap_or_else(|| urls::split_host_port(urls::authority(place)).0);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let protocols = protocol.into_iter().map(<[u8]>::to_vec).collect();
        // Unusable files are reported as a TLS error, since they are as lasting as one.
        let config = self.credentials.config().map_err(|error| Error::General(error.to_string()));
        let connector = TlsConnector::from(config.map_err(io::Error::other)?);
        // On the heap: a handshake is large, and most connections are made without TLS.
        let handshake = connector.with_alpn(protocols).connect(name, TokioIo::new(stream));
        Ok(Stream::from_handshake(Box::pin(handshake).await?))
    }
}
