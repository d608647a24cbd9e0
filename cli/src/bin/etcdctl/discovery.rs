//! `--discovery-srv`: the endpoints in a domain's DNS records.

use keel_host::settings::dns_srv;
use keel_tools::exit::ExitError;

/// The endpoints, those with TLS first. Unless `insecure` is set, only those with TLS count: their
/// certificates prove what the DNS records say.
pub(super) fn endpoints(
    domain: &str,
    service: Option<&str>,
    insecure: bool,
) -> Result<Vec<String>, ExitError> {
    if cfg!(windows) {
        let line = "--discovery-srv is not supported on Windows: name the members with --endpoints";
        return Err(ExitError::feature(line));
    }
    let found = dns_srv::endpoints(domain, service.unwrap_or_default())?;
    let urls = found.into_iter();
    let urls = urls.map(|(scheme, place)| format!("{scheme}://{}:{}", place.host, place.port));
    let (proven, unproven): (Vec<_>, Vec<_>) =
        urls.partition(|url| insecure || url.starts_with("https://"));
    for endpoint in unproven {
        eprintln!("ignoring discovered insecure endpoint {endpoint:?}");
    }
    Ok(proven)
}
