//! etcd's URLs: scheme, host and port, nothing else; or scheme and path of a Unix socket.
//!
//! A server's *place* is what its URL leads to: `host:port`, or the path of a Unix socket. That
//! always has a slash, which no `host:port` has.

use http::uri::Authority;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::path::Path;

/// Parses comma-separated URLs; returns them sorted and without duplicates, as etcd stores them.
///
/// # Errors
///
/// Why a URL is invalid, in one line.
pub fn list(text: &str) -> Result<Vec<String>, String> {
    let urls = text.split(',').map(normalize_url).collect::<Result<BTreeSet<_>, _>>()?;
    Ok(urls.into_iter().collect())
}

/// Normalizes a URL to the form that etcd stores: `scheme://host:port`, or a Unix socket's.
///
/// # Errors
///
/// Why the URL is invalid, in one line.
pub fn normalize_url(text: &str) -> Result<String, String> {
    let text = text.trim();
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    if matches!(scheme.as_str(), "unix" | "unixs") {
        return match rest.trim_start_matches('/') {
            "" => Err(format!("URL must contain the path of a socket: {text}")),
            _ if is_parsed_by_go(rest) => Ok(format!("{scheme}:{rest}")),
            _ => Err(format!("URL contains characters that need to be escaped: {text}")),
        };
    }
    let Some(rest) = rest.strip_prefix("//").filter(|_| matches!(&*scheme, "http" | "https"))
    else {
        return Err(format!("URL scheme must be http, https, unix, or unixs: {text}"));
    };
    let host_port = rest.strip_suffix('/').unwrap_or(rest);
    if host_port.contains(['/', '?', '#']) {
        return Err(format!("URL must not contain a path: {text}"));
    }
    let port = host_port.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if port.is_none() || !is_authority(host_port) {
        return Err(format!("URL address does not have the form \"host:port\": {text}"));
    }
    Ok(format!("{scheme}://{host_port}"))
}

/// Whether Go can parse what follows a scheme. An etcd ends at every start if it cannot parse a member's URL.
fn is_parsed_by_go(rest: &str) -> bool {
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next());
    !rest.contains(char::is_control)
        && has_whole_escapes(rest)
        && authority.is_none_or(is_authority)
}

/// Whether a text is `user:password@host:port`, of which each part may be missing.
fn is_authority(text: &str) -> bool {
    let (user, place) = text.rsplit_once('@').unwrap_or(("", text));
    let is_of_user = |it: char| it.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(it);
    let (host, port) =
        place.rsplit_once(':').filter(|_| !place.ends_with(']')).unwrap_or((place, ""));
    // An IPv6 address needs brackets, or its end is ambiguous.
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => {
            let (address, zone) = address.split_once("%25").unwrap_or((address, ""));
            address.parse::<Ipv6Addr>().is_ok() && !zone.contains('%')
        }
        None => !host.contains([':', '%', '[', ']']),
    };
    let is_strange = |it: char| it.is_whitespace() || it.is_control() || r"\^`{|}".contains(it);
    user.chars().all(is_of_user)
        && has_whole_escapes(user)
        && is_host
        && !host.contains(is_strange)
        && port.bytes().all(|digit| digit.is_ascii_digit())
}

fn has_whole_escapes(text: &str) -> bool {
    let is_byte = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    text.split('%').skip(1).all(|rest| rest.as_bytes().get(..2).is_some_and(is_byte))
}

/// Whether a URL requires TLS, and the place that it leads to; `None` if it has none of etcd's
/// schemes.
#[must_use]
pub fn target(url: &str) -> Option<(bool, Cow<'_, str>)> {
    let (scheme, rest) = url.split_once(':')?;
    let behind_slashes = rest.strip_prefix("//");
    let host_port = behind_slashes.and_then(|rest| rest.split('/').next());
    match &*scheme.to_ascii_lowercase() {
        "http" => Some((false, host_port?.into())),
        "https" => Some((true, host_port?.into())),
        scheme @ ("unix" | "unixs") => {
            let path = behind_slashes.unwrap_or(rest);
            let place = match path.contains('/') {
                true => Cow::Borrowed(path),
                false => Cow::Owned(format!("./{path}")),
            };
            Some((scheme == "unixs", place))
        }
        _ => None,
    }
}

/// The path of a Unix socket, if a place is one.
#[must_use]
pub fn socket_path(place: &str) -> Option<&Path> {
    place.contains('/').then(|| Path::new(place))
}

/// What a request calls the server at a place. As in etcd, a Unix socket is called by the name of
/// its file, which its certificate has to confirm.
#[must_use]
pub fn authority(place: &str) -> &str {
    match socket_path(place) {
        None => place,
        Some(path) => {
            let name = path.file_name().and_then(|name| name.to_str());
            name.filter(|name| name.parse::<Authority>().is_ok()).unwrap_or("localhost")
        }
    }
}

/// The URL that begins the requests to a server, which HTTP must be able to express.
#[must_use]
pub fn origin(url: &str) -> String {
    match target(url) {
        Some((secure, place)) => {
            format!("{}://{}", if secure { "https" } else { "http" }, authority(&place))
        }
        None => url.to_owned(),
    }
}

/// A URL's path with its escaped characters decoded.
#[must_use]
pub fn unescaped(path: &str) -> String {
    percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// The host and port of a URL or of `host:port`; an IPv6 address without its brackets.
#[must_use]
pub fn split_host_port(text: &str) -> (&str, Option<&str>) {
    let place = text.split_once("://").map_or(text, |(_, place)| place);
    let (host, port) = match place.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (place, None),
    };
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_what_etcd_takes() {
        assert_eq!(normalize_url(" http://a:1/ ").as_deref(), Ok("http://a:1"));
        assert_eq!(normalize_url("HTTP://A:1").as_deref(), Ok("http://A:1"));
        assert_eq!(normalize_url("https://[::1]:1").as_deref(), Ok("https://[::1]:1"));
        assert_eq!(normalize_url("http://me:pw@a:1").as_deref(), Ok("http://me:pw@a:1"));
        assert!(normalize_url("http://[fe80::1%25eth0]:1").is_ok());
        for unix in ["unix://127.0.0.1:1", "unixs:///a/b", "unix:a", "unix:/a"] {
            assert_eq!(normalize_url(unix).as_deref(), Ok(unix));
        }
        let refused = [
            "unix:",
            "unix://",
            "http:1",
            "a:1",
            "ftp://a:1",
            "http://a",
            "http://a:x",
            "http://a:1/path",
            "http://::1:2379",
            "http://a b:1",
            "http://a:+1",
            "http://${HOST}:1",
            "http://%zz:1",
            "http://[a]:1",
            "http://%zz@a:1",
            "http://ü@a:1",
            "unix://a b:1",
            "unix://a:x",
            "unix:///a%",
        ];
        for bad in refused {
            assert!(normalize_url(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_url_leads_to_a_port_or_to_a_file() {
        // The URL, its place, and what requests call the server there.
        let table = [
            ("http://a:1", false, "a:1", "http://a:1"),
            ("http://a:1/", false, "a:1", "http://a:1"),
            ("https://[::1]:1", true, "[::1]:1", "https://[::1]:1"),
            ("unix://127.0.0.1:1", false, "./127.0.0.1:1", "http://127.0.0.1:1"),
            ("unixs://a.sock", true, "./a.sock", "https://a.sock"),
            ("unix:a.sock", false, "./a.sock", "http://a.sock"),
            ("unix:///run/a.sock", false, "/run/a.sock", "http://a.sock"),
            ("unix:/run/a b", false, "/run/a b", "http://localhost"),
        ];
        for (url, secure, place, called) in table {
            assert_eq!(target(url), Some((secure, place.into())), "{url}");
            assert_eq!(origin(url), called, "{url}");
            assert_eq!(socket_path(place).is_some(), url.starts_with("unix"), "{url}");
        }
        for other in ["a:1", "localhost:1", "ftp://a:1", "http:1", "a"] {
            assert_eq!(target(other), None, "{other}");
        }
    }

    #[test]
    fn a_list_is_in_order_and_names_each_once() {
        let urls = list("http://b:1, http://a:2,HTTP://b:1,https://a:1");
        let expected = ["http://a:2", "http://b:1", "https://a:1"].map(String::from);
        assert_eq!(urls, Ok(expected.to_vec()));
        assert!(list("http://a:1,").is_err());
    }

    #[test]
    fn a_place_is_a_host_and_a_port() {
        assert_eq!(split_host_port("https://a:1"), ("a", Some("1")));
        assert_eq!(split_host_port("[::1]:2"), ("::1", Some("2")));
        assert_eq!(split_host_port("[::1]"), ("::1", None));
        assert_eq!(split_host_port("a"), ("a", None));
    }
}
