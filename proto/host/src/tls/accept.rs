//! The server's side of a TLS handshake.

use super::CommonName;
use super::errors::go_error_text;
use super::handshakes::Handshakes;
use super::{ServerCredentials, Stream, UnauthorizedClient};
use crate::{Logger, Time};
use hyper::rt::{Read, Write};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;
use tokio_rustls::{LazyConfigAcceptor, server};

/// The timeout of a handshake, as in etcd.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a client's authorization, which may look up names in the DNS.
const CLIENT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The kinds of listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// For clients.
    Client,
    /// For metrics only.
    Metrics,
    /// For peers.
    Peer,
}

/// Secures a listener's connections with TLS.
#[derive(Clone, Debug)]
pub struct Acceptor {
    /// The server's certificate, and the check of clients' certificates.
    credentials: Arc<dyn ServerCredentials>,
    /// The kind of listener, for log lines.
    endpoint: Endpoint,
    /// The handshakes in progress.
    handshakes: Handshakes,
    /// Whether the listener serves connections without TLS, too.
    optional: bool,
}

/// Why a client is rejected.
struct RefusedClient {
    error: io::Error,
    /// The names in its certificate, if that was trusted.
    certificate: Option<UnauthorizedClient>,
}

impl Acceptor {
    /// An acceptor for one listener.
    #[must_use]
    pub fn new(credentials: Arc<dyn ServerCredentials>, endpoint: Endpoint) -> Acceptor {
        Acceptor { credentials, endpoint, handshakes: Handshakes::default(), optional: false }
    }

    /// The same for a listener that serves connections without TLS, too, if `optional` is set.
    #[must_use]
    pub fn optional(self, optional: bool) -> Acceptor {
        Acceptor { optional, ..self }
    }

    /// Whether the listener serves connections without TLS, too.
    pub fn is_optional(&self) -> bool {
        self.optional
    }

    /// Performs the handshake and authorizes the client; a rejected one is logged. At most `most`
    /// handshakes are in progress at once. `first` is the client's first byte, if that was read
    /// already. `turned` is called after each poll, which may have written to the connection.
    #[expect(clippy::too_many_arguments, reason = "each is a part of the connection")]
    pub async fn secure<S: Read + Write + Unpin>(
        &self,
        stream: S,
        first: Option<u8>,
        peer: &str,
        most: usize,
        time: &impl Time,
        logger: &Logger,
        turned: &mut impl FnMut(&mut Context<'_>),
    ) -> Option<(Stream<S>, Option<CommonName>)> {
        let mut called = String::new();
        let secured = {
            let place = self.handshakes.reserve_slot(most);
            let handshake =
                time.within(HANDSHAKE_TIMEOUT, self.handshake(stream, first, &mut called));
            let mut handshake = pin!(async {
                tokio::select! {
                    biased;
                    end = handshake => end.unwrap_or_else(|over| Err(over.into())),
                    _ = place => Err(io::Error::new(
                        io::ErrorKind::ResourceBusy,
                        "too many handshakes are under way",
                    )),
                }
            });
            poll_fn(|cx| {
                let end = handshake.as_mut().poll(cx);
                turned(cx);
                end
            })
            .await
        };
        let admitted = match secured {
            Ok(stream) => self.admit(&stream, peer, time).await.map(|who| (stream, who)),
            Err(error) => Err(RefusedClient { error, certificate: None }),
        };
        match admitted {
            Ok((stream, who)) => Some((Stream::from_handshake(stream), who)),
            Err(refusal) => {
                self.log_rejected_client(refusal, peer, called, logger);
                None
            }
        }
    }

    /// Performs the handshake; `called` becomes the server name that the client asked for.
    async fn handshake<S: Read + Write + Unpin>(
        &self,
        stream: S,
        first: Option<u8>,
        called: &mut String,
    ) -> io::Result<server::TlsStream<TokioIo<S>>> {
        let mut hello = tokio_rustls::rustls::server::Acceptor::default();
        if let Some(first) = first {
            hello.read_tls(&mut [first].as_slice())?;
        }
        let begun = LazyConfigAcceptor::new(hello, TokioIo::new(stream)).await?;
        let hello = begun.client_hello();
        called.push_str(hello.server_name().unwrap_or_default());
        let config = self.credentials.config(hello.named_groups())?;
        begun.into_stream(config).await
    }

    /// Authorizes a client whose certificate is trusted.
    async fn admit<S>(
        &self,
        stream: &server::TlsStream<S>,
        peer: &str,
        time: &impl Time,
    ) -> Result<Option<CommonName>, RefusedClient> {
        let refused = |error| RefusedClient { error, certificate: None };
        let Some(leaf) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) else {
            return Ok(None);
        };
        let from = peer.parse::<SocketAddr>().map_err(|error| refused(io::Error::other(error)))?;
        let admission = time.within(CLIENT_LOOKUP_TIMEOUT, self.credentials.admit(leaf, from.ip()));
        let admitted = admission.await.map_err(|over| refused(over.into()))?;
        admitted.map_err(|stranger| RefusedClient {
            error: io::Error::other(stranger.why.clone()),
            certificate: Some(stranger),
        })
    }

    fn log_rejected_client(
        &self,
        refusal: RefusedClient,
        peer: &str,
        called: String,
        logger: &Logger,
    ) {
        let RefusedClient { error, certificate: shown } = refusal;
        let mut fields =
            vec![("remote-addr", Value::from(peer)), ("server-name", Value::from(called))];
        if let Some(UnauthorizedClient { addresses, names, .. }) = shown {
            fields.push(("ip-addresses", Value::from(addresses)));
            fields.push(("dns-names", Value::from(names)));
        }
        fields.push(("error", Value::from(go_error_text(&error))));
        let message = match self.endpoint {
            Endpoint::Client | Endpoint::Metrics => "rejected connection on client endpoint",
            Endpoint::Peer => "rejected connection on peer endpoint",
        };
        // A probe that only tests whether the port is open is no reason for a warning, and many
        // stalled handshakes must not flood the log either.
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ResourceBusy => {
                logger.debug(message, &fields);
            }
            _ => logger.warn(message, &fields),
        }
    }
}
