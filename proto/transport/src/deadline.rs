//! Deadlines of clients: the header `grpc-timeout`, enforced as gRPC's transport does.

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Request, Response};
use http_body::{Frame, SizeHint};
use keel_core::Instant;
use keel_host::{AnyTime, Time, TimedOut};
use keel_wire::messages::grpc_call::is_grpc;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::{Code, Status};

/// The message of Go's context when its deadline is exceeded.
const OVER: &str = "context deadline exceeded";

/// The header with a call's timeout.
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The digits that gRPC allows in a timeout.
const DIGITS: usize = 8;

/// Handles a request within the timeout in its headers. A JSON call only gets the clock with it:
/// the timeout is applied where it becomes a gRPC call, so that the client gets the error as JSON.
pub(crate) async fn respond_within_timeout<T: Time, B, A, F>(
    time: T,
    mut request: Request<B>,
    answer: A,
) -> Response<Body>
where
    A: FnOnce(Request<B>) -> F,
    F: Future<Output = Response<Body>>,
{
    if !is_grpc(request.headers()) {
        request.extensions_mut().insert(AnyTime::of(time));
        return answer(request).await;
    }
    let Some(value) = request.headers().get(TIMEOUT) else { return answer(request).await };
    let text = value.to_str().unwrap_or_default();
    match parse(text, DIGITS) {
        Some(Duration::ZERO) => exceeded().into_http(),
        Some(span) => within(time, span, answer(request)).await,
        None => Status::internal(format!("malformed grpc-timeout: {text:?}")).into_http(),
    }
}

/// The timeout in a call's headers.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Malformed> {
    let Some(value) = headers.get(TIMEOUT) else { return Ok(None) };
    value.to_str().ok().and_then(|text| parse(text, DIGITS)).map(Some).ok_or(Malformed)
}

/// The error of a call whose deadline has passed.
pub(crate) fn exceeded() -> Status {
    Status::deadline_exceeded(OVER)
}

/// A timeout that is none.
#[derive(Clone, Copy, Debug)]
pub struct Malformed;

/// Runs a call with one response within a timeout.
pub(crate) fn call_within<T: Time, R: 'static>(
    time: T,
    span: Duration,
    call: Pin<Box<dyn Future<Output = Result<R, Status>>>>,
) -> Pin<Box<dyn Future<Output = Result<R, Status>>>> {
    Box::pin(
        async move { time.within(span, call).await.unwrap_or_else(|TimedOut| Err(exceeded())) },
    )
}

/// Runs a part of a call within what is left of its timeout, and deducts the time that it took.
pub async fn spend<R>(
    time: &AnyTime,
    left: &mut Duration,
    part: impl Future<Output = Result<R, Status>>,
) -> Result<R, Status> {
    // A deadline beyond the clock's range is none.
    if u64::try_from(left.as_nanos()).is_err() {
        return part.await;
    }
    let begun = time.now();
    let result = time.within(*left, part).await;
    *left = left.saturating_sub(time.now().since(begun));
    result.unwrap_or_else(|TimedOut| Err(exceeded()))
}

/// The timeout of a JSON call, which may have any number of digits; zero is no timeout.
pub fn json_call_timeout(head: &Parts) -> Result<Option<(AnyTime, Duration)>, Status> {
    let time = head.extensions.get::<AnyTime>();
    let Some((time, value)) = time.zip(head.headers.get(TIMEOUT)) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let span = parse(text, usize::MAX)
        .ok_or_else(|| Status::invalid_argument(format!("invalid grpc-timeout: {text}")))?;
    Ok((!span.is_zero()).then(|| (time.clone(), span)))
}

/// Runs a call within a timeout, which covers its response's headers and then its stream.
pub async fn within<T: Time>(
    time: T,
    span: Duration,
    call: impl Future<Output = Response<Body>>,
) -> Response<Body> {
    // A deadline beyond the clock's range is none.
    if u64::try_from(span.as_nanos()).is_err() {
        return call.await;
    }
    let end = time.now().after(span);
    match time.within(span, call).await {
        Ok(response) => response
            .map(|body| Body::new(DeadlineBody { time, body, end, sleep: None, over: false })),
        Err(TimedOut) => exceeded().into_http(),
    }
}

/// Parses digits and a unit.
fn parse(text: &str, most: usize) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > most || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count.saturating_mul(3600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// A response's body that ends with `DEADLINE_EXCEEDED` at the deadline.
struct DeadlineBody<T: Time> {
    time: T,
    body: Body,
    end: Instant,
    /// Created when the body first has to wait: most responses are complete at once.
    sleep: Option<Pin<Box<T::Sleep>>>,
    over: bool,
}

impl<T: Time> http_body::Body for DeadlineBody<T> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.over {
            return Poll::Ready(None);
        }
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        let bounded = &mut *self;
        let sleep = || Box::pin(bounded.time.sleep_until(bounded.end));
        let sleep = bounded.sleep.get_or_insert_with(sleep);
        if sleep.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        self.over = true;
        // Drops the stream, so that its owner learns that nothing reads it any more.
        self.body = Body::empty();
        let mut trailers = HeaderMap::new();
        let status = Status::new(Code::DeadlineExceeded, OVER);
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.over || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        let table = [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("4999m", Some(Duration::from_millis(4999))),
            ("7u", Some(Duration::from_micros(7))),
            ("0n", Some(Duration::ZERO)),
            ("", None),
            ("S", None),
            ("5", None),
            ("5s", None),
            ("-1S", None),
            ("+1S", None),
            ("123456789S", None),
            ("1é", None),
        ];
        for (text, expected) in table {
            assert_eq!(parse(text, DIGITS), expected, "{text}");
        }
    }
}
