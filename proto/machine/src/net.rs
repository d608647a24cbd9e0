//! The network that a server or a proxy uses: the machine's TCP, or the simulator's.

use crate::connect::{as_tcp, connect};
use crate::ports::{self, bind_socket};
use keel_transport::listener::{ListenAddress, Listener, SOCKET_CLIENT};
use keel_transport::socket_file::SocketFile;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;

/// A network: listens and connects.
pub trait Net: Clone + 'static {
    /// The type of its listeners.
    type Listener: Listener;

    /// Listens on an address that other shards of this process may listen on, too.
    ///
    /// # Errors
    ///
    /// The system's error, most often that the address is in use.
    fn listen(&self, addr: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>>;

    /// Listens on the file of a Unix socket, where no process listens.
    ///
    /// # Errors
    ///
    /// The system's error, or the network has no files.
    fn listen_at_file(&self, _: &Path) -> io::Result<Self::Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Listens on an address of the configuration.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn listen_on(&self, addr: &ListenAddress) -> impl Future<Output = io::Result<Self::Listener>> {
        async move {
            match addr {
                ListenAddress::Tcp(addr) => self.listen(*addr).await,
                ListenAddress::Unix(path) => self.listen_at_file(path),
            }
        }
    }

    /// Connects to `host:port`, or to the path of a Unix socket.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn connect(&self, to: &str) -> impl Future<Output = io::Result<Connected<Self>>>;

    /// Connects to `host:port` from an address of this machine. A network whose hosts have one
    /// address each needs no more than the default.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn connect_from(
        &self,
        _: IpAddr,
        to: &str,
    ) -> impl Future<Output = io::Result<Connected<Self>>> {
        self.connect(to)
    }

    /// Resolves a `host:port`. The default accepts only IP addresses.
    ///
    /// # Errors
    ///
    /// If the host is unknown.
    fn look_up(&self, place: &str) -> impl Future<Output = io::Result<SocketAddr>> {
        let addr = place.parse().map_err(|_| io::ErrorKind::NotFound.into());
        std::future::ready(addr)
    }
}

/// A connection that this side opened.
pub type Connected<N> = <<N as Net>::Listener as Listener>::Stream;

/// The machine's TCP and Unix sockets.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

/// The most connections per listener that may wait to be accepted.
const BACKLOG: i32 = 1024;

impl TcpNet {
    /// Checks whether another process listens on an address, which SO_REUSEPORT would hide.
    ///
    /// # Errors
    ///
    /// The error of binding without SO_REUSEPORT.
    pub fn probe(addr: &ListenAddress) -> io::Result<()> {
        ports::probe(addr)
    }
}

impl Net for TcpNet {
    type Listener = MachineListener;

    async fn listen(&self, addr: SocketAddr) -> io::Result<MachineListener> {
        let socket = bind_socket(addr, true)?;
        socket.set_nonblocking(true)?;
        socket.listen(BACKLOG)?;
        Ok(MachineListener::Tcp(tokio::net::TcpListener::from_std(socket.into())?))
    }

    fn listen_at_file(&self, path: &Path) -> io::Result<MachineListener> {
        let (file, socket) = SocketFile::bind(path, || {
            let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
            socket.set_nonblocking(true)?;
            socket.bind(&socket2::SockAddr::unix(path)?)?;
            socket.listen(BACKLOG)?;
            Ok(OwnedFd::from(socket))
        })?;
        Ok(MachineListener::Unix(file, tokio::net::UnixListener::from_std(socket.into())?))
    }

    async fn connect(&self, to: &str) -> io::Result<tokio::net::TcpStream> {
        connect(to).await
    }

    async fn connect_from(&self, local: IpAddr, to: &str) -> io::Result<tokio::net::TcpStream> {
        keel_host::net::connect(to, Some(local)).await
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        keel_host::net::resolve_first(place).await
    }
}

/// A listener on this machine.
#[derive(Debug)]
pub enum MachineListener {
    /// On a port.
    Tcp(tokio::net::TcpListener),
    /// On the file of a Unix socket, which goes first.
    Unix(SocketFile, tokio::net::UnixListener),
}

impl Listener for MachineListener {
    type Socket = std::net::TcpStream;
    type Stream = tokio::net::TcpStream;

    async fn accept(&mut self) -> io::Result<(std::net::TcpStream, SocketAddr)> {
        let listener = match self {
            MachineListener::Tcp(listener) => listener,
            MachineListener::Unix(_, listener) => {
                return Ok((as_tcp(listener.accept().await?.0)?, SOCKET_CLIENT));
            }
        };
        let (stream, peer) = listener.accept().await?;
        // Small responses must not wait for the acknowledgement of the previous one. The call fails
        // only if the client has disconnected, which the first read reports.
        let _ = stream.set_nodelay(true);
        // A socket for both families shows clients of IPv4 as a part of IPv6.
        Ok((stream.into_std()?, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn serve(socket: std::net::TcpStream) -> io::Result<tokio::net::TcpStream> {
        tokio::net::TcpStream::from_std(socket)
    }

    fn addr(&self) -> io::Result<SocketAddr> {
        match self {
            MachineListener::Tcp(listener) => listener.local_addr(),
            MachineListener::Unix(..) => Ok(SOCKET_CLIENT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn all_addresses_are_those_of_both_families() {
        let any = SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, 0));
        let mut listener = TcpNet.listen(any).await.expect("this machine has IPv6");
        let port = Listener::addr(&listener).expect("it is bound").port();
        let place = format!("127.0.0.1:{port}");
        let (accepted, client) =
            tokio::join!(Listener::accept(&mut listener), TcpNet.connect(&place));
        client.expect("it listens there, too");
        let (_, peer) = accepted.expect("a client has come");
        assert_eq!(peer.ip(), Ipv4Addr::LOCALHOST, "it is shown as what it is");
    }

    #[tokio::test]
    async fn shards_share_a_port_and_a_stranger_is_found() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let first = TcpNet.listen(any).await.expect("the loopback has ports");
        let addr = Listener::addr(&first).expect("it is bound");
        let second = TcpNet.listen(addr).await.expect("a shard may listen beside another");
        let error =
            TcpNet::probe(&addr.into()).expect_err("SO_REUSEPORT hides nothing from a probe");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        let there = TcpNet.connect(&addr.to_string()).await.expect("somebody listens");
        let accepts = async |mut one: MachineListener| Listener::accept(&mut one).await;
        let (here, _) = tokio::select! {
            accepted = accepts(first) => accepted,
            accepted = accepts(second) => accepted,
        }
        .expect("it is accepted");
        for socket in [socket2::SockRef::from(&there), socket2::SockRef::from(&here)] {
            assert!(socket.keepalive().expect("it can be asked"), "balancers forget silent ones");
        }
        drop((here, there));
        TcpNet::probe(&addr.into()).expect("nobody listens any more");
        TcpNet.listen(addr).await.expect("a probe leaves nothing behind");
    }

    #[tokio::test]
    async fn a_connection_comes_from_the_address_that_is_set() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut listener = TcpNet.listen(any).await.expect("the loopback has ports");
        let to = listener.addr().expect("it is bound").to_string();
        let local = IpAddr::from([127, 0, 0, 2]);
        let _client = TcpNet.connect_from(local, &to).await.expect("it listens");
        assert_eq!(listener.accept().await.expect("it came").1.ip(), local);
        let other = IpAddr::from([0_u16; 8]);
        assert!(TcpNet.connect_from(other, &to).await.is_err(), "another family");
    }

    #[tokio::test]
    async fn a_socket_has_a_file_while_it_is_listened_on() {
        let home = tempfile::tempdir().expect("there is room");
        let path = home.path().join("127.0.0.1:2379");
        let place = path.to_str().expect("it is text");
        let addr = ListenAddress::Unix(path.clone());
        for _ in 0..2 {
            TcpNet::probe(&addr).expect("nobody listens");
            let mut listener = TcpNet.listen_on(&addr).await.expect("the file is free or stale");
            let error = TcpNet::probe(&addr).expect_err("somebody listens");
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
            listener.accept().await.expect("the probe came");
            let mut client = TcpNet.connect(place).await.expect("it listens");
            let (socket, peer) = listener.accept().await.expect("the client came");
            assert_eq!(peer, SOCKET_CLIENT);
            let mut served = MachineListener::serve(socket).expect("it is open");
            served.write_all(b"hello").await.expect("it is open");
            drop(served);
            let mut received = String::new();
            client.read_to_string(&mut received).await.expect("it ends in order");
            assert_eq!(received, "hello");
            drop(listener);
            assert!(!path.exists());
            // What a killed server leaves.
            drop(std::os::unix::net::UnixListener::bind(&path).expect("the path is free"));
            assert!(path.exists());
        }
        std::fs::remove_file(&path).and_then(|()| std::fs::write(&path, "data")).expect("a file");
        let error = TcpNet.listen_on(&addr).await.expect_err("it is no socket");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(path.exists());
    }
}
