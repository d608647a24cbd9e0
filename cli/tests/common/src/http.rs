//! Plain HTTP/1.1 requests, for health pages and metrics.

use crate::wait::TIMEOUT;
use std::io::{Read, Write};
use std::net::TcpStream;

/// The response to a GET over plain HTTP/1.1: head and body.
pub fn http_get(endpoint: &str, path: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    http_exchange(endpoint, &request)
}

/// All that a server sends in response to a request's bytes.
pub fn http_exchange(endpoint: &str, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(endpoint).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}
