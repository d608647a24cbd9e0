//! Clients over TLS: which are accepted, which are rejected, and what operators see of it.

mod addresses;
mod audit;
mod chains;
mod clients;
mod files;
mod forms;
mod server_names;
mod tool;

use keel_testing::certificates::Authority;
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::{ours, strs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

/// A server with a port for plaintext and one for TLS.
struct Secured {
    server: Server,
    /// `host:port` of the port for TLS.
    secure: String,
}

impl Secured {
    fn start(flags: &[&str]) -> Secured {
        let [client, secure, peer] = [(); 3].map(|()| free_addr());
        let listened = format!("--listen-client-urls=http://{client},https://{secure}");
        let advertised = format!("--advertise-client-urls=https://{secure}");
        let flags = [&[listened.as_str(), advertised.as_str()], flags].concat();
        let mut server = Server::spawn_at(&ours(), &flags, &client, &peer);
        server.ready_blocking();
        Secured { server, secure }
    }

    /// Starts it with a new certificate of this authority.
    fn signed_by(authority: &Authority, flags: &[&str]) -> Secured {
        let [cert, key] = authority.sign("server", 1);
        let files = [format!("--cert-file={cert}"), format!("--key-file={key}")];
        Secured::start(&[&strs(&files), flags].concat())
    }

    /// etcdctl for the port with TLS.
    fn ctl(&self) -> Tool {
        etcdctl(&format!("https://{}", self.secure))
    }

    /// Puts a key as a client that trusts an authority, and shows a certificate.
    fn put_as(&self, authority: &Authority, [cert, key]: &[String; 2]) -> Result<(), String> {
        self.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
    }

    /// Puts a key with these flags of etcdctl; the error is its output.
    fn put(&self, flags: &[&str]) -> Result<(), String> {
        let done = self.ctl().args("--command-timeout=3s put a b").run(flags);
        if done.status.success() {
            assert_eq!(done.stdout, "OK\n");
            return Ok(());
        }
        Err(done.stderr)
    }
}

/// The response to a GET over TLS: head and body.
fn https_get(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    path: &str,
) -> String {
    let head = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    https_exchange(authority, shown, endpoint, &head)
}

/// All that a server sends in response to a request's bytes.
fn https_exchange(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    request: &str,
) -> String {
    let mut roots = RootCertStore::empty();
    let signer = CertificateDer::from_pem_file(authority.file()).expect("the file is valid PEM");
    roots.add(signer).expect("the authority is a valid root");
    #[expect(deprecated, reason = "it has no post-quantum key exchange")]
    let config = ClientConfig::builder().with_root_certificates(roots);
    let config = match shown {
        Some([cert, key]) => {
            let cert = CertificateDer::from_pem_file(cert).expect("the file is valid PEM");
            let key = PrivateKeyDer::from_pem_file(key).expect("the file is valid PEM");
            config.with_client_auth_cert(vec![cert], key).expect("the key matches the certificate")
        }
        None => config.with_no_client_auth(),
    };
    let name = "localhost".try_into().expect("localhost is a valid server name");
    let connection =
        ClientConnection::new(Arc::new(config), name).expect("the TLS configuration is valid");
    let socket = TcpStream::connect(endpoint).expect("the server accepts connections");
    let mut stream = StreamOwned::new(connection, socket);
    stream.write_all(request.as_bytes()).expect("the server takes the request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the server responds and closes the connection");
    answer
}
