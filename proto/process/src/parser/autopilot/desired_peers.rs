//! The forms of `--autopilot-peers`: a list, a pattern, or the name of SRV records.

use crate::parser::flags::{FlagText, Options};
use keel_core::membership::autopilot::Peers;
use keel_host::Logger;
use keel_host::settings::SettingError;
use keel_host::settings::dns_srv::{ServiceTarget, look_up_name};
use keel_wire::messages::urls::{normalize_url, split_host_port};
use std::thread;
use std::time::{Duration, Instant};

/// The most members. Each asks all others, and further voters only slow a cluster down.
const SIZE_MAX: usize = 9;
/// What stands for a member's number in a pattern.
const NUMBER: &str = "{n}";
/// The pause between two lookups.
const DNS_PAUSE: Duration = Duration::from_secs(1);

/// What the flags say about the peers.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DesiredPeers {
    Listed(Peers),
    InDns(SrvRecords),
}

/// The SRV records that name the peers.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SrvRecords {
    scheme: &'static str,
    name: String,
    size: usize,
}

/// Parses `--autopilot-size`; `None` for all members of a list.
pub(in crate::parser) fn size(flag: FlagText<'_>) -> Result<Option<usize>, SettingError> {
    match flag.plain()? {
        0 => Ok(None),
        size @ 1..=SIZE_MAX => Ok(Some(size)),
        size => Err(SettingError::new(format!(
            "--autopilot-size[{size}] is too large, and should be at most {SIZE_MAX}"
        ))),
    }
}

impl DesiredPeers {
    pub(super) fn of(options: &Options) -> Result<DesiredPeers, SettingError> {
        let text = options.autopilot_peers.as_deref().unwrap_or_default();
        DesiredPeers::parse(text, options.autopilot_size)
            .map_err(|why| SettingError::new(format!("--autopilot-peers: {why}")))
    }

    fn parse(text: &str, size: Option<usize>) -> Result<DesiredPeers, String> {
        if text.contains('@') {
            return Err(String::from("a URL must have no user or password: the status shows it"));
        }
        let items: Vec<_> = text.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
        let size_of = |form| size.ok_or_else(|| format!("{form} requires --autopilot-size"));
        let is_srv = |item: &str| item.to_ascii_lowercase().starts_with("srv+");
        match items[..] {
            [] => Err(String::from("no URL is named")),
            [url] if is_srv(url) => {
                SrvRecords::parse(url, size_of("a DNS name")?).map(DesiredPeers::InDns)
            }
            [pattern] if pattern.contains(NUMBER) => {
                let url = |number: usize| pattern.replace(NUMBER, &number.to_string());
                let urls = checked((0..size_of("a pattern")?).map(url))?;
                Ok(DesiredPeers::Listed(urls.into_iter().collect()))
            }
            _ if items.iter().any(|item| is_srv(item) || item.contains(NUMBER)) => {
                Err(String::from("a pattern or DNS name must be the only URL"))
            }
            _ => first(checked(items)?, size).map(DesiredPeers::Listed),
        }
    }
}

/// The URLs in the form in which members advertise them.
fn checked(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Vec<String>, String> {
    let mut urls = Vec::new();
    for text in texts {
        let url = normalize_url(text.as_ref())?;
        if split_host_port(&url).0.is_empty() {
            return Err(format!("unexpected empty host ({url})"));
        }
        if urls.contains(&url) {
            return Err(format!("{url} is named twice"));
        }
        urls.push(url);
    }
    Ok(urls)
}

/// The first URLs of a list; all without a size.
fn first(urls: Vec<String>, size: Option<usize>) -> Result<Peers, String> {
    let named = urls.len();
    match size.unwrap_or(named) {
        size if size > named => Err(format!("it names only {named} of --autopilot-size[{size}]")),
        size if size > SIZE_MAX => {
            Err(format!("it names {named} members, but at most {SIZE_MAX} are supported"))
        }
        size => Ok(urls.into_iter().take(size).collect()),
    }
}

impl SrvRecords {
    fn parse(url: &str, size: usize) -> Result<SrvRecords, String> {
        let lower = url.to_ascii_lowercase();
        let (scheme, name) = match lower.split_once("://") {
            Some(("srv+http", name)) => ("http", name),
            Some(("srv+https", name)) => ("https", name),
            _ => return Err(format!("URL scheme must be srv+http or srv+https: {url}")),
        };
        let name = name.strip_suffix('/').unwrap_or(name);
        let is_of_name = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        if name.is_empty() || !name.chars().all(is_of_name) {
            return Err(format!("URL must be only the name of SRV records, without a port: {url}"));
        }
        Ok(SrvRecords { scheme, name: name.to_owned(), size })
    }

    /// Asks until DNS names exactly as many peers as are declared; `None` if it does not in time.
    pub(super) fn wait(&self, patience: Option<Duration>, logger: &Logger) -> Option<Peers> {
        let (begun, mut logged) = (Instant::now(), String::new());
        loop {
            let why = match look_up_name(&self.name).and_then(|targets| self.peers(&targets)) {
                Ok(peers) => {
                    logger.info(
                        "found the peers in DNS",
                        &[("peers", peers.iter().cloned().collect())],
                    );
                    return Some(peers);
                }
                Err(why) => why,
            };
            if why != logged {
                logger
                    .warn("waiting for DNS to name the peers", &[("reason", why.as_str().into())]);
                logged = why;
            }
            if patience.is_some_and(|patience| begun.elapsed() >= patience) {
                return None;
            }
            thread::sleep(DNS_PAUSE);
        }
    }

    fn peers(&self, targets: &[ServiceTarget]) -> Result<Peers, String> {
        let SrvRecords { scheme, name, size } = self;
        let url = |ServiceTarget { host, port, .. }: &ServiceTarget| {
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            normalize_url(&format!("{scheme}://{host}:{port}"))
        };
        let peers = targets.iter().map(url).collect::<Result<Peers, _>>()?;
        match peers.len() {
            found if found == *size => Ok(peers),
            found => Err(format!("{name} names {found}, and --autopilot-size is {size}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::Settings;

    fn read(peers: &str, size: usize) -> Result<DesiredPeers, String> {
        let args = [format!("--autopilot-peers={peers}"), format!("--autopilot-size={size}")];
        let options = Options::of(&Settings::of_line(&args));
        options.and_then(|options| DesiredPeers::of(&options)).map_err(|error| error.line)
    }

    fn peers(urls: &str) -> Peers {
        urls.split(' ').map(String::from).collect()
    }

    #[test]
    fn lists_and_patterns_give_urls_as_members_advertise_them() {
        for (text, size, urls) in [
            ("http://b:1,http://a:1", 0, "http://a:1 http://b:1"),
            (" HTTP://b:1/ ,\r\n http://a:1,", 0, "http://a:1 http://b:1"),
            ("http://c:1,http://b:1,http://a:1", 2, "http://b:1 http://c:1"),
            ("https://e-{n}.e:2380/", 2, "https://e-0.e:2380 https://e-1.e:2380"),
            ("http://[::1]:238{n}", 1, "http://[::1]:2380"),
        ] {
            assert_eq!(read(text, size), Ok(DesiredPeers::Listed(peers(urls))), "{text}");
        }
    }

    #[test]
    fn what_is_wrong_is_reported_with_its_flag() {
        let ten: Vec<_> = (0..10).map(|port| format!("http://a:{port}")).collect();
        for (text, size, part) in [
            (",", 0, "no URL is named"),
            ("a:2380", 0, "URL scheme must be http"),
            ("a=http://a:1", 0, "URL scheme must be http"),
            ("http://a", 0, "does not have the form \"host:port\""),
            ("http://:1", 0, "unexpected empty host"),
            ("http://a:1,http://a:1/", 0, "http://a:1 is named twice"),
            ("http://a:1", 3, "it names only 1 of --autopilot-size[3]"),
            (&ten.join(","), 0, "at most 9"),
            ("http://e-{n}:1", 10, "at most 9"),
            ("http://e-{n}:1", 0, "a pattern requires --autopilot-size"),
            ("http://e-{i}:1", 1, "does not have the form \"host:port\""),
            ("http://e-{n}:1,http://a:1", 2, "must be the only URL"),
            ("srv+http://a.test", 0, "a DNS name requires --autopilot-size"),
            ("srv+tcp://a.test", 3, "must be srv+http or srv+https"),
            ("srv+http://a.test:2380", 3, "without a port"),
        ] {
            let line = read(text, size).expect_err("it is wrong");
            assert!(line.starts_with("--autopilot-") && line.contains(part), "{text}: {line}");
        }
    }

    #[test]
    fn dns_has_to_name_exactly_as_many_as_are_declared() {
        let Ok(DesiredPeers::InDns(records)) = read("SRV+https://_p._tcp.e/", 2) else {
            panic!("it is a DNS name")
        };
        let found = |hosts: &[&str]| {
            let target = |host: &&str| ServiceTarget {
                host: (*host).to_owned(),
                port: 1,
                priority: 0,
                weight: 0,
            };
            records.peers(&hosts.iter().map(target).collect::<Vec<_>>())
        };
        assert_eq!(found(&["B.e.", "a.e.", "b.e."]), Ok(peers("https://a.e:1 https://b.e:1")));
        assert_eq!(found(&["a."]), Err("_p._tcp.e names 1, and --autopilot-size is 2".into()));
        assert!(found(&["a.", "b.", "c."]).is_err());
    }
}
