//! Access to the HTTP pages and the JSON gateway: checks the Host header against the server's names, refuses the calls
//! of web pages that the operator has not listed, and answers the CORS questions of browsers. gRPC needs none of that.

use super::pages::text;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN, UPGRADE, USER_AGENT,
};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use keel_transport::OverTls;
use tonic::body::Body;

/// The wildcard that allows everything.
const ALL: &str = "*";

/// etcd's `--host-whitelist` and `--cors`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The names of this server. Without them a foreign web page could read it under a DNS name
    /// that it points here.
    pub hosts: Vec<String>,
    /// The origins of web pages that may make calls and read the responses. By default there are none.
    pub origins: Vec<String>,
    /// Whether the JSON gateway is enabled (`--enable-grpc-gateway`).
    pub gateway: bool,
}

impl Default for Access {
    fn default() -> Access {
        Access { hosts: vec![ALL.to_owned()], origins: Vec::new(), gateway: true }
    }
}

impl Access {
    /// The response to a request whose host is none of this server's names.
    pub(super) fn reject_unknown_host<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        if request.extensions().get::<OverTls>().is_some() {
            return None;
        }
        let named = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let named = named.or(request.uri().authority().map(|to| to.as_str())).unwrap_or_default();
        let host = without_port(named);
        let known = self.hosts.iter().any(|one| one == ALL || one == host);
        (!known).then(|| text(StatusCode::MISDIRECTED_REQUEST, misdirected(host)))
    }

    /// The response to a call of a web page that is not listed. A browser sends a simple POST or opens a WebSocket without
    /// asking, so withholding the CORS headers would only hide the result of a write.
    ///
    /// An origin that equals the request's host is no exception, since a foreign page can point its own name here.
    pub(super) fn reject_foreign_page(&self, headers: &HeaderMap) -> Option<Response<Body>> {
        let origin = page_origin(headers).filter(|origin| !self.allows(origin))?;
        let origin = String::from_utf8_lossy(origin.as_bytes());
        let reason = format!(
            "web pages of {origin} may not call this server: list their origin in --cors\n"
        );
        Some(text(StatusCode::FORBIDDEN, reason))
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        self.origins.iter().any(|listed| {
            let sent = without_default_port(listed).as_bytes();
            listed == ALL || origin == listed || origin.as_bytes().eq_ignore_ascii_case(sent)
        })
    }

    /// Sets the CORS headers, which tell a browser whether the requesting page may read the
    /// response.
    pub(super) fn set_cors_headers(&self, asked: &HeaderMap, answer: &mut HeaderMap) {
        let origin = if self.origins.iter().any(|one| one == ALL) {
            Some(HeaderValue::from_static(ALL))
        } else {
            asked.get(ORIGIN).filter(|origin| self.allows(origin)).cloned()
        };
        let Some(origin) = origin else { return };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let headers = HeaderValue::from_static("accept, content-type, authorization");
        answer.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
        answer.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        answer.insert(ACCESS_CONTROL_ALLOW_HEADERS, headers);
    }
}

/// The origin of the web page that has sent a request. Many libraries for WebSockets make one up, but only a browser
/// calls itself Mozilla, and a page cannot change the headers of a WebSocket.
fn page_origin(headers: &HeaderMap) -> Option<&HeaderValue> {
    let is_browser =
        headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    headers.get(ORIGIN).filter(|_| is_browser || !headers.contains_key(UPGRADE))
}

/// An origin as a browser writes it. `--cors` demands a port.
fn without_default_port(origin: &str) -> &str {
    let port = if origin.starts_with("https:") { ":443" } else { ":80" };
    origin.strip_suffix(port).unwrap_or(origin)
}

/// The host in `host:port` and `[v6]:port`; anything else unchanged.
fn without_port(named: &str) -> &str {
    match named.rsplit_once(':') {
        Some((host, _)) if !host.contains(':') => host,
        Some((host, _)) if host.ends_with(']') => host.trim_matches(['[', ']']),
        _ => named,
    }
}

fn misdirected(host: &str) -> String {
    format!(
        "\netcd received your request, but the Host header was unrecognized.\n\nTo fix this, choose \
         one of the following options:\n- Enable TLS, then any HTTPS request will be allowed.\n- Add \
         the hostname you want to use to the whitelist in settings.\n  - e.g. etcd --host-whitelist \
         {host:?}\n\nThis requirement has been added to help prevent \"DNS Rebinding\" attacks \
         (CVE-2018-5702).\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(hosts: &str, origins: &str) -> Access {
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        Access { hosts: list(hosts), origins: list(origins), gateway: true }
    }

    #[test]
    fn a_server_is_read_by_the_names_that_it_has() {
        let refuses = |access: &Access, host: &str| {
            let request = Request::builder().header(HOST, host).body(()).expect("a request");
            access.reject_unknown_host(&request).is_some()
        };
        let named = access("a,::1", ALL);
        for (host, refused) in
            [("a", false), ("a:2379", false), ("[::1]:2379", false), ("b", true), ("A", true)]
        {
            assert_eq!(refuses(&named, host), refused, "{host}");
        }
        assert!(!refuses(&Access::default(), "b"));
        // An empty list allows no host.
        assert!(refuses(&access("", ALL), "a"));
        let mut secure = Request::builder().header(HOST, "b").body(()).expect("a request");
        secure.extensions_mut().insert(OverTls);
        assert!(named.reject_unknown_host(&secure).is_none());
    }

    #[test]
    fn browsers_are_told_which_pages_may_read() {
        let allowed_origin = |access: &Access, origin: &str| {
            let asked = HeaderMap::from_iter([(ORIGIN, origin.parse().expect("a value"))]);
            let mut answer = HeaderMap::new();
            access.set_cors_headers(&asked, &mut answer);
            answer.remove(ACCESS_CONTROL_ALLOW_ORIGIN).map(|value| value.as_bytes().to_vec())
        };
        let some = access(ALL, "http://a:1,http://b:2");
        assert_eq!(allowed_origin(&some, "http://b:2"), Some(b"http://b:2".to_vec()));
        assert_eq!(allowed_origin(&some, "http://c:3"), None);
        assert_eq!(allowed_origin(&access(ALL, ALL), "http://c:3"), Some(b"*".to_vec()));
        assert_eq!(allowed_origin(&Access::default(), "http://c:3"), None);
    }

    #[test]
    fn only_listed_pages_may_call() {
        let (browser, socket) = ("user-agent: Mozilla/5.0", "upgrade: websocket");
        for (origins, headers, is_refused) in [
            ("", &[][..], false),
            ("", &[browser], false),
            ("", &["origin: http://a:1"], true),
            ("", &["origin: null"], true),
            ("", &["origin: http://a:1", "host: a:1"], true),
            ("", &["origin: http://a:1", socket, browser], true),
            ("", &["origin: http://a:1", socket], false),
            ("", &["origin: http://a:1", socket, "user-agent: Python/3.15"], false),
            ("*", &["origin: http://a:1", socket, browser], false),
            ("http://a:1", &["origin: http://a:1"], false),
            ("http://a:1", &["origin: http://a:2"], true),
            ("http://a:1", &["origin: https://a:1"], true),
            ("http://b:2,https://A:443", &["origin: https://a"], false),
            ("http://a:80", &["origin: http://a"], false),
            ("http://a:443", &["origin: http://a"], true),
        ] {
            let access = Access {
                origins: origins.split_terminator(',').map(str::to_owned).collect(),
                ..Access::default()
            };
            let header = |line: &&str| {
                let (name, value) = line.split_once(": ").expect("a header");
                (name.parse().expect("a name"), value.parse().expect("a value"))
            };
            let refusal = access.reject_foreign_page(&headers.iter().map(header).collect());
            assert_eq!(refusal.is_some(), is_refused, "--cors={origins}: {headers:?}");
        }
    }
}
