//! etcd's JSON gateway: a `POST` below `/v3/` is the gRPC call that its path stands for.
//!
//! ```text
//!   POST /v3/kv/put {"key":..} ─► messages ─► Services::call ─► response: one JSON value
//!                                                           └─► lines: one value per line
//! ```
//!
//! The same calls can be made over WebSocket: see `websocket`.
//!
//! Messages are converted by reflection on the schema, so nothing here depends on any of them.

use super::pieces::PIECE_BYTES;
use super::size_limits::SizeLimit;
use super::{GRPC_OVERHEAD, RequestBody, Services, drain_body, paths};
use crate::admission::{Account, Grant};
use crate::{deadline, rpcs};
use bytes::Bytes;
use conversion::{CUT_OFF, FRAME, frame, is_refusal, parse_whole_body, to_json, too_large};
use errors::ErrorFormat;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, header};
use http_body::Body as HttpBody;
use http_body_util::BodyExt;
use keel_host::AnyTime;
use large::JsonConverter;
use lines::ResponseLines;
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use requests::RequestMessages;
use routes::{OLD_ROOT, ROOT, route};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::StdError;

mod conversion;
mod errors;
mod json;
mod large;
mod lines;
mod requests;
mod routes;
mod upload;
mod websocket;

pub(super) use routes::is_gateway_path;
pub(crate) use websocket::WebSocketCall;

/// The largest message that is converted to JSON, which is several times as long.
const JSON_SOURCE_MAX: usize = 1 << 30;

/// Headers with this prefix are passed to the call, without it.
const METADATA: &str = "grpc-metadata-";

/// Answers a request below `/v3/`, if access to the pages is allowed.
pub(super) async fn answer(services: &Services, request: Request<RequestBody>) -> Response<Body> {
    let access = &services.context().info.access;
    let refusal = access.reject_unknown_host(&request);
    if let Some(refusal) = refusal.or_else(|| access.reject_foreign_page(request.headers())) {
        drain_body(request.into_body()).await;
        return refusal;
    }
    let headers = request.headers().clone();
    let mut response = match preflight_or_redirect(&request) {
        Some(response) => {
            drain_body(request.into_body()).await;
            response
        }
        None => match websocket::switch(services, &request) {
            Some(response) => response,
            None => dispatch_json_call(services, request).await,
        },
    };
    access.set_cors_headers(&headers, response.headers_mut());
    response
}

/// Responses that need no call: to a browser's CORS preflight, and redirects to the clean path.
fn preflight_or_redirect<B>(request: &Request<B>) -> Option<Response<Body>> {
    if request.method() == Method::OPTIONS {
        // A browser's CORS preflight.
        return Some(Response::new(Body::empty()));
    }
    let path = request.uri().path();
    if path == ROOT.trim_end_matches('/') {
        return Some(paths::redirect_to(request, ROOT));
    }
    // As in etcd, a path of an old client is redirected to one of today.
    let path = path.strip_prefix(OLD_ROOT).map_or(path.into(), |rest| format!("{ROOT}{rest}"));
    let clean = paths::clean(&path);
    (clean != path).then(|| paths::redirect_to(request, clean))
}

/// Makes the call that a path stands for.
async fn dispatch_json_call<B>(services: &Services, request: Request<B>) -> Response<Body>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let error_response =
        |status: &Status, streams| ErrorFormat::of(services).response(status, streams);
    let (head, body) = request.into_parts();
    let Some(method) = route(&paths::decoded(head.uri.path())) else {
        drain_body(body).await;
        return error_response(&Status::not_found("Not Found"), false);
    };
    if head.method != Method::POST {
        drain_body(body).await;
        return error_response(&Status::unimplemented("Method Not Allowed"), false);
    }
    // Before the call is made there is no stream, so a refusal is a plain response.
    let mut granted = match deadline::json_call_timeout(&head) {
        Ok(granted) => granted,
        Err(status) => {
            drain_body(body).await;
            return error_response(&status, false);
        }
    };
    let received = messages(services, &method, &head, body);
    let received = match &mut granted {
        Some((time, left)) => deadline::spend(time, left, received).await,
        None => received.await,
    };
    let (messages, memory) = match received {
        Ok(received) => received,
        Err(status) => return error_response(&status, false),
    };
    let answered = call_and_encode(services, &method, &head, messages, granted).await;
    let answered = answered.map(|response| response.map(|body| holding(body, memory)));
    answered.unwrap_or_else(|status| error_response(&status, method.is_server_streaming()))
}

/// A body that keeps the memory of its request until it is sent.
fn holding(body: Body, memory: Option<[Grant; 2]>) -> Body {
    Body::new(body.map_err(move |status| {
        let _until_dropped = &memory;
        status
    }))
}

fn account(head: &Parts) -> Account {
    head.extensions.get().cloned().unwrap_or_default()
}

/// Converts the request's JSON to the call's messages. Also returns the memory that the call keeps.
async fn messages<B>(
    services: &Services,
    method: &MethodDescriptor,
    head: &Parts,
    body: B,
) -> Result<(Body, Option<[Grant; 2]>), Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    let (most, account) = (request_limit(services), account(head));
    if let Err(overloaded) = account.check_admitted() {
        drain_body(body).await;
        return Err(overloaded.into());
    }
    if method.is_client_streaming() {
        let messages = RequestMessages::new(body, method.input(), most, account.admit_call(0)?);
        return Ok((Body::new(messages), None));
    }
    let received = upload::receive(body, most, &account, head.extensions.get()).await;
    if received.as_ref().is_err_and(|why| why.message() == too_large().message()) {
        services.context().log_exceeded(SizeLimit::RequestBytes);
    }
    let (text, memory) = received?;
    let message = http_body_util::Full::new(frame(&parse_whole_body(&method.input(), &text)?)?);
    // Other calls may wait for other clients, which nobody may do with a grant.
    Ok((Body::new(message), (method.parent_service().full_name() == rpcs::KV).then_some(memory)))
}

/// The largest request, in bytes: the call has a limit of its own, and JSON is at least a third
/// longer.
fn request_limit(services: &Services) -> usize {
    2 * (services.context().info.request_bytes + GRPC_OVERHEAD)
}

/// Makes the call within its timeout, and converts its response to JSON.
async fn call_and_encode(
    services: &Services,
    method: &MethodDescriptor,
    head: &Parts,
    messages: Body,
    granted: Option<(AnyTime, Duration)>,
) -> Result<Response<Body>, Status> {
    let mut request = Request::new(RequestBody::Right(messages));
    *request.method_mut() = Method::POST;
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    *request.uri_mut() = path.parse().expect("names are words");
    *request.headers_mut() = metadata(&head.headers);
    let account = account(head);
    // The certificate's name stays behind: browsers and reverse proxies show theirs on behalf of anybody.
    request.extensions_mut().insert(account.clone());
    let call = services.call(request);
    let answer = match granted {
        Some((time, span)) => deadline::within(time, span, call).await,
        None => call.await,
    };
    let (head, body) = answer.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers).filter(is_refusal) {
        return Err(status);
    }
    let output = method.output();
    let body = if method.is_server_streaming() {
        match ResponseLines::begin(body, output, account, ErrorFormat::of(services)).await? {
            Some(lines) => lines,
            None => return Ok(Response::new(Body::empty())),
        }
    } else {
        single_value(body, output, account).await?
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response.headers_mut().insert(CALL_TYPE, GRPC);
    Ok(response)
}

/// Converts the one message of a response. A large one is converted as the client takes it.
async fn single_value(
    mut body: Body,
    kind: MessageDescriptor,
    account: Account,
) -> Result<Body, Status> {
    let mut received = Vec::new();
    let status = loop {
        match body.frame().await.transpose()?.map(|frame| frame.into_data()) {
            Some(Ok(data)) => received.extend_from_slice(&data),
            Some(Err(frame)) => break frame.trailers_ref().and_then(Status::from_header_map),
            None => break None,
        }
        if let Some(([_, len @ ..], first)) = received.split_first_chunk::<FRAME>()
            && let len = u32::from_be_bytes(*len) as usize
            && len > PIECE_BYTES
        {
            if len > JSON_SOURCE_MAX {
                let why =
                    format!("the response is too large for JSON ({len} vs. {JSON_SOURCE_MAX})");
                return Err(Status::resource_exhausted(why));
            }
            return Ok(JsonConverter::new(kind, len, first).into_body(body, account));
        }
    };
    // A response that was cut off must not look like an empty one.
    let status = status.ok_or_else(|| Status::internal(CUT_OFF))?;
    if is_refusal(&status) {
        return Err(status);
    }
    let message = Bytes::from(received.split_off(FRAME.min(received.len())));
    Ok(Body::new(http_body_util::Full::new(Bytes::from(to_json(&kind, message)?))))
}

/// The metadata of the call, from a request's headers.
fn metadata(asked: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in asked {
        let named = name.as_str().strip_prefix(METADATA);
        if let Some(Ok(name)) = named.map(str::parse::<HeaderName>) {
            headers.append(name, value.clone());
        }
    }
    if let Some(token) = asked.get(header::AUTHORIZATION) {
        headers.insert(header::AUTHORIZATION, token.clone());
    }
    headers.insert(header::CONTENT_TYPE, GRPC);
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    headers
}

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The content type of the gRPC response, which etcd passes on, too.
const CALL_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
