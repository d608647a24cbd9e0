//! The bodies of peers' requests, and the responses to them.

use crate::api::page_response;
use bytes::{Buf, Bytes};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body as HttpBody;
use http_body_util::{BodyExt, Full, Limited};
use std::pin::Pin;
use thiserror::Error;
use tonic::body::Body;
use tonic::codegen::StdError;

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
pub(super) const JSON: &str = "application/json";
const PROTOBUF: &str = "application/protobuf";

/// An error response to a peer.
#[derive(Debug, Error)]
#[error("{text}")]
pub(super) struct RequestError {
    pub(super) status: StatusCode,
    pub(super) text: String,
}

impl RequestError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> RequestError {
        RequestError { status, text: text.into() }
    }
}

impl From<(StatusCode, &str)> for RequestError {
    fn from((status, text): (StatusCode, &str)) -> RequestError {
        RequestError::new(status, text)
    }
}

/// The next bytes of a body; `None` at its end.
pub(super) async fn next_bytes<B>(body: &mut Pin<Box<B>>) -> Result<Option<Bytes>, String>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    loop {
        match body.frame().await {
            None => return Ok(None),
            Some(Err(error)) => return Err(error.into().to_string()),
            Some(Ok(frame)) => {
                if let Ok(mut data) = frame.into_data() {
                    let len = data.remaining();
                    return Ok(Some(data.copy_to_bytes(len)));
                }
            }
        }
    }
}

/// The whole body, if it is within the limit and complete.
pub(super) async fn collect<B>(request: Request<B>, most: usize) -> Option<Bytes>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let body = Limited::new(request.into_body(), most);
    Some(Box::pin(body.collect()).await.ok()?.to_bytes())
}

pub(super) fn method<B>(request: &Request<B>, wanted: Method) -> Result<(), RequestError> {
    if request.method() == wanted {
        return Ok(());
    }
    Err(RequestError::new(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"))
}

pub(super) fn forbidden(text: &str) -> Response<Body> {
    page_response(StatusCode::FORBIDDEN, JSON, format!("{{\"message\":\"{text}\"}}"))
}

pub(super) fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

pub(super) fn protobuf(bytes: Vec<u8>) -> Response<Body> {
    let body = Body::new(Full::new(Bytes::from(bytes)));
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(PROTOBUF));
    response
}
