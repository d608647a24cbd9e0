//! Whether a client connects from a host in its certificate. etcd requires this of peers, so that a
//! stolen key is of no use elsewhere.

use super::x509::Certificate;
use crate::net::{lookup_host, lookup_names};
use crate::tls::UnauthorizedClient;
use std::net::IpAddr;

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
    if is_one_of(from, &names).await {
        return Ok(());
    }
    let why = format!("tls: \"{from}\" does not match any of DNSNames {names:?}");
    Err(UnauthorizedClient { why, addresses, names })
}

/// Whether one of these names resolves to an address, or the address to one of the names. Both are
/// asked at once, since DNS may take long to say that it lacks either kind of record.
async fn is_one_of(address: IpAddr, names: &[String]) -> bool {
    let forward = async {
        for name in names.iter().filter(|name| !name.starts_with("*.")) {
            let found = lookup_host(name).await.unwrap_or_default();
            if found.iter().any(|found| found.to_canonical() == address) {
                return true;
            }
        }
        false
    };
    let reverse = async {
        let found = lookup_names(address).await;
        found.iter().any(|called| names.iter().any(|name| fits(name, called)))
    };
    tokio::select! {
        biased;
        true = forward => true,
        true = reverse => true,
        else => false,
    }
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
