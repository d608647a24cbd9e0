//! Sockets to listen on, before a runtime has them.

use keel_host::connect::keepalive;
use keel_transport::listener::ListenAddress;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::unix::net::{SocketAddr as UnixAddr, UnixStream};

/// Checks whether another process listens on an address, which SO_REUSEPORT would hide.
///
/// # Errors
///
/// The error of binding without SO_REUSEPORT.
pub fn probe(addr: &ListenAddress) -> io::Result<()> {
    let path = match addr {
        ListenAddress::Tcp(addr) => return bind_socket(*addr, false).map(drop),
        ListenAddress::Unix(path) => path,
    };
    // The file of an ended process refuses.
    match UnixStream::connect(path).map_err(|error| error.kind()) {
        Ok(_) => Err(io::ErrorKind::AddrInUse.into()),
        Err(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => Ok(()),
        Err(other) => Err(other.into()),
    }
}

/// The address of a Unix socket without a file, which only Linux has.
#[cfg(target_os = "linux")]
pub fn abstract_address(name: &[u8]) -> io::Result<UnixAddr> {
    use std::os::linux::net::SocketAddrExt;
    UnixAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
pub fn abstract_address(_: &[u8]) -> io::Result<UnixAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Binds a socket. SO_REUSEADDR lets a restarted server bind while old connections are in
/// TIME_WAIT.
///
/// # Errors
///
/// The system's error.
pub fn bind_socket(addr: SocketAddr, shared: bool) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::new(
        socket2::Domain::for_address(addr),
        socket2::Type::STREAM,
        Some(socket2::Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    // Accepted connections inherit it. They work without it, too.
    let _ = socket.set_tcp_keepalive(&keepalive());
    if addr.ip() == Ipv6Addr::UNSPECIFIED {
        // All addresses, as in Go: those of IPv4, too, whatever the machine's default is.
        socket.set_only_v6(false)?;
    }
    socket.bind(&addr.into())?;
    Ok(socket)
}
