//! Reads Linux's routing table.

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, sendto,
    socket_with,
};
use std::net::IpAddr;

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

/// The address of the default route; one of IPv4, if there are both.
pub(super) fn default_host() -> Option<IpAddr> {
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
