//! Connects tonic's channels to simulated members, on turmoil's network or on that of `keel-sim`.
//!
//! A channel is `Send`, and may connect from any task. Simulated sockets belong to one local task, since a crash must
//! close them in the same order each time. So a channel asks that task for each connection, and gets a pipe that is
//! relayed there.

use hyper::Uri;
use hyper_util::rt::TokioIo;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, copy_bidirectional_with_sizes};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

/// The host name that stands for all members, as a load balancer's does.
const ANY_MEMBER: &str = "any-member";
/// The watchful channel's timeout for connecting to one member, and the interval and the timeout of its pings.
const WATCHFUL_TIMEOUT: Duration = Duration::from_secs(1);
const PIPE_BYTES: usize = 64 << 10;

/// Opens the connections of a client to the member that a URL names, such as `http://keel-1:2379`. With the host
/// `any-member`, the members take turns, and those that refuse are passed over.
///
/// It has no timeout, and sends nothing of its own.
#[derive(Clone, Debug)]
pub struct Connector {
    dials: mpsc::UnboundedSender<DialRequest>,
    /// How long an attempt waits for one member.
    patience: Option<Duration>,
}

struct DialRequest {
    host: String,
    patience: Option<Duration>,
    reply: oneshot::Sender<io::Result<DuplexStream>>,
}

/// The way from one client to the members.
#[doc(hidden)]
pub trait MemberNetwork: Clone + 'static {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Unpin;

    /// The names of all members.
    fn names(&self) -> Vec<String>;

    /// The members to try for a connection to any of them, as positions among the names.
    fn any_member(&self) -> Vec<usize>;

    /// Connects to a member's client port.
    fn dial(&self, member: usize) -> impl Future<Output = io::Result<Self::Stream>>;
}

impl Connector {
    /// A connector, and the work that makes its connections. That work must run in a `LocalSet`.
    #[doc(hidden)]
    pub fn on(network: impl MemberNetwork) -> (Connector, impl Future<Output = ()>) {
        let (dials, mut requests) = mpsc::unbounded_channel();
        let serve = async move {
            while let Some(request) = requests.recv().await {
                spawn_local(relay(network.clone(), request));
            }
        };
        (Connector { dials, patience: None }, serve)
    }

    /// A lazy channel with all the settings of `endpoint`.
    #[doc(hidden)]
    #[must_use]
    pub fn into_channel(self, endpoint: Endpoint) -> Channel {
        // h2 would forget a cancelled call by the machine's clock, and then answer its late frames.
        endpoint
            .http2_reset_stream_duration(Duration::MAX)
            .http2_max_concurrent_reset_streams(usize::MAX)
            .connect_with_connector_lazy(self)
    }

    /// A lazy channel that gives up a silent member within two seconds; without a name, to any member.
    #[doc(hidden)]
    #[must_use]
    pub fn into_watchful_channel(self, member: Option<&str>) -> Channel {
        let url = format!("http://{}", member.unwrap_or(ANY_MEMBER));
        let endpoint = Endpoint::from_shared(url)
            .expect("a member's name is a host name")
            .http2_keep_alive_interval(WATCHFUL_TIMEOUT)
            .keep_alive_timeout(WATCHFUL_TIMEOUT);
        Connector { patience: Some(WATCHFUL_TIMEOUT), ..self }.into_channel(endpoint)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let (host, (reply, pipe)) = (url.host().unwrap_or_default().to_owned(), oneshot::channel());
        // A request that nobody takes drops its reply.
        let _ = self.dials.send(DialRequest { host, patience: self.patience, reply });
        Box::pin(async {
            let ended = |_| io::Error::other("the host that made this connector has ended");
            pipe.await.map_err(ended)?.map(TokioIo::new)
        })
    }
}

/// Makes one connection, and carries its bytes until it ends.
async fn relay(network: impl MemberNetwork, request: DialRequest) {
    let DialRequest { host, patience, mut reply } = request;
    let dialed = tokio::select! {
        biased;
        () = reply.closed() => return,
        dialed = dial_first(&network, &host, patience) => dialed,
    };
    let mut stream = match dialed {
        Ok(stream) => stream,
        Err(error) => return drop(reply.send(Err(error))),
    };
    let (theirs, mut ours) = tokio::io::duplex(PIPE_BYTES);
    drop(reply.send(Ok(theirs)));
    // The channel sees a broken connection as the end of its pipe.
    let _ = copy_bidirectional_with_sizes(&mut ours, &mut stream, PIPE_BYTES, PIPE_BYTES).await;
}

/// Tries the members that a host name stands for.
async fn dial_first<N: MemberNetwork>(
    network: &N,
    host: &str,
    patience: Option<Duration>,
) -> io::Result<N::Stream> {
    let names = network.names();
    let members = match names.iter().position(|name| name.eq_ignore_ascii_case(host)) {
        Some(member) => vec![member],
        None if host.eq_ignore_ascii_case(ANY_MEMBER) => network.any_member(),
        None => {
            let why =
                format!("there is no member {host:?}: use {} or {ANY_MEMBER}", names.join(", "));
            // An application takes the error for an outage, and may retry without a word.
            crate::warn_once(&why);
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
    };
    let mut last_error = io::ErrorKind::NotFound.into();
    for member in members {
        let attempt = network.dial(member);
        let dialed = match patience {
            Some(patience) => tokio::time::timeout(patience, attempt).await,
            None => Ok(attempt.await),
        };
        last_error = match dialed {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(last_error)
}
