//! tonic's channel on turmoil's network, without the parts of it that differ between equal runs.

use crate::CLIENT_PORT;
use crate::dialer::Dialer;
use hyper::Uri;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};
use turmoil::net::TcpStream;

/// The timeout for connecting to one member, and the interval and the timeout of pings.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Tries its members in a circle.
#[derive(Clone)]
pub(crate) struct MemberConnector {
    members: Arc<[Dialer]>,
    attempts: Arc<AtomicUsize>,
}

impl MemberConnector {
    pub(crate) fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> MemberConnector {
        let members = names.into_iter().map(|name| Dialer::new(format!("{name}:{CLIENT_PORT}")));
        MemberConnector { members: members.collect(), attempts: Arc::default() }
    }

    #[track_caller]
    pub(crate) fn into_channel(self) -> Channel {
        assert!(turmoil::in_simulation(), "make a channel inside `Sim::client` or `Sim::host`");
        Endpoint::from_static("http://keel")
            .executor(LocalExecutor)
            .http2_keep_alive_interval(CONNECTION_TIMEOUT)
            .keep_alive_timeout(CONNECTION_TIMEOUT)
            // h2 would forget a cancelled call by the machine's clock, and then answer its late frames.
            .http2_reset_stream_duration(Duration::MAX)
            .http2_max_concurrent_reset_streams(usize::MAX)
            .connect_with_connector_lazy(self)
    }

    async fn connect(self) -> io::Result<TokioIo<TcpStream>> {
        let mut last_error = io::ErrorKind::NotFound.into();
        for _ in 0..self.members.len() {
            let at = self.attempts.fetch_add(1, Ordering::Relaxed) % self.members.len();
            let attempt = self.members[at].clone().connect();
            last_error = match tokio::time::timeout(CONNECTION_TIMEOUT, attempt).await {
                Ok(Ok(stream)) => return Ok(TokioIo::new(stream)),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
        }
        Err(last_error)
    }
}

impl Service<Uri> for MemberConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}

/// A crash drops local tasks, and so closes their connections, in the same order each time. For the tasks of
/// `tokio::spawn` the order depends on their ids, which all tests of a process draw from one counter.
struct LocalExecutor;

impl<F: Future<Output = ()> + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, task: F) {
        tokio::task::spawn_local(task);
    }
}
