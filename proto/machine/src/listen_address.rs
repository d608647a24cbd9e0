//! Addresses to listen on, from etcd's URLs.

use keel_transport::listener::ListenAddress;
use keel_wire::messages::urls::{socket_path, split_host_port, target};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The address to listen on: etcd accepts only IP addresses, `localhost` and Unix sockets.
///
/// # Errors
///
/// Why it is none, in etcd's words.
pub fn listen_address(url: &str) -> Result<ListenAddress, String> {
    if let Some((_, place)) = target(url)
        && let Some(path) = socket_path(&place)
    {
        return Ok(ListenAddress::Unix(path.to_path_buf()));
    }
    let (host, port) = split_host_port(url);
    let ip = match host {
        "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        host => host.parse().map_err(|_| format!("expected IP in URL for binding ({url})"))?,
    };
    let port = port.unwrap_or("0").parse().map_err(|_| format!("{url} has no port"))?;
    Ok(in_both_families(SocketAddr::new(ip, port)).into())
}

/// The same address, but all of IPv4 means all of this machine. As in Go, those of IPv4 alone cannot
/// be chosen: the socket for all of IPv6 serves both, where the kernel has that.
#[must_use]
pub fn in_both_families(addr: SocketAddr) -> SocketAddr {
    let all = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    match addr.ip() == Ipv4Addr::UNSPECIFIED && UdpSocket::bind((all, 0)).is_ok() {
        true => SocketAddr::new(all, addr.port()),
        false => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_this_machine_can_be_listened_on() {
        for (url, addr) in [
            ("http://localhost:2379", "127.0.0.1:2379"),
            ("http://[::1]:2", "[::1]:2"),
            ("unix://127.0.0.1:2379", "./127.0.0.1:2379"),
            ("unixs:///run/etcd.sock", "/run/etcd.sock"),
        ] {
            assert_eq!(listen_address(url).map(|addr| addr.to_string()), Ok(addr.into()), "{url}");
        }
        assert!(listen_address("http://example.com:2").is_err());
        let has_both = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        let all = if has_both { "[::]:2" } else { "0.0.0.0:2" };
        assert_eq!(listen_address("http://0.0.0.0:2").map(|addr| addr.to_string()), Ok(all.into()));
    }
}
