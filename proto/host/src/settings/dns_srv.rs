//! DNS SRV lookups (RFC 2782): the members of a new cluster, or the endpoints of a running one.
//!
//! A lookup blocks: it runs before anything else is started.

use crate::net::{SrvRecord, lookup_srv};

/// A host that serves a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceTarget {
    /// The host name, with a final dot.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Targets with a lower value are tried first.
    pub priority: u16,
    /// Its share among targets of the same priority.
    pub weight: u16,
}

/// The endpoints of a cluster in a domain, those with TLS first, each with its scheme. `suffix` is
/// appended to the service names.
///
/// # Errors
///
/// Go's message, if both lookups fail.
pub fn endpoints(domain: &str, suffix: &str) -> Result<Vec<(&'static str, ServiceTarget)>, String> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let secure = look_up(&format!("etcd-client-ssl{suffix}"), domain);
    let plain = look_up(&format!("etcd-client{suffix}"), domain);
    if let (Err(secure), Err(plain)) = (&secure, &plain) {
        return Err(format!("dns lookup errors: {secure} and {plain}"));
    }
    let found = [("https", secure), ("http", plain)].into_iter();
    let found = found.flat_map(|(scheme, places)| {
        places.unwrap_or_default().into_iter().map(move |place| (scheme, place))
    });
    Ok(found.collect())
}

/// The targets of a TCP service in a domain, in the order in which to try them.
///
/// # Errors
///
/// Go's message, if there are none.
pub fn look_up(service: &str, domain: &str) -> Result<Vec<ServiceTarget>, String> {
    look_up_name(&format!("_{service}._tcp.{domain}"))
}

/// The targets in the SRV records of a name, in the order in which to try them.
///
/// # Errors
///
/// Go's message, if there are none.
pub fn look_up_name(name: &str) -> Result<Vec<ServiceTarget>, String> {
    let target = |SrvRecord { host, port, priority, weight, .. }| ServiceTarget {
        host,
        port,
        priority,
        weight,
    };
    Ok(lookup_srv(name)?.into_iter().map(target).collect())
}
