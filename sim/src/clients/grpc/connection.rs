//! A client's HTTP/2 connection to a member.

use super::Testbed;
use http::header::USER_AGENT;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service;

/// Longer than a busy machine needs to simulate the delay of a frame.
const CANCELLED_STREAM_MEMORY: Duration = Duration::from_secs(30);
const CANCELLED_STREAMS_MAX: usize = 1500;

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection for generated gRPC clients.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Body>,
    /// The version of Go's client whose headers it sends.
    go_version: Option<&'static str>,
    token: Option<HeaderValue>,
}

impl Connection {
    pub(crate) async fn open(testbed: &impl Testbed, member: usize) -> io::Result<Connection> {
        Connection::build(with_keepalive(testbed), testbed, member).await
    }

    /// Waits for the server's settings, too, as gRPC does before it gives a connection any call. The port of a member
    /// that is starting takes connections, and says nothing on them.
    pub(super) async fn open_ready(
        testbed: &impl Testbed,
        member: usize,
    ) -> io::Result<Connection> {
        let open = async {
            let (reader, writer) = tokio::io::split(testbed.dial(member).await?);
            let (on_greeting, greeting) = oneshot::channel();
            let reader = GreetedReader { reader, on_greeting: Some(on_greeting) };
            let connection =
                Connection::over(with_keepalive(testbed), tokio::io::join(reader, writer)).await?;
            greeting.await.map(|()| connection).map_err(io::Error::other)
        };
        timeout(CONNECT_TIMEOUT, open).await?
    }

    pub(crate) async fn without_pings(
        testbed: &impl Testbed,
        member: usize,
    ) -> io::Result<Connection> {
        Connection::build(Builder::new(LocalExecutor), testbed, member).await
    }

    /// One on which a response stalls after a few bytes unless it is read.
    pub(crate) async fn with_small_window(
        testbed: &impl Testbed,
        member: usize,
    ) -> io::Result<Connection> {
        let mut builder = Builder::new(LocalExecutor);
        builder.initial_stream_window_size(4096);
        Connection::build(builder, testbed, member).await
    }

    /// Go's client: it sends pings only with the knob `keepalive`, and no request before it has the server's settings.
    pub(crate) async fn of_go(testbed: &impl Testbed, member: usize) -> io::Result<Connection> {
        let mut builder = match testbed.knobs().keepalive {
            Duration::ZERO => Builder::new(LocalExecutor),
            _ => with_keepalive(testbed),
        };
        builder.initial_max_send_streams(0);
        Ok(Connection::build(builder, testbed, member).await?.like_go())
    }

    async fn build(
        builder: Builder<LocalExecutor>,
        testbed: &impl Testbed,
        member: usize,
    ) -> io::Result<Connection> {
        let open = async { Connection::over(builder, testbed.dial(member).await?).await };
        timeout(CONNECT_TIMEOUT, open).await?
    }

    async fn over(
        mut builder: Builder<LocalExecutor>,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    ) -> io::Result<Connection> {
        // h2 forgets a cancelled stream by the machine's clock, and then answers its late frames.
        builder
            .reset_stream_duration(CANCELLED_STREAM_MEMORY)
            .max_concurrent_reset_streams(CANCELLED_STREAMS_MAX);
        let (sender, connection) =
            builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::task::spawn_local(async move {
            // Pending requests get the error as well.
            let _ = connection.await;
        });
        Ok(Connection { sender, go_version: None, token: None })
    }

    /// The same connection with the headers of Go's client, for a caller that follows redirections as that does.
    pub(crate) fn like_go(self) -> Connection {
        self.like_go_of("3.7")
    }

    pub(crate) fn like_go_of(self, version: &'static str) -> Connection {
        Connection { go_version: Some(version), ..self }
    }

    pub(crate) fn with_token(self, token: &str) -> Connection {
        Connection { token: token.parse().ok(), ..self }
    }

    /// Whether the connection accepts requests.
    pub(crate) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Incoming>, hyper::Error>>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.sender.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(version) = self.go_version {
            request
                .headers_mut()
                .insert(USER_AGENT, HeaderValue::from_static("keel-sim grpc-go/1"));
            request.headers_mut().insert("client-api-version", HeaderValue::from_static(version));
        }
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

fn with_keepalive(testbed: &impl Testbed) -> Builder<LocalExecutor> {
    let mut builder = Builder::new(LocalExecutor);
    if let Some(interval) = testbed.keepalive() {
        builder.timer(TokioTimer::new()).keep_alive_interval(interval).keep_alive_timeout(interval);
    }
    builder
}

/// Tells when a server has sent its first bytes, which hyper does not.
struct GreetedReader<R> {
    reader: R,
    on_greeting: Option<oneshot::Sender<()>>,
}

impl<R: AsyncRead + Unpin> AsyncRead for GreetedReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.reader).poll_read(cx, buffer);
        if let Some(on_greeting) = self.on_greeting.take_if(|_| !buffer.filled().is_empty()) {
            // The attempt to connect may have been given up.
            let _ = on_greeting.send(());
        }
        read
    }
}

/// Runs a connection's tasks on the current thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F> hyper::rt::Executor<F> for LocalExecutor
where
    F: Future<Output: 'static> + 'static,
{
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}
