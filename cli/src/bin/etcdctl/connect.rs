//! Connects to one of several endpoints: the first server that responds gets the connection, and
//! after a break the next endpoint is tried first. Dialing goes on until a server responds, as in
//! etcd's client.
//!
//! An open port is no response yet: a container engine opens the ports that it publishes, and
//! closes each connection until the server behind it listens.

use hyper_util::rt::TokioIo;
use keel_host::settings::endpoint::Address;
use keel_host::tls::{Connector, Stream, go_error_text};
use keel_machine::connect::connect_as_client;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

/// How long to wait for one endpoint before the next is tried in parallel.
const STAGGER: Duration = Duration::from_millis(200);
/// Retry delay when no endpoint responds.
const PAUSE: Duration = Duration::from_millis(100);
/// Retry delay after an error that only an operator can resolve, such as an untrusted certificate:
/// each attempt may be a line in the server's log.
const DISTRUST: Duration = Duration::from_secs(1);
/// The HTTP/2 connection preface of a client. A server responds with a SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How long to wait for the server's first bytes. A peer that keeps the connection open without any
/// may be waiting for more than the preface, and counts as a server.
const GREETING: Duration = Duration::from_secs(1);
/// Maximum size of the first read; what follows is read as it comes.
const GREETING_MAX: usize = 512;
/// The first byte of a TLS alert, with which a TLS port responds to plaintext.
const ALERT: u8 = 21;

/// Dials endpoints.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    addresses: Arc<[Address]>,
    /// Timeout of one attempt.
    limit: Duration,
    /// Index of the endpoint to try first.
    next: Arc<AtomicUsize>,
    /// Whether an error that needs an operator, such as an untrusted certificate, was printed.
    has_warned: Arc<AtomicBool>,
}

impl Dialer {
    pub(super) fn new(addresses: Vec<Address>, limit: Duration) -> Dialer {
        let addresses = addresses.into();
        Dialer { addresses, limit, next: Arc::default(), has_warned: Arc::default() }
    }

    pub(super) fn endpoint_count(&self) -> usize {
        self.addresses.len()
    }

    async fn dial(self) -> TokioIo<GreetedStream> {
        let first = self.next.load(Ordering::Relaxed);
        loop {
            if let Some((at, stream)) = self.any(first).await {
                self.next.store(at + 1, Ordering::Relaxed);
                return TokioIo::new(stream);
            }
            let distrusted = self.has_warned.load(Ordering::Relaxed);
            tokio::time::sleep(if distrusted { DISTRUST } else { PAUSE }).await;
        }
    }

    /// The first server that responds, with its index; each is tried a little later than the one before.
    async fn any(&self, first: usize) -> Option<(usize, GreetedStream)> {
        let mut tries = JoinSet::new();
        for number in 0..self.addresses.len() {
            let at = (first + number) % self.addresses.len();
            let greeted = GreetedStream::by(self.addresses[at].clone());
            tries.spawn(tokio::time::timeout(self.limit, async move { Ok((at, greeted.await?)) }));
            let tried = tokio::time::timeout(STAGGER, tries.join_next()).await;
            if let Ok(Some(Ok(Ok(tried)))) = tried
                && let Some(stream) = self.stream_or_warn(tried)
            {
                return Some(stream);
            }
        }
        while let Some(tried) = tries.join_next().await {
            if let Ok(Ok(tried)) = tried
                && let Some(stream) = self.stream_or_warn(tried)
            {
                return Some(stream);
            }
        }
        None
    }

    /// A connection, if there is one. An error that needs an operator is printed once: a mere
    /// timeout would not point to certificates or names.
    fn stream_or_warn<S>(&self, tried: io::Result<S>) -> Option<S> {
        let error = match tried {
            Ok(stream) => return Some(stream),
            Err(error) => error,
        };
        if error.get_ref().is_some() && !self.has_warned.swap(true, Ordering::Relaxed) {
            eprintln!("transport: {error}");
        }
        None
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<GreetedStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<GreetedStream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async { Ok(dialer.dial().await) })
    }
}

/// A connection on which the server has responded. The preface is sent already, so the first bytes
/// written, which repeat it, are dropped.
#[derive(Debug)]
pub(super) struct GreetedStream {
    stream: TokioIo<Stream<TokioIo<TcpStream>>>,
    /// Bytes received from the server and not yet read.
    unread: Vec<u8>,
    /// Bytes of the preface that are still to be dropped.
    preface_left: usize,
}

impl GreetedStream {
    async fn by(Address { place, tls }: Address) -> io::Result<GreetedStream> {
        let stream = connect_as_client(&place).await?;
        let secure = tls.is_some();
        let greeted = GreetedStream::on(TokioIo::new(stream), &place, tls).await;
        greeted.map_err(|error| match error.get_ref() {
            // A server that rejects this client's certificate says so only after the handshake.
            Some(_) if secure => {
                let why = go_error_text(&error);
                io::Error::other(format!("authentication handshake failed: {why}"))
            }
            _ => error,
        })
    }

    async fn on(
        stream: TokioIo<TcpStream>,
        place: &str,
        tls: Option<Connector>,
    ) -> io::Result<GreetedStream> {
        let secure = tls.is_some();
        let stream = match tls {
            None => Stream::Plain(stream),
            Some(tls) => tls.secure(place, stream, Some(b"h2")).await?,
        };
        let mut stream = TokioIo::new(stream);
        stream.write_all(PREFACE).await?;
        stream.flush().await?;
        let mut unread = vec![0; GREETING_MAX];
        let greeting = match tokio::time::timeout(GREETING, stream.read(&mut unread)).await {
            Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(greeting) => greeting?,
            Err(_) => 0,
        };
        unread.truncate(greeting);
        if !secure && unread.first() == Some(&ALERT) {
            return Err(io::Error::other(format!("{place} requires TLS: use https://{place}")));
        }
        Ok(GreetedStream { stream, unread, preface_left: PREFACE.len() })
    }
}

impl AsyncRead for GreetedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let most = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread[..most]);
        self.unread.drain(..most);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for GreetedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.preface_left == 0 {
            return Pin::new(&mut self.stream).poll_write(cx, buf);
        }
        let again = self.preface_left.min(buf.len());
        assert!(
            PREFACE[PREFACE.len() - self.preface_left..].starts_with(&buf[..again]),
            "it is said first"
        );
        self.preface_left -= again;
        Poll::Ready(Ok(again))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpListener};

    /// An empty SETTINGS frame: a server's first bytes.
    const GREETS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

    /// A port that closes the first connections at once; then it responds and returns what it
    /// reads.
    fn server(closed: usize) -> (SocketAddr, std::thread::JoinHandle<Vec<u8>>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let served = std::thread::spawn(move || {
            for _ in 0..closed {
                drop(listener.accept().expect("somebody dials"));
            }
            let (mut stream, _) = listener.accept().expect("somebody dials");
            stream.write_all(&GREETS).expect("it is open");
            let mut received = Vec::new();
            stream.read_to_end(&mut received).expect("it is closed in order");
            received
        });
        (address, served)
    }

    fn plain(place: String) -> Address {
        Address { place, tls: None }
    }

    #[tokio::test]
    async fn whoever_answers_has_it() {
        let closed = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let dead = closed.local_addr().expect("it is bound").to_string();
        drop(closed);
        for first in 0..2 {
            let (alive, _served) = server(0);
            let addresses = vec![plain(dead.clone()), plain(alive.to_string())];
            let dialer = Dialer::new(addresses, Duration::from_secs(2));
            dialer.next.store(first, Ordering::Relaxed);
            let Stream::Plain(stream) = dialer.dial().await.into_inner().stream.into_inner() else {
                panic!("nobody asked for TLS");
            };
            assert_eq!(stream.into_inner().peer_addr().expect("it is connected"), alive);
        }
    }

    #[tokio::test]
    async fn a_port_without_a_server_is_no_answer() {
        let (address, served) = server(3);
        let dialer = Dialer::new(vec![plain(address.to_string())], Duration::from_secs(2));
        let mut stream = dialer.dial().await.into_inner();
        // What a client sends first, in pieces.
        for piece in [&PREFACE[..10], &PREFACE[10..], &GREETS] {
            stream.write_all(piece).await.expect("it is open");
        }
        // Unread bytes would turn the close into an error.
        stream.read_exact(&mut [0; GREETS.len()]).await.expect("it was greeted");
        drop(stream);
        assert_eq!(served.join().expect("it served"), [PREFACE, &GREETS].concat());
    }
}
