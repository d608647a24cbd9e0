//! Normalizes paths: `//health` and `/v3/./kv/range` are redirected to the clean path, as by etcd's
//! router, and escaped characters are decoded.

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use tonic::body::Body;

/// The redirect to the clean path, if the request has another one.
pub fn redirect<B>(request: &Request<B>) -> Option<Response<Body>> {
    let path = request.uri().path();
    let clean = clean(path);
    (clean != path).then(|| redirect_to(request, clean))
}

/// The redirect to another path with the same query. Only a `GET` gets a text with it.
pub fn redirect_to<B>(request: &Request<B>, path: impl Into<String>) -> Response<Body> {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = path.into() + &query;
    let text = match *request.method() {
        Method::GET => format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escaped(&location)),
        _ => String::new(),
    };
    let mut response =
        page_response(StatusCode::TEMPORARY_REDIRECT, "text/html; charset=utf-8", text);
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        response.headers_mut().remove(header::CONTENT_TYPE);
    }
    let location = HeaderValue::from_str(&location).expect("the path comes from a valid request");
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// A path with its escaped characters decoded.
pub fn decoded(path: &str) -> Cow<'_, str> {
    percent_decode_str(path).decode_utf8().unwrap_or(Cow::Borrowed(path))
}

/// Removes empty segments, `.` and `..`; a slash at the end stays.
pub fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/"))
}

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&#34;").replace('\'', "&#39;")
}

/// A response with a plain body.
pub fn page_response(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<String>,
) -> Response<Body> {
    let body = Body::new(http_body_util::Full::new(bytes::Bytes::from(body.into())));
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_clean_without_detours() {
        let table = [
            ("/", "/"),
            ("//", "/"),
            ("//health", "/health"),
            ("/health", "/health"),
            ("/livez/", "/livez/"),
            ("/v3/./kv//range", "/v3/kv/range"),
            ("/x/../v3/kv/range//", "/v3/kv/range/"),
            ("/../..", "/"),
            ("/.well-known", "/.well-known"),
        ];
        for (path, expected) in table {
            assert_eq!(clean(path), expected, "{path}");
        }
    }
}
