//! A readiness check for container images that contain no other program.

use crate::net::TokioHost;
use keel_host::connect::connect_to_url;
use keel_host::tls::{HTTP2, is_alert};
use keel_host::{Failure, Time, http1};
use keel_machine::clock::Clock;
use keel_machine::net::TcpNet;
use keel_process::executor;
use keel_server::config::{Listen, ListenAddress};
use keel_server::{Config, Traffic};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::task::LocalSet;

/// Timeout of the request: shorter than the usual timeout of a container's health check.
const READY_TIMEOUT: Duration = Duration::from_secs(4);
/// The most bytes that are read of the page.
const PAGE_MAX: usize = 64 << 10;

/// Checks with a request for `/readyz` whether the server that runs with `config` is ready.
///
/// # Errors
///
/// If the server cannot be reached, does not respond, or is not ready.
pub fn ask_ready(config: Config) -> Result<(), Failure> {
    let pages = config.listeners().filter(|(traffic, _)| *traffic != Traffic::Grpc);
    // A port without TLS asks for no certificate.
    let (_, listen) = pages
        .min_by_key(|(_, listen)| listen.is_secure())
        .ok_or_else(|| Failure::new("the server has no URL that serves /readyz"))?;
    let url = local_url(listen);
    let runtime = executor()?;
    let host = TokioHost {
        net: TcpNet,
        clock: Clock::machine(),
        tls: config.tls.to_clients.clone(),
        local: None,
    };
    let ask = http1::get(&host, &url, "/readyz", PAGE_MAX, READY_TIMEOUT);
    let answer = LocalSet::new().block_on(&runtime, async {
        match ask.await {
            // It wants another certificate than this check has. But it answers the handshake of a
            // gRPC client, in whichever way, only once it is ready.
            Err(error) if is_alert(&error) => {
                let handshake = connect_to_url(&host, &url, Some(HTTP2));
                Ok(host.clock.within(READY_TIMEOUT, handshake).await.map(drop)?)
            }
            answer => answer.map(drop),
        }
    });
    answer.map_err(|error| Failure::new(format!("{url} is not ready: {error}")))
}

/// A URL at which this machine reaches a server that listens.
pub(crate) fn local_url(listen: &Listen) -> String {
    match &listen.addr {
        ListenAddress::Unix(_) => listen.url.clone(),
        ListenAddress::Tcp(addr) => {
            let scheme = if listen.is_secure() { "https" } else { "http" };
            format!("{scheme}://{}", local_address(*addr))
        }
    }
}

/// An address at which this machine reaches a server that listens on `addr`.
fn local_address(addr: SocketAddr) -> SocketAddr {
    let ip = match addr.ip() {
        // A server that listens on all addresses does so in both families.
        ip if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, addr.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_reached_at_this_machines_own() {
        let table = [
            ("0.0.0.0:2379", "127.0.0.1:2379"),
            ("[::]:2379", "127.0.0.1:2379"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ];
        for (listened, reached) in table {
            let listened = listened.parse().expect("an address");
            assert_eq!(local_address(listened).to_string(), reached);
        }
    }
}
