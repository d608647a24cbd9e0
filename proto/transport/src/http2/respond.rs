//! Sends the responses of calls.

use super::head::CallHead;
use crate::control::Unprocessed;
use crate::frequent::{KeepAliveCall, KvOutput};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::Body as HttpBody;
use keel_host::http_date;
use keel_http2::{ErrorCode, Http2Connection, StreamKey};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::{Code, Status};

/// The header block of a response with a gRPC message: status 200 and the content type.
const MESSAGE_HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";
/// The trailers after it.
const MESSAGE_TRAILERS: &[u8] = b"\0\x0bgrpc-status\x010";

/// The response of a call that is not a frequent one.
pub(super) enum HttpResponse {
    Awaited(Pin<Box<dyn Future<Output = Response<Body>>>>),
    Begun(Body),
}

/// Sends the response of a frequent call. Returns the body of a large one, of which it has sent the headers.
pub(super) fn respond_kv(
    connection: &mut Http2Connection<CallHead>,
    key: StreamKey,
    result: Result<KvOutput, Status>,
) -> Option<Body> {
    match result {
        Ok(KvOutput::Small(response, length)) => {
            let write = |out: &mut Vec<u8>| response.write(length, out);
            connection.respond_whole(key, MESSAGE_HEAD, length, write, MESSAGE_TRAILERS);
        }
        Ok(KvOutput::Large(body)) => {
            begin_messages(connection, key);
            return Some(body);
        }
        Err(status) => refuse(connection, key, status),
    }
    None
}

/// Sends a response that has only a status.
pub(super) fn refuse(connection: &mut Http2Connection<CallHead>, key: StreamKey, status: Status) {
    let response = status.into_http::<()>();
    connection.respond(key, response.status(), response.headers(), true);
}

/// Sends the headers before a stream of gRPC messages.
pub(super) fn begin_messages(connection: &mut Http2Connection<CallHead>, key: StreamKey) {
    let kind = (header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    connection.respond(key, StatusCode::OK, &HeaderMap::from_iter([kind]), false);
}

/// Sends the responses to keep-alives as far as there are any; returns whether the call is over.
pub(super) fn respond_keep_alives(
    connection: &mut Http2Connection<CallHead>,
    key: StreamKey,
    call: &mut dyn KeepAliveCall,
    cx: &mut Context<'_>,
) -> bool {
    while connection.has_sent_all(key) {
        match call.poll(cx) {
            Poll::Pending => break,
            Poll::Ready(Ok(response)) => {
                let length = response.framed_len();
                connection.send_with(key, length, |out| response.write(length, out));
            }
            Poll::Ready(Err(status)) => {
                let mut trailers = HeaderMap::new();
                match status.add_header(&mut trailers) {
                    Ok(()) => connection.finish(key, Some(&trailers)),
                    Err(_) => connection.reset(key, ErrorCode::Internal),
                }
                return true;
            }
        }
    }
    false
}

/// Sends as much of a response as there is; returns whether it is complete.
pub(super) fn respond(
    connection: &mut Http2Connection<CallHead>,
    key: StreamKey,
    response: &mut HttpResponse,
    cx: &mut Context<'_>,
    complete: impl Fn(&mut Response<Body>),
) -> bool {
    loop {
        let body = match response {
            HttpResponse::Awaited(awaited) => {
                let Poll::Ready(mut answer) = awaited.as_mut().poll(cx) else { return false };
                if let Some(&Unprocessed { drains_connection }) = answer.extensions().get() {
                    if drains_connection {
                        connection.shut_down();
                    }
                    connection.reset(key, ErrorCode::RefusedStream);
                    return true;
                }
                complete(&mut answer);
                let ends = answer.body().is_end_stream();
                connection.respond(key, answer.status(), answer.headers(), ends);
                if ends {
                    return true;
                }
                *response = HttpResponse::Begun(answer.into_body());
                continue;
            }
            HttpResponse::Begun(body) => body,
        };
        if !connection.has_sent_all(key) {
            return false;
        }
        match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Pending => return false,
            Poll::Ready(None) => {
                connection.finish(key, None);
                return true;
            }
            Poll::Ready(Some(Err(status))) => {
                // Within a message no trailers can say so. gRPC's clients take this code for `Unavailable`.
                let may_retry = status.code() == Code::Unavailable;
                let code = if may_retry { ErrorCode::RefusedStream } else { ErrorCode::Internal };
                connection.reset(key, code);
                return true;
            }
            Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) => {
                    let ends = body.is_end_stream();
                    connection.send(key, data, ends);
                    if ends {
                        return true;
                    }
                }
                Err(frame) => {
                    connection.finish(key, frame.trailers_ref());
                    return true;
                }
            },
        }
    }
}

/// Adds the length of the body, and to a page the date.
pub(super) fn complete_headers(response: &mut Response<Body>, unix: Option<Duration>) {
    let length = response.body().size_hint().exact().filter(|_| !response.body().is_end_stream());
    let headers = response.headers_mut();
    if let Some(length) = length {
        headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let kind = headers.get(header::CONTENT_TYPE);
    let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if let Some(date) = unix.filter(|_| !is_grpc).and_then(http_date) {
        headers.entry(header::DATE).or_insert(date);
    }
}

/// The response to a `HEAD` request, which has the headers of one with a body.
pub(super) fn without_body(mut response: Response<Body>) -> Response<Body> {
    complete_headers(&mut response, None);
    response.map(|_| Body::empty())
}
