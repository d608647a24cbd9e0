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
use keel_testing::ours;
use keel_testing::server::{Server, free_addr};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::sync::Arc;
use tempfile::TempDir;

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
        let mut server = Server::start_at(&ours(), &flags, &client, &peer);
        server.wait_until_healthy().expect("it serves");
        Secured { server, secure }
    }

    /// Puts a key with these flags of etcdctl; the error is its output.
    fn put(&self, flags: &[&str]) -> Result<(), String> {
        let endpoint = format!("--endpoints=https://{}", self.secure);
        let done =
            ctl(&[&[endpoint.as_str(), "--command-timeout=3s", "put", "a", "b"], flags].concat());
        if done.status.success() {
            assert_eq!(done.stdout, b"OK\n");
            return Ok(());
        }
        Err(String::from_utf8_lossy(&done.stderr).into_owned())
    }
}

fn ctl(words: &[&str]) -> Output {
    let output = Command::new(env!("CARGO_BIN_EXE_etcdctl")).args(words).output();
    output.expect("our own tool can be run")
}

/// The response to a GET over TLS: head and body.
fn https_get(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    path: &str,
) -> String {
    let mut roots = RootCertStore::empty();
    let signer = CertificateDer::from_pem_file(authority.file()).expect("a certificate");
    roots.add(signer).expect("an authority");
    #[expect(deprecated, reason = "it has no post-quantum key exchange")]
    let config = ClientConfig::builder().with_root_certificates(roots);
    let config = match shown {
        Some([cert, key]) => {
            let cert = CertificateDer::from_pem_file(cert).expect("a certificate");
            let key = PrivateKeyDer::from_pem_file(key).expect("a key");
            config.with_client_auth_cert(vec![cert], key).expect("they belong together")
        }
        None => config.with_no_client_auth(),
    };
    let name = "localhost".try_into().expect("a name");
    let connection = ClientConnection::new(Arc::new(config), name).expect("a connection");
    let socket = TcpStream::connect(endpoint).expect("it listens");
    let mut stream = StreamOwned::new(connection, socket);
    let head = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers, and closes in order");
    answer
}

fn dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}
