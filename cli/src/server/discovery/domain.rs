//! `--discovery-srv`: a domain's DNS records name the members of a new cluster.

use keel_host::settings::dns_srv::{ServiceTarget, look_up};
use keel_process::parser::Options;
use keel_tools::exit::ExitError;
use std::net::SocketAddr;

/// The members, in the format of `--initial-cluster`.
pub(super) fn members(options: &Options, domain: &str) -> Result<String, ExitError> {
    let fail = |why: String| ExitError::new(format!("error setting up initial cluster: {why}"));
    let name = &options.name;
    let mine = options.initial_advertise_peer_urls.iter().map(|url| OwnUrl::find(url));
    let mine: Vec<OwnUrl> = mine.collect::<Result<_, _>>().map_err(fail)?;
    let suffix = options.discovery_srv_name.as_ref().map_or(String::new(), |it| format!("-{it}"));
    let (mut members, mut refused, mut others) = (Vec::new(), Vec::new(), 0);
    for (scheme, service) in [("https", "etcd-server-ssl"), ("http", "etcd-server")] {
        let service = format!("{service}{suffix}");
        let found =
            look_up(&service, domain).and_then(|all| named(name, &mine, scheme, &all, &mut others));
        match found {
            Ok(found) => members.extend(found),
            Err(why) => {
                refused.push(format!("error querying DNS SRV records for _{service} {why}"));
            }
        }
    }
    if members.is_empty() {
        return Err(fail(refused.join("; ")));
    }
    if !members.iter().any(|(of, _)| of == name) {
        return Err(fail(format!("cannot find local etcd member {name:?} in SRV records")));
    }
    let members: Vec<String> = members.iter().map(|(name, url)| format!("{name}={url}")).collect();
    Ok(members.join(","))
}

/// A peer URL of this member, and its addresses.
#[derive(Debug)]
struct OwnUrl {
    url: String,
    scheme: String,
    addresses: Vec<SocketAddr>,
}

impl OwnUrl {
    fn find(url: &str) -> Result<OwnUrl, String> {
        let (scheme, place) = url.split_once("://").unwrap_or_default();
        let scheme = scheme.to_owned();
        Ok(OwnUrl { addresses: addresses(place)?, scheme, url: url.to_owned() })
    }
}

fn addresses(place: &str) -> Result<Vec<SocketAddr>, String> {
    keel_host::net::resolve_blocking(place).map_err(|error| error.to_string())
}

/// Names and URLs of the members at these targets. DNS does not know the members' names: this
/// member is found by its address, and the others have numbers until they publish their names.
fn named(
    name: &str,
    mine: &[OwnUrl],
    scheme: &str,
    places: &[ServiceTarget],
    others: &mut u32,
) -> Result<Vec<(String, String)>, String> {
    let (mut members, mut refused) = (Vec::new(), None);
    for ServiceTarget { host, port, .. } in places {
        let found = match addresses(&format!("{host}:{port}")) {
            Ok(found) => found,
            Err(why) => {
                refused = Some(why);
                continue;
            }
        };
        let url = format!("{scheme}://{}:{port}", host.trim_end_matches('.'));
        let me = mine.iter().find(|mine| found.iter().any(|one| mine.addresses.contains(one)));
        match me {
            Some(me) if me.scheme != scheme => {
                refused = Some(format!(
                    "bootstrap at {url} from DNS has scheme mismatch with expected peer {}",
                    me.url
                ));
            }
            Some(_) => members.push((name.to_owned(), url)),
            None => {
                members.push((others.to_string(), url));
                *others += 1;
            }
        }
    }
    match refused {
        Some(why) if members.is_empty() => Err(why),
        _ => Ok(members),
    }
}
