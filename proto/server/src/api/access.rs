//! Access to the HTTP pages and the JSON gateway: checks the Host header against the server's names
//! and answers the CORS questions of browsers. gRPC needs neither.

use super::pages::text;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN,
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
    /// The origins of web pages that may read the responses.
    pub origins: Vec<String>,
    /// Whether the JSON gateway is enabled (`--enable-grpc-gateway`).
    pub gateway: bool,
}

impl Default for Access {
    fn default() -> Access {
        Access { hosts: vec![ALL.to_owned()], origins: vec![ALL.to_owned()], gateway: true }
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

    /// Sets the CORS headers, which tell a browser whether the requesting page may read the
    /// response.
    pub(super) fn set_cors_headers(&self, asked: &HeaderMap, answer: &mut HeaderMap) {
        let origin = if self.origins.iter().any(|one| one == ALL) {
            Some(HeaderValue::from_static(ALL))
        } else {
            let listed = |origin: &&HeaderValue| self.origins.iter().any(|one| *origin == one);
            asked.get(ORIGIN).filter(listed).cloned()
        };
        let Some(origin) = origin else { return };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let headers = HeaderValue::from_static("accept, content-type, authorization");
        answer.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
        answer.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        answer.insert(ACCESS_CONTROL_ALLOW_HEADERS, headers);
    }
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
        assert_eq!(allowed_origin(&Access::default(), "http://c:3"), Some(b"*".to_vec()));
    }
}
