//! Connections to the endpoints, with etcd's timeouts and size limits.

use super::connect::Dialer;
use super::failover::FailoverChannel;
use super::global::Global;
use super::login::{AuthenticatedChannel, Identity, LoginError};
use bytes::Bytes;
use hyper::{HeaderMap, Method, StatusCode};
use keel_host::logger::{Level, LogFormat};
use keel_host::settings::endpoint::{Address, TlsFlags, TlsSettings};
use keel_host::settings::values::NEGATIVE;
use keel_host::tls::go_error_text;
use keel_host::{Logger, http1};
use keel_machine::clock::Clock;
use keel_machine::connect::ClientHost;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::keelpb::load_client::LoadClient;
use keel_wire::messages::urls::{self, authority};
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use prost::Message;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::task::LocalSet;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Response, Status};

/// A client of the command line's endpoints.
#[derive(Clone, Debug)]
pub(super) struct CtlClient {
    /// As they were given.
    pub(super) endpoints: Vec<String>,
    channel: FailoverChannel,
    identity: Identity,
    /// Whether the command line names a client certificate.
    pub(super) has_certificate: bool,
    /// Whether members leave its reads out of what `top` shows.
    is_observer: bool,
    /// The channel after the login.
    caller: Arc<OnceCell<AuthenticatedChannel>>,
    secure: TlsSettings,
    pub(super) dial: Duration,
    keepalive: (Duration, Duration),
    /// The size limits of requests and responses, in bytes.
    sizes: (usize, usize),
    /// Timeout of a short command.
    pub(super) limit: Duration,
    /// Whether the timeout was set by a flag.
    limited: bool,
}

/// The dial timeout if the flag is not positive, as in etcd: longer than anybody waits.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Default timeout of a short command.
pub(super) const LIMIT: Duration = Duration::from_secs(5);
/// Default size limit of a request, in bytes.
const REQUEST_MAX: usize = 2 * 1024 * 1024;
/// Size limit of a page, in bytes.
const PAGE_MAX: usize = 16 * 1024 * 1024;
/// Default size limit of a response, in bytes, as in Go.
const ANSWER_MAX: usize = i32::MAX as usize;

macro_rules! services {
    ($($name:ident: $client:ident),+ $(,)?) => {
        $(pub(super) async fn $name(&self) -> Result<$client<AuthenticatedChannel>, ExitError> {
            Ok($client::new(self.log_in().await?)
                .max_encoding_message_size(usize::MAX)
                .max_decoding_message_size(self.sizes.1))
        })+
    };
}

impl CtlClient {
    /// Connects and logs in on first use; fails over from one endpoint to the next.
    pub(super) fn new(global: &Global) -> Result<CtlClient, ExitError> {
        let endpoints = global.endpoints();
        let size = |bytes: i64, default| match usize::try_from(bytes) {
            Ok(bytes) if bytes > 0 => bytes,
            _ => default,
        };
        let sizes =
            (size(global.max_request_bytes, REQUEST_MAX), size(global.max_recv_bytes, ANSWER_MAX));
        if endpoints.is_empty() {
            return Err(ExitError::connection("etcdclient: no available endpoints"));
        }
        let dial = match global.dial_timeout {
            Duration::ZERO | NEGATIVE => UNLIMITED,
            dial => dial,
        };
        let limited = global.command_timeout.is_some();
        let limit = global.command_timeout.unwrap_or(LIMIT);
        let keepalive = (global.keepalive_time, global.keepalive_timeout);
        let secure = tls_settings(global.tls())?;
        let channel = channel(&endpoints, &secure, dial, keepalive)?;
        let (identity, caller) = (global.identity()?, Arc::default());
        Ok(CtlClient {
            endpoints,
            channel,
            identity,
            has_certificate: global.tls().cert.is_some(),
            is_observer: false,
            caller,
            secure,
            dial,
            keepalive,
            sizes,
            limit,
            limited,
        })
    }

    /// A client with other TLS flags, for endpoints that are named later.
    pub(super) fn secured(&self, flags: TlsFlags<'_>) -> Result<CtlClient, ExitError> {
        Ok(CtlClient { secure: tls_settings(flags)?, ..self.clone() })
    }

    /// A client of one endpoint.
    pub(super) fn only(&self, endpoint: &str) -> Result<CtlClient, ExitError> {
        let endpoints = vec![endpoint.to_owned()];
        let channel = channel(&endpoints, &self.secure, self.dial, self.keepalive)?;
        Ok(CtlClient { endpoints, channel, caller: Arc::default(), ..self.clone() })
    }

    /// A client that has its connection, or an error after the dial timeout.
    pub(super) async fn connected(&self) -> Result<CtlClient, ExitError> {
        let (endpoint, dialer) =
            endpoint(&self.endpoints, &self.secure, self.dial, self.keepalive)?;
        let connected = timeout(self.dial, endpoint.connect_with_connector(dialer.clone()));
        let Ok(Ok(channel)) = connected.await else {
            let (endpoints, dial) = (self.endpoints.join(", "), self.dial);
            return Err(ExitError::connection(format!(
                "context deadline exceeded: no connection to {endpoints} within --dial-timeout ({dial:?})"
            )));
        };
        let channel = FailoverChannel::new(channel, endpoint, dialer);
        Ok(CtlClient { channel, caller: Arc::default(), ..self.clone() })
    }

    /// Sends further calls to the next endpoint, if there is one.
    pub(super) fn leave_endpoint(&self) {
        self.channel.leave_current();
    }

    /// A client with another identity.
    pub(super) fn speaking_as(self, identity: Identity) -> CtlClient {
        CtlClient { identity, caller: Arc::default(), ..self }
    }

    /// A client for a tool that shows what other clients do.
    pub(super) fn observer(&self) -> CtlClient {
        CtlClient { is_observer: true, ..self.clone() }
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Requests a page of the first endpoint over HTTP.
    pub(super) async fn page(&self, path: &str, timeout: Duration) -> Result<Bytes, ExitError> {
        let address = self.secure.address(&self.endpoints[0])?;
        let url = address.url();
        let host = ClientHost::new(address.tls);
        // The connection is a task on this thread.
        let tasks = LocalSet::new();
        let page = tasks.run_until(http1::get(&host, &url, path, PAGE_MAX, timeout)).await?;
        Ok(page.1)
    }

    /// Sends one HTTP request to the first endpoint, within the dial and command timeouts.
    pub(super) async fn http(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), ExitError> {
        let address = self.secure.address(&self.endpoints[0])?;
        let url = address.url();
        let host = ClientHost::new(address.tls);
        let exchange = async {
            let opened = timeout(self.dial, http1::Connection::open(&host, &url));
            let response =
                opened.await??.send(method, path, HeaderMap::new(), http1::full(body)).await?;
            Ok((response.status(), http1::read_response_body(response, PAGE_MAX).await?))
        };
        let answer = LocalSet::new().run_until(within(self.limit, exchange)).await;
        let answer = answer.unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::TimedOut)));
        answer.map_err(|error| ExitError::connection(go_error_text(&error)))
    }

    /// Logs in on the first call.
    pub(super) async fn log_in(&self) -> Result<AuthenticatedChannel, ExitError> {
        self.try_log_in().await.map_err(|failed| failed.error)
    }

    /// [`log_in`](CtlClient::log_in), with an error that tells a timeout from a refusal.
    pub(super) async fn try_log_in(&self) -> Result<AuthenticatedChannel, LoginError> {
        let log_in =
            || AuthenticatedChannel::log_in(self.channel.clone(), self.identity.clone(), self.dial);
        let mut channel = self.caller.get_or_try_init(log_in).await?.clone();
        channel.is_observer = self.is_observer;
        Ok(channel)
    }

    /// A client of all members of the cluster if `cluster` is set, else an equal one.
    pub(super) async fn of(&self, cluster: bool) -> Result<CtlClient, ExitError> {
        if !cluster {
            return Ok(self.clone());
        }
        let request = |linearizable| pb::MemberListRequest { linearizable };
        let mut cluster = self.cluster().await.map_err(|failed| failed.with_code(1))?;
        let list = match self.short(cluster.member_list(request(true))).await {
            // A member that is cut off still knows the others, and they are needed most then.
            Err(failed) => self.short(cluster.member_list(request(false))).await.or(Err(failed)),
            listed => listed,
        };
        let list = list.map_err(|failed| {
            failed.behind("failed to fetch endpoints from etcd cluster member list")
        })?;
        let endpoints = list.members.into_iter().flat_map(|member| member.client_ur_ls).collect();
        Ok(CtlClient { endpoints, ..self.clone() })
    }

    services! {
        auth: AuthClient,
        kv: KvClient,
        lease: LeaseClient,
        watch: WatchClient,
        maintenance: MaintenanceClient,
        cluster: ClusterClient,
        load: LoadClient,
    }

    /// Checks a request against the size limit; the error is grpc-go's.
    pub(super) fn fits<T: Message>(&self, request: T) -> Result<T, ExitError> {
        let (size, most) = (request.encoded_len(), self.sizes.0);
        if size > most {
            return Err(ExitError::new(format!(
                "rpc error: code = ResourceExhausted desc = trying to send message larger than \
                 max ({size} vs. {most})"
            )));
        }
        Ok(request)
    }

    /// Waits for a response, with the timeout of a short command.
    pub(super) async fn short<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ExitError> {
        self.in_time(async { Ok(call.await?.into_inner()) }).await
    }

    /// The timeout for an optional step, which leaves time for the rest of a long command.
    pub(super) fn optional_step_limit(&self) -> Duration {
        if self.limited { LIMIT.min(self.limit / 2) } else { LIMIT }
    }

    /// Waits for long work, which has a timeout only if a flag sets one.
    pub(super) async fn in_explicit_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, ExitError>>,
    ) -> Result<T, ExitError> {
        if self.limited { self.in_time(work).await } else { work.await }
    }

    /// Waits for work, with the timeout of a short command.
    pub(super) async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, ExitError>>,
    ) -> Result<T, ExitError> {
        within(self.limit, work).await.ok_or_else(|| ExitError::new("context deadline exceeded"))?
    }
}

/// The result of work that ends in time. Without a positive limit it does not begin, as in Go: tokio's timer
/// would let it run until the next tick, which is long enough to send a write.
async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    if matches!(limit, Duration::ZERO | NEGATIVE) {
        return None;
    }
    timeout(limit, work).await.ok()
}

/// In this program an error in the TLS flags is one in the arguments.
fn tls_settings(flags: TlsFlags<'_>) -> Result<TlsSettings, ExitError> {
    let settings = TlsSettings::of(flags).map_err(|error| ExitError::arguments(error.line))?;
    let sink = Box::new(io::stderr());
    settings.log_to(&Logger::new(Level::Warn, LogFormat::Console, Clock::machine(), vec![sink]));
    Ok(settings)
}

/// The shortest keepalive interval, as in grpc-go. etcd closes connections with more than one ping
/// in five seconds.
const PROBE_MIN: Duration = Duration::from_secs(10);

/// A channel that connects on first use, and again after each break.
fn channel(
    endpoints: &[String],
    secure: &TlsSettings,
    dial: Duration,
    keepalive: (Duration, Duration),
) -> Result<FailoverChannel, ExitError> {
    let (endpoint, dialer) = endpoint(endpoints, secure, dial, keepalive)?;
    Ok(FailoverChannel::new(endpoint.connect_with_connector_lazy(dialer.clone()), endpoint, dialer))
}

fn endpoint(
    endpoints: &[String],
    secure: &TlsSettings,
    dial: Duration,
    (every, patience): (Duration, Duration),
) -> Result<(Endpoint, Dialer), ExitError> {
    // As in etcd, `https://` before the first endpoint also counts for those without a scheme.
    let is_https = endpoints[0].to_ascii_lowercase().starts_with("https://");
    let addresses = endpoints.iter().map(|endpoint| match urls::target(endpoint) {
        None if is_https && !endpoint.contains("://") => {
            secure.address(&format!("https://{endpoint}"))
        }
        _ => secure.address(endpoint),
    });
    let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
    let refused = |error: &dyn Error| ExitError::new(format!("{}: {error}", endpoints[0]));
    let Address { place, tls } = &addresses[0];
    let place = authority(place);
    let made = Endpoint::from_shared(format!("http://{place}")).map_err(|error| refused(&error))?;
    // etcd takes a call for secure by its scheme. The library would add TLS of its own if the
    // endpoint had that scheme.
    let scheme = if tls.is_some() { "https" } else { "http" };
    let origin = format!("{scheme}://{place}").parse().map_err(|error| refused(&error))?;
    let made = made
        .origin(origin)
        .http2_keep_alive_interval(every.max(PROBE_MIN))
        .keep_alive_timeout(patience);
    Ok((made, Dialer::new(addresses, dial)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_begins_only_if_it_has_time() {
        for (limit, begins) in [(Duration::ZERO, false), (NEGATIVE, false), (LIMIT, true)] {
            let mut has_begun = false;
            let result = within(limit, async { has_begun = true }).await;
            assert_eq!((has_begun, result.is_some()), (begins, begins), "{limit:?}");
        }
    }
}
