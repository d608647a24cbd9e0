//! Which of a name's addresses is preferred (RFC 6724, section 6). Besides dialling, that decides whether
//! a URL with a name equals one with an address.

use std::cmp::Reverse;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Sorts addresses, the preferred one first. Equals keep their order.
pub(super) fn sort(addresses: &mut [SocketAddr]) {
    addresses.sort_by_cached_key(|address| {
        // The kernel chooses a route and a source without sending a packet. Any port but 0 will do.
        let mut probe = *address;
        probe.set_port(9);
        let source = udp_socket_to(probe).and_then(|socket| socket.local_addr());
        rank(address.ip(), source.ok().map(|source| source.ip()))
    });
}

/// A socket that exchanges datagrams with one address only.
pub(super) fn udp_socket_to(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(address)?;
    Ok(socket)
}

/// Lower is better: rules 1, 2, 5, 6, 8 and 9, which are those that Go applies.
fn rank(to: IpAddr, source: Option<IpAddr>) -> impl Ord {
    Reverse(source.map(|source| {
        let common_prefix = match (to, source) {
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros().min(64),
            _ => 0,
        };
        (
            is_link_local(to) == is_link_local(source),
            precedence(to) == precedence(source),
            precedence(to),
            is_link_local(to),
            common_prefix,
        )
    }))
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
    }
}

/// The default policy table. Each row that is not obsolete has its own precedence, which therefore serves
/// as its label, too.
fn precedence(address: IpAddr) -> u8 {
    let IpAddr::V6(address) = address.to_canonical() else { return 35 };
    match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => 50,
        [0x2002, ..] => 30,
        [0x2001, 0, ..] => 5,
        [0xfc00..=0xfdff, ..] => 3,
        [0 | 0x3ffe | 0xfec0..=0xfeff, ..] => 1,
        _ => 40,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_is_preferred_only_with_a_fitting_source() {
        let of =
            |to: &str, source: &str| rank(to.parse().expect("an address"), source.parse().ok());
        for (to, source, is_preferred) in [
            ("2001:db8::1", "2001:db8::2", true),
            ("::1", "::1", true),
            ("2001:db8::1", "no route", false),
            ("2001:db8::1", "fe80::2", false),
            ("2001:db8::1", "fd00::2", false),
            ("fd00::1", "fd00::2", false),
        ] {
            assert_eq!(
                of(to, source) < of("192.0.2.1", "192.0.2.2"),
                is_preferred,
                "{to} {source}"
            );
        }
    }
}
