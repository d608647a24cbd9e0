//! Requests from decoded header fields, and the header blocks of responses.

use super::hpack::{self, Field, Name};
use http::header::{CONNECTION, CONTENT_LENGTH, HeaderName, TE, TRANSFER_ENCODING, UPGRADE};
use http::uri::{Authority, Parts, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};

/// The largest headers of a request, in bytes. A signed token can be long; etcd accepts 16 MiB, which
/// no token needs.
pub(super) const FIELDS_MAX: usize = 1024 * 1024;

/// The most headers of a request. A [`HeaderMap`] panics at 24,577 names, and services add some.
const HEADERS_MAX: usize = 16 * 1024;

/// Headers of HTTP/1.1 that belong to a connection, which HTTP/2 does not allow.
const OF_CONNECTION: [HeaderName; 5] = [
    CONNECTION,
    TRANSFER_ENCODING,
    UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// Why the fields make no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BadHead {
    Malformed,
    TooLarge,
}

/// The fields of a request or of its trailers, as they are decoded.
#[derive(Debug, Default)]
pub(super) struct RequestFields {
    method: Option<Method>,
    scheme: Option<Scheme>,
    path: Option<PathAndQuery>,
    /// `Some(None)` if it is no valid host. etcd accepts any: clients of its release 3.5.0 send
    /// `#initially=[127.0.0.1:2379]`, and C clients with several addresses send all of them.
    authority: Option<Option<Authority>>,
    headers: HeaderMap,
    size: usize,
    is_malformed: bool,
}

impl RequestFields {
    pub(super) fn add(&mut self, field: Field) {
        self.size += field.size();
        if self.size > FIELDS_MAX || self.is_malformed {
            return;
        }
        self.is_malformed = self.read(field).is_none();
    }

    /// Reads a field; `None` if it is malformed.
    fn read(&mut self, Field { name, value }: Field) -> Option<()> {
        let name = match name {
            Name::Header(name) => name,
            // These come first, and once.
            _ if !self.headers.is_empty() => return None,
            Name::Method => return set(&mut self.method, Method::from_bytes(&value).ok()?),
            Name::Scheme => return set(&mut self.scheme, Scheme::try_from(&value[..]).ok()?),
            Name::Path if value.is_empty() => return None,
            Name::Path => {
                return set(&mut self.path, PathAndQuery::from_maybe_shared(value).ok()?);
            }
            Name::Authority => {
                return set(&mut self.authority, Authority::from_maybe_shared(value).ok());
            }
            Name::Invalid(_) => return None,
        };
        if OF_CONNECTION.contains(&name) || name == TE && value != "trailers" {
            return None;
        }
        self.headers.append(name, HeaderValue::from_maybe_shared(value).ok()?);
        if self.headers.len() > HEADERS_MAX {
            self.size = FIELDS_MAX + 1;
        }
        Some(())
    }

    /// The request.
    pub(super) fn request(self) -> Result<Request<()>, BadHead> {
        if self.size > FIELDS_MAX {
            return Err(BadHead::TooLarge);
        }
        let (Some(method), Some(scheme), Some(path), false) =
            (self.method, self.scheme, self.path, self.is_malformed)
        else {
            return Err(BadHead::Malformed);
        };
        let uri = match self.authority.flatten() {
            Some(authority) => {
                let mut parts = Parts::default();
                parts.scheme = Some(scheme);
                parts.authority = Some(authority);
                parts.path_and_query = Some(path);
                Uri::from_parts(parts).map_err(|_| BadHead::Malformed)?
            }
            None => Uri::from(path),
        };
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (method, uri);
        *request.headers_mut() = self.headers;
        Ok(request)
    }

    /// Checks the fields after a request's body, which no service reads.
    pub(super) fn are_trailers(&self) -> bool {
        let pseudo = self.method.is_some()
            || self.scheme.is_some()
            || self.path.is_some()
            || self.authority.is_some();
        !pseudo && !self.is_malformed
    }
}

fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// The length of the body that a request's headers announce.
pub(super) fn announced_length(headers: &HeaderMap) -> Result<Option<u64>, BadHead> {
    let Some(value) = headers.get(CONTENT_LENGTH) else { return Ok(None) };
    let length = value.to_str().ok().and_then(|length| length.parse().ok());
    length.map(Some).ok_or(BadHead::Malformed)
}

/// The header block of a response.
pub(super) fn response(status: StatusCode, headers: &HeaderMap) -> Vec<u8> {
    let mut block = Vec::with_capacity(64);
    hpack::write_status(&mut block, status);
    write(&mut block, headers);
    block
}

/// The header block of trailers.
pub(super) fn trailers(headers: &HeaderMap) -> Vec<u8> {
    let mut block = Vec::with_capacity(64);
    write(&mut block, headers);
    block
}

fn write(block: &mut Vec<u8>, headers: &HeaderMap) {
    for (name, value) in headers.iter().filter(|(name, _)| !OF_CONNECTION.contains(name)) {
        hpack::write(block, name.as_str(), value.as_bytes());
    }
}
