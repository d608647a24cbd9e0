//! Where connections come from: addresses, and the listeners that a runtime opens there.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};

/// Accepts connections.
pub trait Listener: 'static {
    /// An accepted connection, which may still move to another shard.
    type Socket: 'static;

    /// A connection as the serving shard uses it.
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// Waits for the next connection. If the future is dropped, a connection may be lost: drop it
    /// only together with the listener.
    ///
    /// # Errors
    ///
    /// If one accept failed. The listener remains usable.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Socket, SocketAddr)>>;

    /// Prepares an accepted connection for use on the calling shard.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn serve(socket: Self::Socket) -> io::Result<Self::Stream>;

    /// The address it listens on, with the port that the system chose if port 0 was requested.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn addr(&self) -> io::Result<SocketAddr>;
}

/// What a listener is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// A port.
    Tcp(SocketAddr),
    /// The file of a Unix socket.
    Unix(PathBuf),
}

/// The address that the clients of a Unix socket count as: they are on this machine.
pub const SOCKET_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl From<SocketAddr> for ListenAddress {
    fn from(addr: SocketAddr) -> ListenAddress {
        ListenAddress::Tcp(addr)
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Tcp(addr) => addr.fmt(f),
            ListenAddress::Unix(path) => path.display().fmt(f),
        }
    }
}
