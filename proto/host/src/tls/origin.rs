//! Whether a client connects from a host in its certificate. etcd requires this of peers, so that a
//! stolen key is of no use elsewhere.

use super::x509::Certificate;
use crate::tls::UnauthorizedClient;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::thread;
use tokio::sync::oneshot;

/// Looks for the client's address in the certificate, and then among the addresses of its host
/// names.
pub(super) async fn check(
    certificate: &Certificate<'_>,
    from: IpAddr,
) -> Result<(), UnauthorizedClient> {
    let names: Vec<String> = certificate.host_names().map(str::to_owned).collect();
    let addresses: Vec<IpAddr> = certificate.addresses().collect();
    let from = from.to_canonical();
    if (names.is_empty() && addresses.is_empty()) || addresses.contains(&from) {
        return Ok(());
    }
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    if names.is_empty() {
        let why = format!("x509: certificate is valid for {}, not {from}", addresses.join(", "));
        return Err(UnauthorizedClient { why, addresses, names });
    }
    match leads_to(names.clone(), from).await {
        Ok(true) => Ok(()),
        Ok(false) => {
            let why = format!("tls: \"{from}\" does not match any of DNSNames {names:?}");
            Err(UnauthorizedClient { why, addresses, names })
        }
        Err(error) => Err(UnauthorizedClient {
            why: format!("cannot start a thread: {error}"),
            addresses,
            names,
        }),
    }
}

/// Whether one of these names belongs to an address. The system's resolver blocks, so it has a
/// thread of its own.
async fn leads_to(names: Vec<String>, address: IpAddr) -> io::Result<bool> {
    let (answer, found) = oneshot::channel();
    let ask = move || {
        // The caller may have given up.
        let _ = answer.send(is_one_of(address, &names));
    };
    thread::Builder::new().name(String::from("keel-resolve")).spawn(ask)?;
    Ok(found.await.unwrap_or(false))
}

/// Whether one of these names resolves to an address, or the address to one of the names. Most
/// peers are found in the first way, and a DNS without reverse records may take long to respond.
fn is_one_of(address: IpAddr, names: &[String]) -> bool {
    let plain = names.iter().filter(|name| !name.starts_with("*."));
    let mut found = plain.filter_map(|name| (name.as_str(), 0).to_socket_addrs().ok()).flatten();
    if found.any(|found| found.ip().to_canonical() == address) {
        return true;
    }
    let called = dns_lookup::lookup_addr(&address).ok();
    // An address without a name resolves to its digits.
    let called = called.filter(|name| name.parse::<IpAddr>().is_err());
    called.is_some_and(|called| names.iter().any(|name| fits(name, &called)))
}

/// Whether a host name matches a name in a certificate, which may begin with `*.`.
fn fits(name: &str, called: &str) -> bool {
    let called = called.strip_suffix('.').unwrap_or(called);
    match name.strip_prefix('*').filter(|rest| rest.starts_with('.')) {
        Some(rest) => called.ends_with(rest),
        None => called == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_everything_before_it() {
        for (name, called, fitting) in [
            ("a.b", "a.b.", true),
            ("a.b", "x.a.b", false),
            ("*.b", "x.a.b", true),
            ("*.b", "b", false),
            ("*.b", "xb", false),
        ] {
            assert_eq!(fits(name, called), fitting, "{name} {called}");
        }
    }
}
