//! Connections through an HTTP proxy.

use super::connect;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use keel_wire::messages::urls::{socket_path, split_host_port};
use std::net::IpAddr;
use std::{env, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The longest response to `CONNECT`, in bytes.
const HEAD_MAX: usize = 16 * 1024;

/// The proxy through which Go's gRPC client reaches a place, with or without TLS: that of `HTTPS_PROXY`,
/// unless the place is on this machine or in `NO_PROXY`.
#[must_use]
pub fn proxy_for(place: &str) -> Option<Intercept> {
    let first = |names: [&str; 2]| names.into_iter().flat_map(env::var).find(|it| !it.is_empty());
    let proxy = first(["HTTPS_PROXY", "https_proxy"])?;
    choose(place, &proxy, &first(["NO_PROXY", "no_proxy"]).unwrap_or_default())
}

/// The library has curl's rules, so this adds what Go does otherwise.
fn choose(place: &str, proxy: &str, exceptions: &str) -> Option<Intercept> {
    let (host, port) = split_host_port(place);
    let is_loopback = host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
    if is_loopback || ["", "localhost"].contains(&host) || socket_path(place).is_some() {
        return None;
    }
    let mut hosts = Vec::new();
    for exception in exceptions.split(',').map(str::trim) {
        let has_port = exception.starts_with('[') || exception.matches(':').count() == 1;
        let (name, its_port) =
            if has_port { split_host_port(exception) } else { (exception, port) };
        let name = name.strip_prefix('*').filter(|it| it.starts_with('.')).unwrap_or(name);
        // With a dot in front, a domain stands for its subdomains only.
        let is_parent = name.strip_prefix('.').is_some_and(|it| it.eq_ignore_ascii_case(host));
        if exception == "*" {
            return None;
        } else if its_port == port && !is_parent {
            hosts.push(name);
        }
    }
    let proxy = if proxy.contains("://") { proxy.to_owned() } else { format!("http://{proxy}") };
    // The host follows the last `@`, so the others belong to the login.
    let proxy = proxy.replacen('@', "%40", proxy.matches('@').count().saturating_sub(1));
    let matcher = Matcher::builder().https(proxy).no(hosts.join(",")).build_lossy();
    matcher.intercept(&format!("https://{place}").parse().ok()?)
}

/// Connects to `host:port` through a proxy, which resolves the name. As in Go's gRPC client, the request
/// to the proxy itself is not encrypted, even if its URL says `https`.
///
/// # Errors
///
/// The proxy cannot be reached, or refuses. The message names it, without its password.
pub async fn tunnel(proxy: &Intercept, place: &str) -> io::Result<TcpStream> {
    request_tunnel(proxy, place).await.map_err(|error| {
        let name = proxy.uri().host().unwrap_or_default();
        io::Error::other(format!("cannot reach {place} through the proxy {name}: {error}"))
    })
}

async fn request_tunnel(proxy: &Intercept, place: &str) -> io::Result<TcpStream> {
    let url = proxy.uri();
    let port = url.port_u16().unwrap_or(match url.scheme_str() {
        Some("http") => 80,
        Some("https") => 443,
        _ => return Err(io::Error::other("SOCKS is not supported: use an HTTP proxy or NO_PROXY")),
    });
    let mut stream = connect(&format!("{}:{port}", url.host().unwrap_or_default()), None).await?;
    let credentials = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let login = credentials.map(|it| format!("Proxy-Authorization: {it}\r\n")).unwrap_or_default();
    let request = format!("CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    read_response(&mut stream).await?;
    Ok(stream)
}

/// Reads byte by byte: an HTTP/2 server may speak first, and its bytes must stay in the stream.
async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == HEAD_MAX {
            return Err(io::Error::other("its response is too long"));
        }
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.lines().next().unwrap_or_default();
    match status.starts_with("HTTP/1.") && status.split_ascii_whitespace().nth(1) == Some("200") {
        true => Ok(()),
        false => Err(io::Error::other(format!("it responds with {status:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_gos() {
        for (place, exceptions, is_proxied) in [
            ("a.test:1", "", true),
            ("localhost:1", "", false),
            ("127.0.0.2:1", "", false),
            ("[::1]:1", "", false),
            ("./a.test:1", "", false),
            ("192.0.2.1:1", "b, *", false),
            ("192.0.2.1:1", "192.0.2.0/24", false),
            ("192.0.2.1:1", "192.0.2.1:2", true),
            ("[2001:db8::1]:1", "2001:db8::1", false),
            ("[2001:db8::1]:1", "[2001:db8::1]:1", false),
            ("[2001:db8::1]:1", "2001:db8::/32", false),
            ("a.test:1", "TEST", false),
            ("a.test:1", "*.test:1", false),
            ("a.test:1", "est,.a.test,a.test:2", true),
        ] {
            let proxy = choose(place, "proxy.test:3128/", exceptions);
            assert_eq!(proxy.is_some(), is_proxied, "{place} {exceptions}");
        }
    }

    #[test]
    fn a_password_may_have_an_at_sign() {
        let proxy = choose("a.test:1", "user:p@ss@proxy.test", "").expect("it is used");
        assert_eq!(proxy.uri().host(), Some("proxy.test"));
        assert_eq!(proxy.basic_auth().expect("it has a login"), "Basic dXNlcjpwQHNz");
    }

    #[tokio::test]
    async fn only_the_proxys_own_response_is_consumed() {
        let mut stream = &b"HTTP/1.0 200 OK\r\nVia: a\r\n\r\nrest"[..];
        read_response(&mut stream).await.expect("it agrees");
        assert_eq!(stream, b"rest");
        for mut refusal in [&b"HTTP/1.1 407 No\r\n\r\n"[..], b"HTTP/1.1 200 OK\r\n"] {
            read_response(&mut refusal).await.expect_err("there is no tunnel");
        }
        read_response(&mut tokio::io::repeat(b'a')).await.expect_err("it is endless");
    }
}
