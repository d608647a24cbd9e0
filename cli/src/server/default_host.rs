//! The machine's address, for members that listen on all of its addresses and advertise none. As in
//! etcd, it is that of the default route, so that other machines can reach the member there.

use super::flags::flag;
use super::settings::Settings;
use keel_wire::messages::urls::split_host_port;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, sendto,
    socket_with,
};
use std::net::{IpAddr, SocketAddr};

/// The types of the kernel's messages about routes and addresses (rtnetlink(7)).
const GET_ADDRESSES: u16 = 22;
const GET_ROUTES: u16 = 26;
const FAILED: u16 = 2;
const DONE: u16 = 3;
/// The flags of a request for everything of a type.
const DUMP: u16 = 0x301;

/// The length of a message's header and, behind it, of the fixed part before its attributes.
const HEADER: usize = 16;
const ROUTE: usize = 12;
const ADDRESS: usize = 8;

/// The table of ordinary routes.
const MAIN_TABLE: u8 = 254;

/// The attributes of a route: its interface, and the address that packets get there.
const INTERFACE: u16 = 4;
const SOURCE: u16 = 7;
/// The attributes of an interface's address. Between two points, the first one is the other end's.
const EITHER_END: u16 = 1;
const THIS_END: u16 = 2;

/// The settings with the machine's address in place of `localhost` in URLs that are advertised by
/// default, where the server listens on all addresses.
pub(super) fn advertised(settings: Settings) -> Settings {
    let mut settings = settings;
    let mut ways = vec![(flag!("advertise-client-urls"), flag!("listen-client-urls"))];
    if settings.text(flag!("initial-cluster")).is_empty() || super::autopilot::is_on(&settings) {
        // Otherwise the list names this member's URL, too, and they have to agree.
        ways.push((flag!("initial-advertise-peer-urls"), flag!("listen-peer-urls")));
    }
    for (advertises, listens) in ways {
        let listened = settings.text(listens).split(',').map(|url| split_host_port(url.trim()));
        let port = listened.filter(|(host, _)| *host == "0.0.0.0").find_map(|(_, port)| port);
        let is_default =
            flag(advertises).is_some_and(|flag| flag.default == settings.text(advertises));
        let port = port.filter(|_| is_default).and_then(|port| port.parse().ok());
        if let Some((port, host)) = port.zip(port.and_then(|_: u16| default_host())) {
            settings = settings.advertising(advertises, SocketAddr::new(host, port));
        }
    }
    settings
}

/// The address of the default route; one of IPv4, if there are both.
fn default_host() -> Option<IpAddr> {
    let (routes, addresses) = (ask(GET_ROUTES).ok()?, ask(GET_ADDRESSES).ok()?);
    let mut defaults: Vec<&[u8]> = messages(&routes).map(|(_, body)| body).collect();
    // A route begins with its family, the length of its destination, and, as fifth byte, its table.
    defaults.retain(|route| route.get(1) == Some(&0) && route.get(4) == Some(&MAIN_TABLE));
    defaults.sort_by_key(|route| route.first().copied());
    defaults.into_iter().find_map(|route| {
        let source = attribute(route, ROUTE, SOURCE).and_then(address);
        source.or_else(|| {
            let interface = attribute(route, ROUTE, INTERFACE)?;
            let mut all = messages(&addresses).map(|(_, body)| body);
            all.find_map(|one| {
                // An address begins with its family; its interface follows after four bytes.
                let here = one.first() == route.first() && one.get(4..ADDRESS) == Some(interface);
                let text =
                    attribute(one, ADDRESS, THIS_END).or(attribute(one, ADDRESS, EITHER_END));
                text.filter(|_| here).and_then(address)
            })
        })
    })
}

/// An address from its bytes. One that is valid on a single link is of no use elsewhere.
fn address(bytes: &[u8]) -> Option<IpAddr> {
    match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => Some(bytes.into()),
        Err(_) => <[u8; 16]>::try_from(bytes).map(IpAddr::from).ok(),
    }
    .filter(|address| !matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()))
}

/// Asks the kernel for all routes or addresses; returns its messages.
fn ask(what: u16) -> rustix::io::Result<Vec<u8>> {
    let (family, kind, flags) = (AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC);
    let socket = socket_with(family, kind, flags, None)?;
    let mut request = vec![0; HEADER + 4];
    let len = u32::try_from(request.len()).map_err(|_| Errno::INVAL)?;
    request[..4].copy_from_slice(&len.to_ne_bytes());
    request[4..6].copy_from_slice(&what.to_ne_bytes());
    request[6..8].copy_from_slice(&DUMP.to_ne_bytes());
    let kernel = netlink::SocketAddrNetlink::new(0, 0);
    sendto(&socket, &request, SendFlags::empty(), &kernel)?;
    let (mut all, mut part) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        let (len, _) = recv(&socket, &mut part[..], RecvFlags::empty())?;
        let ends = messages(&part[..len]).any(|(kind, _)| matches!(kind, FAILED | DONE));
        all.extend_from_slice(&part[..len]);
        if ends || len == 0 {
            return Ok(all);
        }
    }
}

/// The kernel's messages: their types, and what follows their headers.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let len = usize::try_from(u32::from_ne_bytes(*rest.first_chunk()?)).ok()?;
        let kind = u16::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
        let body = rest.get(HEADER..len)?;
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, body))
    })
}

/// An attribute of a message, behind `fixed` bytes.
fn attribute(message: &[u8], fixed: usize, wanted: u16) -> Option<&[u8]> {
    let mut rest = message.get(fixed..)?;
    loop {
        let len = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let kind = u16::from_ne_bytes(*rest.get(2..)?.first_chunk()?);
        let value = rest.get(4..len)?;
        if kind == wanted {
            return Some(value);
        }
        rest = rest.get(len.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::settings::Invocation;
    use std::net::UdpSocket;

    fn advertised_with(args: &[&str]) -> [String; 2] {
        let args = args.iter().map(|arg| (*arg).to_owned());
        let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else { panic!("flags") };
        let settings = advertised(*settings);
        let text = |name| settings.text(name).to_owned();
        [text("advertise-client-urls"), text("initial-advertise-peer-urls")]
    }

    #[test]
    fn all_addresses_are_advertised_as_the_machines_own() {
        let here = |port| match default_host() {
            Some(host) => format!("http://{}", SocketAddr::new(host, port)),
            None => format!("http://localhost:{port}"),
        };
        if let Some(host) = default_host() {
            UdpSocket::bind((host, 0)).expect("it is an address of this machine");
        }
        let everywhere =
            ["--listen-client-urls=http://0.0.0.0:2379", "--listen-peer-urls=http://0.0.0.0:2380"];
        assert_eq!(advertised_with(&everywhere), [here(2379), here(2380)]);
        let named = [&everywhere[..], &["--advertise-client-urls=http://127.0.0.1:1"]].concat();
        assert_eq!(advertised_with(&named)[0], "http://127.0.0.1:1");
        let listed =
            [&everywhere[..], &["--initial-cluster=default=http://localhost:2380"]].concat();
        assert_eq!(advertised_with(&listed)[1], "http://localhost:2380");
        assert_eq!(advertised_with(&[]), ["http://localhost:2379", "http://localhost:2380"]);
    }
}
