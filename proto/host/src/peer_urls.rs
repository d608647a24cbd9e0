//! Compares peer URLs, even if one list has host names and the other has addresses.

use super::{Failure, Host, Time};
use std::io;
use std::time::Duration;

/// The timeout for resolving a name, as in etcd.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Checks that a member advertises the peer URLs that `--initial-cluster` has for its name.
///
/// # Errors
///
/// How they differ, in etcd's words.
pub async fn advertised_as_listed<H: Host>(
    host: &H,
    name: &str,
    advertised: &[String],
    listed: &[String],
) -> Result<(), Failure> {
    let Err(why) = check_same_urls(host, advertised, listed).await else { return Ok(()) };
    let mut missing = listed.iter().filter(|url| !advertised.contains(url)).peekable();
    if missing.peek().is_some() {
        let missing: Vec<String> = missing.map(|url| format!("{name}={url}")).collect();
        return Err(Failure::new(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} ({why})",
            missing.join(","),
            advertised.join(",")
        )));
    }
    let extra = advertised.iter().filter(|url| !listed.contains(url)).cloned();
    let listed: Vec<String> = listed.iter().map(|url| format!("{name}={url}")).collect();
    Err(Failure::new(format!(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={} ({why})",
        extra.collect::<Vec<_>>().join(","),
        listed.join(",")
    )))
}

/// Compares two lists of `scheme://host:port` in any order. Names are resolved only if the lists
/// differ as text.
///
/// # Errors
///
/// How they differ, or which name cannot be resolved, in one line.
pub async fn check_same_urls<H: Host>(
    host: &H,
    one: &[String],
    other: &[String],
) -> Result<(), String> {
    if one.len() != other.len() {
        return Err(format!("len({one:?}) != len({other:?})"));
    }
    if sorted(one.to_vec()) == sorted(other.to_vec()) {
        return Ok(());
    }
    let (one, other) = (resolved(host, one).await?, resolved(host, other).await?);
    match one.iter().zip(&other).find(|(one, other)| one != other) {
        None => Ok(()),
        Some((one, other)) => Err(format!("resolved urls: {one:?} != {other:?}")),
    }
}

fn sorted(mut urls: Vec<String>) -> Vec<String> {
    urls.sort();
    urls
}

async fn resolved<H: Host>(host: &H, urls: &[String]) -> Result<Vec<String>, String> {
    let mut resolved = Vec::new();
    for url in urls {
        resolved.push(match url.split_once("://") {
            // As in etcd, this name is not resolved.
            Some((scheme, place))
                if scheme.starts_with("http") && !place.starts_with("localhost:") =>
            {
                let addr = host.time().within(RESOLVE_TIMEOUT, look_up(host, place)).await;
                let addr = addr.map_err(|_| format!("{place} cannot be looked up"))?;
                format!("{scheme}://{addr}")
            }
            _ => url.clone(),
        });
    }
    Ok(sorted(resolved))
}

/// Resolves a name, and retries until it is known: another container may be about to start.
async fn look_up<H: Host>(host: &H, place: &str) -> std::net::SocketAddr {
    loop {
        let found: io::Result<_> = host.look_up(place).await;
        if let Ok(addr) = found {
            return addr;
        }
        host.time().sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::check_same_urls;
    use crate::fixed::{FixedHost, now};
    use std::time::Duration;

    fn urls(urls: &[&str]) -> Vec<String> {
        urls.iter().map(|url| String::from(*url)).collect()
    }

    #[test]
    fn names_are_looked_up_where_lists_differ() {
        // This host resolves addresses only, no names.
        let host = FixedHost(Duration::ZERO);
        let named = urls(&["http://nowhere.invalid:1", "http://b:2"]);
        let turned = urls(&["http://b:2", "http://nowhere.invalid:1"]);
        assert_eq!(
            now(check_same_urls(&host, &named, &turned)),
            Some(Ok(())),
            "equal as they are written"
        );
        let short = urls(&["http://[::ffff:127.0.0.1]:1"]);
        let long = urls(&["http://[0:0:0:0:0:ffff:7f00:1]:1"]);
        assert_eq!(now(check_same_urls(&host, &short, &long)), Some(Ok(())), "one address");
        let localhost = urls(&["http://localhost:1"]);
        let loopback = urls(&["http://127.0.0.1:1"]);
        let why = now(check_same_urls(&host, &localhost, &loopback)).expect("etcd does not look");
        assert!(why.expect_err("they differ").starts_with("resolved urls: "));
        assert!(
            now(check_same_urls(&host, &named, &short)).expect("no look").is_err(),
            "two are not one"
        );
        let unknown = urls(&["http://nowhere.invalid:1"]);
        assert_eq!(now(check_same_urls(&host, &unknown, &loopback)), None, "it may be known later");
    }
}
