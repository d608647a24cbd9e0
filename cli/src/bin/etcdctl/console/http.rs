//! The console's HTTP server. A browser sends requests of any page to any address, so each call needs
//! the secret that only this run's address has.

use super::api::Api;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use keel_tools::exit::ExitError;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use secrecy::{ExposeSecret, SecretString};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpListener;

/// The page and what it consists of: path, type and text.
const FILES: [(&str, &str, &str); 10] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/common.js", SCRIPT, include_str!("page/common.js")),
    ("/text.js", SCRIPT, include_str!("page/text.js")),
    ("/cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("/space.js", SCRIPT, include_str!("page/space.js")),
    ("/tree.js", SCRIPT, include_str!("page/tree.js")),
    ("/key.js", SCRIPT, include_str!("page/key.js")),
    ("/lists.js", SCRIPT, include_str!("page/lists.js")),
];
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// What browsers have to know: the page runs only its own script, and no other page may show it.
const HEADERS: [(header::HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The maximum size of a request: a value in base64 beside its key.
const REQUEST_MAX: usize = 16 * 1024 * 1024;
/// How long a connection may take for the head of a request.
const PATIENCE: Duration = Duration::from_secs(30);

/// What all connections share.
pub(super) struct Console {
    pub(super) secret: SecretString,
    pub(super) api: Api,
}

/// 32 random bytes as text.
pub(super) fn secret() -> Result<SecretString, ExitError> {
    let mut bytes = [0; 32];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| ExitError::new("the system has no random numbers"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes).into())
}

/// Serves connections for ever.
pub(super) async fn serve(listener: TcpListener, console: Rc<Console>) -> Result<(), ExitError> {
    loop {
        let (stream, _) = listener.accept().await?;
        let console = Rc::clone(&console);
        let service = service_fn(move |request| {
            let console = Rc::clone(&console);
            async move { Ok::<_, Infallible>(answer(&console, request).await) }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(PATIENCE);
        // A browser may end a connection at any time.
        tokio::task::spawn_local(async move {
            drop(http.serve_connection(TokioIo::new(stream), service).await)
        });
    }
}

async fn answer(console: &Console, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let path = request.uri().path().to_owned();
    if let Some(refusal) =
        refusal(request.method(), &path, request.headers(), console.secret.expose_secret())
    {
        return refusal.response();
    }
    if let Some((_, kind, text)) = FILES.iter().find(|(file, ..)| *file == path) {
        return response(StatusCode::OK, kind, Bytes::from_static(text.as_bytes()));
    }
    let done = match Limited::new(request.into_body(), REQUEST_MAX).collect().await {
        Ok(body) => match serde_json::from_slice(&body.to_bytes()) {
            Ok(arguments) => console.api.call(&path, &arguments).await,
            Err(error) => Err(ExitError::new(format!("the request is not valid JSON: {error}"))),
        },
        Err(error) => Err(ExitError::new(error.to_string())),
    };
    match done {
        Ok(done) => json_response(StatusCode::OK, &done),
        Err(failed) => json_response(StatusCode::BAD_GATEWAY, &json!({ "error": failed.line })),
    }
}

/// Why a request is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestRefusal {
    /// The browser was led here by a name that is not this machine's.
    Host,
    Origin,
    Secret,
    Method,
}

impl RequestRefusal {
    fn response(self) -> Response<Full<Bytes>> {
        let (status, why) = match self {
            RequestRefusal::Host => {
                (StatusCode::FORBIDDEN, "open the console as localhost or 127.0.0.1")
            }
            RequestRefusal::Origin => {
                (StatusCode::FORBIDDEN, "another page may not use the console")
            }
            RequestRefusal::Secret => {
                (StatusCode::UNAUTHORIZED, "open the whole address that etcdctl console printed")
            }
            RequestRefusal::Method => (StatusCode::METHOD_NOT_ALLOWED, "calls are POST requests"),
        };
        json_response(status, &json!({ "error": why }))
    }
}

/// Checks who asks. The files have no secrets; calls need this run's.
fn refusal(
    method: &Method,
    path: &str,
    headers: &HeaderMap,
    secret: &str,
) -> Option<RequestRefusal> {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let host = text(header::HOST).unwrap_or_default();
    if !is_loopback(host) {
        return Some(RequestRefusal::Host);
    }
    if headers.contains_key(header::ORIGIN)
        && text(header::ORIGIN).and_then(|origin| origin.strip_prefix("http://")) != Some(host)
    {
        return Some(RequestRefusal::Origin);
    }
    if FILES.iter().any(|(file, ..)| *file == path) {
        return (method != Method::GET).then_some(RequestRefusal::Method);
    }
    if method != Method::POST {
        return Some(RequestRefusal::Method);
    }
    let sent = text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    // Comparing digests takes the same time however much of the secret is right.
    let hash = |text: &str| digest(&SHA256, text.as_bytes());
    let equal = hash(sent.unwrap_or_default()).as_ref() == hash(secret).as_ref();
    (!equal).then_some(RequestRefusal::Secret)
}

/// Whether a `Host` header names this machine. The port may be another one: of a tunnel.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    matches!(name, "127.0.0.1" | "localhost" | "[::1]")
}

fn json_response(status: StatusCode, value: &Value) -> Response<Full<Bytes>> {
    response(status, "application/json", value.to_string().into())
}

fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([(header::CONTENT_TYPE, kind)]) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_page_of_this_run_is_served() {
        let call = ("POST", "/cluster");
        for ((method, path), host, origin, secret, expected) in [
            (call, "127.0.0.1:4000", "http://127.0.0.1:4000", "Bearer s", None),
            (call, "localhost:80", "", "Bearer s", None),
            (call, "[::1]", "http://[::1]", "Bearer s", None),
            (
                call,
                "127.0.0.1:4000",
                "http://127.0.0.1:4000",
                "Bearer",
                Some(RequestRefusal::Secret),
            ),
            (
                call,
                "127.0.0.1:4000",
                "http://127.0.0.1:4000",
                "Bearer t",
                Some(RequestRefusal::Secret),
            ),
            (call, "127.0.0.1:4000", "", "", Some(RequestRefusal::Secret)),
            (
                call,
                "127.0.0.1:4000",
                "http://127.0.0.1:80",
                "Bearer s",
                Some(RequestRefusal::Origin),
            ),
            (call, "127.0.0.1:4000", "null", "Bearer s", Some(RequestRefusal::Origin)),
            (
                call,
                "evil.example:4000",
                "http://evil.example:4000",
                "Bearer s",
                Some(RequestRefusal::Host),
            ),
            (call, "127.0.0.1.evil.example", "", "Bearer s", Some(RequestRefusal::Host)),
            (call, "", "", "Bearer s", Some(RequestRefusal::Host)),
            (("GET", "/cluster"), "localhost:1", "", "Bearer s", Some(RequestRefusal::Method)),
            (("GET", "/"), "localhost:1", "", "", None),
            (("GET", "/main.js"), "evil.example", "", "", Some(RequestRefusal::Host)),
            (("POST", "/"), "localhost:1", "", "", Some(RequestRefusal::Method)),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in
                [(header::HOST, host), (header::ORIGIN, origin), (header::AUTHORIZATION, secret)]
            {
                if !value.is_empty() {
                    headers.insert(name, HeaderValue::from_static(value));
                }
            }
            let method = method.parse().expect("a method");
            let refused = refusal(&method, path, &headers, "s");
            assert_eq!(refused, expected, "{method} {path} for {host} from {origin}: {secret}");
        }
    }
}
