//! Shows chains to servers and tools, keel's or etcd's.

use super::Chain;
use crate::certificates::Authority;
use crate::files::{self, temp_dir};
use crate::server::{Server, free_addr};
use crate::tool::Tool;
use crate::wait::{TIMEOUT, until_blocking};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// A server whose ports for clients and for peers ask for certificates.
pub struct Ports {
    /// `host:port` for clients.
    pub client: String,
    /// `host:port` for peers.
    pub peer: String,
    authority: Arc<RootCertStore>,
    _server: Server,
    _dir: TempDir,
}

impl Ports {
    /// Starts a server that trusts the roots of these chains.
    pub fn start(binary: &Path, chains: &[Chain]) -> Ports {
        let dir = temp_dir();
        let own = Authority::new(dir.path(), "authority");
        let [cert, key] = own.sign("server", 1);
        let trusted = dir.path().join("trusted.crt");
        let roots: String = chains.iter().map(|chain| chain.roots.as_str()).collect();
        files::write(&trusted, roots);
        let [plain_client, plain_peer, client, peer] = [(); 4].map(|()| free_addr());
        let mut flags = vec![
            format!("--listen-client-urls=http://{plain_client},https://{client}"),
            format!("--listen-peer-urls=http://{plain_peer},https://{peer}"),
        ];
        for port in ["--", "--peer-"] {
            flags.push(format!("{port}cert-file={cert}"));
            flags.push(format!("{port}key-file={key}"));
            flags.push(format!("{port}trusted-ca-file={}", trusted.display()));
            flags.push(format!("{port}client-cert-auth"));
        }
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let mut server = Server::spawn_at(binary, &flags, &plain_client, &plain_peer);
        server.ready_blocking();
        let mut authority = RootCertStore::empty();
        let root = CertificateDer::from_pem_file(own.file()).expect("a certificate");
        authority.add(root).expect("an authority");
        Ports { client, peer, authority: Arc::new(authority), _server: server, _dir: dir }
    }

    /// Whether one of the ports answers a client that shows this chain.
    pub fn takes(&self, port: &str, chain: &Chain) -> bool {
        #[expect(deprecated, reason = "it has no post-quantum key exchange")]
        let config = ClientConfig::builder().with_root_certificates(Arc::clone(&self.authority));
        let config = Arc::new(config.with_client_cert_resolver(chain.shown()));
        let name = "localhost".try_into().expect("a name");
        let connection = ClientConnection::new(config, name).expect("a connection");
        let socket = TcpStream::connect(port).expect("it listens");
        socket.set_nodelay(true).expect("it is a TCP socket");
        let mut stream = StreamOwned::new(connection, socket);
        let request = format!("GET /version HTTP/1.1\r\nHost: {port}\r\n\r\n");
        let mut status = [0; 12];
        let answered =
            stream.write_all(request.as_bytes()).and_then(|()| stream.read_exact(&mut status));
        answered.is_ok() && status == *b"HTTP/1.1 200"
    }
}

/// Whether an `etcdctl` completes a handshake with a server that shows this chain.
pub fn tool_trusts(etcdctl: &Path, chain: &Chain) -> bool {
    let mut trusted = tempfile::NamedTempFile::new().expect("a temporary file");
    trusted.write_all(chain.roots.as_bytes()).expect("it can be written");
    let listener = TcpListener::bind("127.0.0.1:0").expect("there are ports");
    listener.set_nonblocking(true).expect("it is a socket");
    let mut tool = Tool::new(etcdctl)
        .endpoints(&format!("https://{}", listener.local_addr().expect("the listener is bound")))
        .args("--dial-timeout=60s --command-timeout=60s get a --cacert")
        .spawn(&[trusted.path()]);
    let accepted = until_blocking("etcdctl connects or ends", || {
        let accepted = listener.accept();
        (accepted.is_ok() || tool.has_ended()).then_some(accepted)
    });
    accepted.is_ok_and(|(mut socket, _)| {
        socket.set_read_timeout(Some(TIMEOUT)).expect("it is a socket");
        #[expect(deprecated, reason = "it has no post-quantum key exchange")]
        let config = ServerConfig::builder().with_no_client_auth();
        let config = Arc::new(config.with_cert_resolver(chain.shown()));
        let mut connection = ServerConnection::new(config).expect("a connection");
        connection.complete_io(&mut socket).is_ok() && !connection.is_handshaking()
    })
}

impl Chain {
    fn shown(&self) -> Arc<SingleCertAndKey> {
        let key = PrivatePkcs8KeyDer::from(self.key.serialized_der()).into();
        let sent = self.sent.iter().cloned().map(CertificateDer::from).collect();
        Arc::new(CertifiedKey::new(sent, any_supported_type(&key).expect("a key on P-256")).into())
    }
}
