//! This machine as a client uses it.

use crate::clock::Clock;
use hyper_util::rt::TokioIo;
use keel_host::tls::Connector;
use keel_host::{BoxedTask, Host, net};
use keel_wire::messages::urls::socket_path;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use tokio::net::TcpStream;

/// The connections, clock and tasks of a client.
#[derive(Clone, Debug)]
pub struct ClientHost {
    clock: Clock,
    tls: Option<Connector>,
}

impl ClientHost {
    /// Secures connections with TLS, if set.
    #[must_use]
    pub fn new(tls: Option<Connector>) -> ClientHost {
        ClientHost { clock: Clock::machine(), tls }
    }
}

impl Host for ClientHost {
    type Stream = TokioIo<TcpStream>;
    type Time = Clock;

    fn time(&self) -> &Clock {
        &self.clock
    }

    fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    fn with_tls(self, tls: Option<Connector>) -> ClientHost {
        ClientHost { tls, ..self }
    }

    async fn connect(&self, to: &str) -> io::Result<TokioIo<TcpStream>> {
        Ok(TokioIo::new(connect_as_client(to).await?))
    }

    fn look_up(&self, place: &str) -> impl Future<Output = io::Result<SocketAddr>> {
        net::resolve_first(place)
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        tokio::task::spawn_local(task);
    }
}

/// Connects to `host:port`, or to the path of a Unix socket.
///
/// # Errors
///
/// The system's error.
pub async fn connect(to: &str) -> io::Result<TcpStream> {
    if let Some(path) = socket_path(to) {
        return connect_to_file(path).await;
    }
    net::connect(to, None).await
}

/// The same through the proxy of `HTTPS_PROXY`, where etcd's client would use it. Members do not call this:
/// they may have that variable for their archive, and must still reach each other.
///
/// # Errors
///
/// The system's error, or the proxy's refusal.
pub async fn connect_as_client(to: &str) -> io::Result<TcpStream> {
    match net::proxy_for(to) {
        Some(proxy) => net::tunnel(&proxy, to).await,
        None => connect(to).await,
    }
}

#[cfg(unix)]
async fn connect_to_file(path: &Path) -> io::Result<TcpStream> {
    let stream = tokio::net::UnixStream::connect(path).await?;
    TcpStream::from_std(as_tcp(stream)?)
}

#[cfg(windows)]
async fn connect_to_file(path: &Path) -> io::Result<TcpStream> {
    let why = format!("{}: Unix sockets do not exist on Windows", path.display());
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// The connection of a Unix socket in the type of TCP's, which serves it with the same system calls.
/// hyper is compiled anew for each type of stream, and this saves a second copy of the server.
#[cfg(unix)]
pub(crate) fn as_tcp(stream: tokio::net::UnixStream) -> io::Result<std::net::TcpStream> {
    Ok(std::os::fd::OwnedFd::from(stream.into_std()?).into())
}
