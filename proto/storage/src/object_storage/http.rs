//! HTTP for the stores' clients, with the hyper and rustls that the rest of the program uses. The
//! library's own choice would add a second TLS library and its C compiler.
//!
//! ```text
//!   StoreClient ─► Client (pool) ─► TimeoutConnector ─► StoreDialer (TCP, proxies, TLS)
//! ```

use super::url::Provider;
use async_trait::async_trait;
use http::Uri;
use http_body_util::BodyExt;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::{self, Client};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;
use keel_host::net;
use keel_host::tls::{Connector, Stream, go_error_text};
use object_store::client::{
    ClientConfigKey, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest,
    HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, Error as StoreError};
use std::error::Error as StdError;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use thiserror::Error;
use tokio::net::TcpStream;
use tower_service::Service;

/// The library's options that have no effect here. One that is set is refused.
const UNSUPPORTED: [ClientConfigKey; 14] = [
    ClientConfigKey::AllowInvalidCertificates,
    ClientConfigKey::NoSystemCertificates,
    ClientConfigKey::Http1Only,
    ClientConfigKey::Http2Only,
    ClientConfigKey::Http2KeepAliveInterval,
    ClientConfigKey::Http2KeepAliveTimeout,
    ClientConfigKey::Http2KeepAliveWhileIdle,
    ClientConfigKey::Http2MaxFrameSize,
    ClientConfigKey::PoolIdleTimeout,
    ClientConfigKey::PoolMaxIdlePerHost,
    ClientConfigKey::ProxyCaCertificate,
    ClientConfigKey::RandomizeAddresses,
    ClientConfigKey::ReadTimeout,
    ClientConfigKey::UserAgent,
];

/// Where clouds tell their own machines which credentials to use.
const METADATA_HOSTS: [&str; 3] = ["169.254.169.254", "169.254.170.2", "metadata.google.internal"];

/// Makes the HTTP clients of one store.
#[derive(Clone, Debug)]
pub(super) struct StoreConnector {
    pub(super) provider: Provider,
    pub(super) tls: Connector,
}

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let default = ClientOptions::default();
        for key in &UNSUPPORTED {
            if options.get_config_value(key) != default.get_config_value(key) {
                return Err(self.invalid(key, "is not supported"));
            }
        }
        let proxies = match options.get_config_value(&ClientConfigKey::ProxyUrl) {
            None => Matcher::from_env(),
            Some(proxy) => {
                let except = options.get_config_value(&ClientConfigKey::ProxyExcludes);
                Matcher::builder().all(proxy).no(except.unwrap_or_default()).build_lossy()
            }
        };
        let dialer = StoreDialer { proxies: Arc::new(proxies), tls: self.tls.clone() };
        let mut timed = TimeoutConnector::new(dialer);
        timed.set_connect_timeout(self.duration(options, ClientConfigKey::ConnectTimeout)?);
        // For each read and write, so that a large object may take longer.
        let patience = self.duration(options, ClientConfigKey::Timeout)?;
        timed.set_read_timeout(patience);
        timed.set_write_timeout(patience);
        timed.set_reset_reader_on_write(true);
        let allow_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        Ok(HttpClient::new(StoreClient {
            provider: self.provider,
            // The library's words for a boolean.
            allow_http: allow_http.is_some_and(|value| {
                ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str())
            }),
            client: Client::builder(TokioExecutor::new()).build(timed),
        }))
    }
}

impl StoreConnector {
    fn duration(
        &self,
        options: &ClientOptions,
        key: ClientConfigKey,
    ) -> object_store::Result<Option<Duration>> {
        let parse = |value: String| {
            let span = SpanParser::new().parse_span(value)?;
            Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours())?)
        };
        let parsed = options.get_config_value(&key).map(parse).transpose();
        parsed.map_err(|_| self.invalid(&key, "is not a duration such as 30s"))
    }

    fn invalid(&self, key: &ClientConfigKey, why: &str) -> StoreError {
        let (prefix, name) = (self.provider.prefix(), key.as_ref().to_ascii_uppercase());
        StoreError::NotSupported { source: format!("{prefix}{name} {why}").into() }
    }
}

/// Sends the requests of one store.
#[derive(Debug)]
struct StoreClient {
    provider: Provider,
    allow_http: bool,
    client: Client<TimeoutConnector<StoreDialer>, HttpRequestBody>,
}

#[async_trait]
impl HttpService for StoreClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        if !self.allow_http && request.uri().scheme_str() == Some("http") {
            let prefix = self.provider.prefix();
            let why = format!(
                "the connection would not be encrypted: use https, or set {prefix}ALLOW_HTTP=true"
            );
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(why)));
        }
        match self.client.request(request).await {
            Ok(response) => Ok(response.map(|body| {
                HttpResponseBody::new(body.map_err(move |error| http_error(&host, &error)))
            })),
            // Still retried, since a machine in a cloud may have to wait for its credentials.
            Err(error) if METADATA_HOSTS.contains(&host.as_str()) => {
                let variables = self.provider.credentials();
                let why = format!("there are no credentials: set {variables}");
                Err(HttpError::new(http_error(&host, &error).kind(), io::Error::other(why)))
            }
            Err(error) => Err(http_error(&host, &error)),
        }
    }
}

/// An error whose kind decides about a retry, and whose text is the first cause's.
fn http_error(host: &str, error: &(dyn StdError + 'static)) -> HttpError {
    let mut kind = HttpErrorKind::Unknown;
    let mut next = Some(error);
    let mut text = String::new();
    while let Some(cause) = next {
        text = cause.to_string();
        next = cause.source();
        if let Some(error) = cause.downcast_ref::<legacy::Error>()
            && error.is_connect()
        {
            kind = HttpErrorKind::Connect;
        } else if let Some(error) = cause.downcast_ref::<hyper::Error>() {
            if error.is_canceled() || error.is_closed() {
                kind = HttpErrorKind::Request;
            } else if error.is_incomplete_message() || error.is_body_write_aborted() {
                kind = HttpErrorKind::Interrupted;
            }
        } else if let Some(error) = cause.downcast_ref::<io::Error>() {
            next = error.get_ref().map(|inner| inner as _);
            if error.kind() == io::ErrorKind::TimedOut {
                text = String::from("no response within the time limit");
                next = None;
            }
            if kind != HttpErrorKind::Connect {
                kind = match error.kind() {
                    io::ErrorKind::TimedOut => HttpErrorKind::Timeout,
                    _ => HttpErrorKind::Interrupted,
                };
            }
        } else if cause.is::<UntrustedStore>() {
            kind = HttpErrorKind::Unknown;
        }
    }
    HttpError::new(kind, io::Error::other(format!("{host}: {text}")))
}

type BoxError = Box<dyn StdError + Send + Sync>;
type StoreStream = Stream<TokioIo<TcpStream>>;

/// A failed TLS handshake that no retry will mend.
#[derive(Debug, Error)]
#[error("{0}")]
struct UntrustedStore(String);

/// Connects to a store, or to the proxy in front of it.
#[derive(Clone, Debug)]
struct StoreDialer {
    proxies: Arc<Matcher>,
    tls: Connector,
}

impl Service<Uri> for StoreDialer {
    type Response = StoreStream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<StoreStream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let is_secure = to.scheme_str() == Some("https");
            let port = to.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
            let place = format!("{}:{port}", to.host().ok_or("the URL has no host")?);
            // Without TLS a server is nearby: the cloud's own for credentials, or one that is tried out.
            if !is_secure {
                return Ok(Stream::Plain(TokioIo::new(net::connect(&place, None).await?)));
            }
            let stream = TokioIo::new(match dialer.proxies.intercept(&to) {
                None => net::connect(&place, None).await?,
                Some(proxy) if proxy.uri().scheme_str() == Some("http") => {
                    net::tunnel(&proxy, &place).await?
                }
                Some(_) => {
                    return Err(UntrustedStore("the proxy is not an http:// URL".into()).into());
                }
            });
            dialer.tls.secure(&place, stream, None).await.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::Other => {
                    UntrustedStore(go_error_text(&error)).into()
                }
                _ => error.into(),
            })
        })
    }
}
