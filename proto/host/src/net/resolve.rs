//! The addresses of names and the names of addresses: from `/etc/hosts`, and else from DNS. As in Go, the
//! system's resolver takes over where the machine has other sources.

use super::address_order;
use super::dns::DnsClient;
use super::hosts::HostsFile;
use super::in_flight::InFlight;
use keel_wire::messages::urls::split_host_port;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::{env, fs, io};

const NSSWITCH: &str = "/etc/nsswitch.conf";

/// At least one address, or Go's message. They have port 0: an `IpAddr` could not hold an IPv6 zone.
type Resolved = Result<Vec<SocketAddr>, String>;

/// The addresses of a host, the preferred one first.
///
/// # Errors
///
/// It has none, or no name server responds.
pub async fn lookup_host(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(addresses(host, 0).await?.iter().map(SocketAddr::ip).collect())
}

/// The addresses of a `host:port`: at least one, the preferred one first.
pub(super) async fn resolve(place: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split_place(place)?;
    addresses(host, port).await
}

/// The preferred address of a `host:port`.
///
/// # Errors
///
/// As [`lookup_host`], or the port is invalid.
pub async fn resolve_first(place: &str) -> io::Result<SocketAddr> {
    Ok(resolve(place).await?[0])
}

/// The address to listen on for a `host:port`: as in Go, one of IPv4 if there is one.
///
/// # Errors
///
/// As [`resolve_first`].
pub async fn resolve_listener(place: &str) -> io::Result<SocketAddr> {
    let all = resolve(place).await?;
    Ok(all.iter().copied().find(SocketAddr::is_ipv4).unwrap_or(all[0]))
}

/// The addresses of a `host:port`, for a thread without an executor.
///
/// # Errors
///
/// As [`resolve_first`].
pub fn resolve_blocking(place: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split_place(place)?;
    with_port(find_addresses(host), port)
}

/// All names of an address; none if the lookup fails.
#[cfg(unix)]
pub async fn lookup_names(address: IpAddr) -> Vec<String> {
    static LOOKUPS: InFlight<IpAddr, Vec<String>> = InFlight::new();
    LOOKUPS.run(address, find_names).await.unwrap_or_default()
}

/// The host and the port of a `host:port`. As in Go, a missing host is this machine.
///
/// # Errors
///
/// The port is missing or invalid.
pub fn split_place(place: &str) -> io::Result<(&str, u16)> {
    let invalid =
        |why| io::Error::new(io::ErrorKind::InvalidInput, format!("address {place}: {why}"));
    let (host, port) = split_host_port(place);
    let port = port.ok_or_else(|| invalid("missing port in address"))?;
    let port = port.parse().map_err(|_| invalid("invalid port"))?;
    Ok((if host.is_empty() { "0.0.0.0" } else { host }, port))
}

async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static LOOKUPS: InFlight<String, Resolved> = InFlight::new();
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    with_port(LOOKUPS.run(host.to_owned(), |host| find_addresses(&host)).await?, port)
}

fn with_port(found: Resolved, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut found = found.map_err(|why| io::Error::new(io::ErrorKind::NotFound, why))?;
    found.iter_mut().for_each(|address| address.set_port(port));
    Ok(found)
}

fn find_addresses(host: &str) -> Resolved {
    // In a URL the sign before a zone is escaped.
    if let Some(address) = literal(&host.replacen("%25", "%", 1)).or_else(|| literal(host)) {
        return Ok(vec![address]);
    }
    let ask_dns = || -> Resolved {
        let addresses = DnsClient::of_machine().addresses(host)?;
        Ok(addresses.into_iter().map(|address| SocketAddr::new(address, 0)).collect())
    };
    let mut found = HostsFile::read().addresses(host);
    if found.is_empty() {
        // Such as `127.1`, which is no name.
        let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        found = match (is_numeric || needs_system_resolver()).then(|| ask_system(host)) {
            None => ask_dns()?,
            // The C library gives up at a search domain that is refused, where Go tries the next one.
            Some(Err(why)) if !is_numeric && is_dns_a_source() => ask_dns().map_err(|_| why)?,
            Some(result) => return result,
        };
    } else if prefers_dns(&read_text(NSSWITCH)) {
        found = ask_dns().unwrap_or(found);
    }
    address_order::sort(&mut found);
    Ok(found)
}

#[cfg(unix)]
fn find_names(address: IpAddr) -> Vec<String> {
    let mut names = HostsFile::read().names(address);
    if names.is_empty() || prefers_dns(&read_text(NSSWITCH)) {
        names = DnsClient::of_machine().names(address).unwrap_or(names);
    }
    // Last, since it reports one name only. For an address without any, that is its digits.
    if names.is_empty() && needs_system_resolver() {
        names.extend(dns_lookup::lookup_addr(&address).ok().filter(|name| literal(name).is_none()));
    }
    names
}

fn ask_system(host: &str) -> Resolved {
    match (host, 0).to_socket_addrs().map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(format!("lookup {host}: no such host")),
        found => found.map_err(|error| format!("lookup {host}: {error}")),
    }
}

fn needs_system_resolver() -> bool {
    !cfg!(target_os = "linux")
        || ["LOCALDOMAIN", "RES_OPTIONS", "HOSTALIASES"].iter().any(|it| env::var_os(it).is_some())
        || has_other_sources(&read_text(NSSWITCH))
}

fn is_dns_a_source() -> bool {
    cfg!(target_os = "linux") && sources(&read_text(NSSWITCH)).any(|source| source == "dns")
}

fn has_other_sources(nsswitch: &str) -> bool {
    sources(nsswitch).ne(["files", "dns"])
}

fn prefers_dns(nsswitch: &str) -> bool {
    sources(nsswitch).take_while(|source| *source != "files").any(|source| source == "dns")
}

fn sources(nsswitch: &str) -> impl Iterator<Item = &str> {
    let mut lines = nsswitch.lines().filter_map(|line| line.split('#').next());
    let sources = lines.find_map(|line| line.trim_start().strip_prefix("hosts:"));
    sources.unwrap_or("files dns").split_ascii_whitespace()
}

/// An IP address, with port 0. One of IPv6 may have a zone, which the system turns into a number.
pub(super) fn literal(text: &str) -> Option<SocketAddr> {
    match text.split_once('%') {
        None => Some(SocketAddr::new(text.parse().ok()?, 0)),
        Some((address, _)) => {
            address.parse::<Ipv6Addr>().ok()?;
            (text, 0).to_socket_addrs().ok()?.next()
        }
    }
}

/// A file of the machine's configuration; empty if it cannot be read.
pub(super) fn read_text(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_sources_than_files_and_dns_need_the_system() {
        for plain in ["", "passwd: sss\n#hosts: nis\nhosts:\tfiles  dns # mdns"] {
            assert!(!has_other_sources(plain), "{plain}");
        }
        for other in ["hosts: files mdns4 [NOTFOUND=return] dns", "hosts: files"] {
            assert!(has_other_sources(other), "{other}");
        }
    }

    #[test]
    fn dns_overrides_the_hosts_file_only_if_it_is_listed_first() {
        let files = ["hosts: dns files", "hosts: dns", "hosts: resolve files dns", ""];
        assert_eq!(files.map(prefers_dns), [true, true, false, false]);
    }

    #[test]
    fn addresses_need_no_lookup() {
        for (place, expected) in [
            ("[::1]:1", "[::1]:1"),
            ("[fe80::1%1]:1", "[fe80::1%1]:1"),
            ("[fe80::1%251]:1", "[fe80::1%1]:1"),
            (":1", "0.0.0.0:1"),
            ("a", "address a: missing port in address"),
            ("a:65536", "address a:65536: invalid port"),
        ] {
            let found = resolve_blocking(place);
            assert_eq!(
                found.map_or_else(|why| why.to_string(), |all| all[0].to_string()),
                expected
            );
        }
    }
}
