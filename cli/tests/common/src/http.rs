//! HTTP/1.1 requests, for health pages, metrics and JSON calls.

use crate::certificates::Authority;
use crate::wait::TIMEOUT;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

/// The response to a GET over plain HTTP/1.1: head and body.
pub fn http_get(endpoint: &str, path: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    http_exchange(endpoint, &request)
}

/// All that a server sends in response to a request's bytes.
pub fn http_exchange(endpoint: &str, request: &str) -> Option<String> {
    io::read_to_string(send(endpoint, request)?).ok()
}

/// Like [`http_exchange`], but it returns as soon as the body has its announced length.
pub fn http_response(endpoint: &str, request: &str) -> Option<String> {
    let (mut stream, mut head) = (BufReader::new(send(endpoint, request)?), String::new());
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).ok().filter(|read| *read > 0)?;
    }
    let len = head
        .lines()
        .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let body = io::read_to_string(stream.take(len.unwrap_or(u64::MAX))).ok()?;
    Some(format!("{head}{body}"))
}

fn send(endpoint: &str, request: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(endpoint).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    Some(stream)
}

/// All that a server sends over TLS in response to a request's bytes.
pub fn https_exchange(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    request: &str,
) -> String {
    let answer = https_send(authority, shown, endpoint, request).and_then(io::read_to_string);
    answer.expect("the server responds and closes the connection")
}

/// Sends a request's bytes over TLS, and returns where to read the response.
pub fn https_send(
    authority: &Authority,
    shown: Option<&[String; 2]>,
    endpoint: &str,
    request: &str,
) -> io::Result<impl Read + use<>> {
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
    let mut stream = StreamOwned::new(connection, TcpStream::connect(endpoint)?);
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}
