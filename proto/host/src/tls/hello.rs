//! Reads a client's first message without answering it.

use super::HTTP2;
use rustls::server::Acceptor;

/// Whether `bytes` begin with the whole first message of a client that can speak HTTP/1.1. A gRPC
/// client cannot: it offers HTTP/2 alone.
#[must_use]
pub fn offers_http1(mut bytes: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut bytes).is_ok_and(|read| read > 0) {}
    let Ok(Some(accepted)) = acceptor.accept() else { return false };
    let hello = accepted.client_hello();
    let offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
    offered.contains(&&b"http/1.1"[..]) || !offered.contains(&HTTP2)
}
