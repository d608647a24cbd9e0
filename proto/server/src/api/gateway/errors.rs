//! A call's error as JSON.

use crate::api::{Services, page_response};
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

/// Which fields an error has. etcd 3.6 has dropped some on which clients such as Patroni rely, so a cluster
/// keeps them until its version rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorFormat {
    Current,
    /// The current fields, and those of etcd 3.5.
    WithLegacyFields,
}

impl ErrorFormat {
    pub(super) fn of(services: &Services) -> ErrorFormat {
        match services.context().handle.latest().cluster.version.starts_with("3.5.") {
            true => ErrorFormat::WithLegacyFields,
            false => ErrorFormat::Current,
        }
    }

    /// The response of a call that fails before its first message.
    pub(super) fn response(self, status: &Status, streams: bool) -> Response<Body> {
        let code = http_status(status);
        let text = if streams { self.line(status) } else { self.value(status) };
        let mut response = page_response(code, "application/json", text);
        if code == StatusCode::UNAUTHORIZED && !streams {
            let why = HeaderValue::from_str(status.message()).ok();
            response.headers_mut().extend(why.map(|why| (header::WWW_AUTHENTICATE, why)));
        }
        response
    }

    /// The error of a unary call.
    fn value(self, status: &Status) -> String {
        let mut error = current_fields(status);
        if self == ErrorFormat::WithLegacyFields {
            error["error"] = status.message().into();
        }
        error.to_string()
    }

    /// The last line of a stream.
    pub(super) fn line(self, status: &Status) -> String {
        let mut error = current_fields(status);
        if self == ErrorFormat::WithLegacyFields {
            let http = match status.code() {
                Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
                _ => http_status(status),
            };
            error["grpc_code"] = (status.code() as i32).into();
            error["http_code"] = http.as_u16().into();
            error["http_status"] = http.canonical_reason().into();
        }
        format!("{}\n", json!({"error": error}))
    }
}

fn current_fields(status: &Status) -> Value {
    json!({"code": status.code() as i32, "message": status.message()})
}

fn http_status(status: &Status) -> StatusCode {
    let code = match status.code() {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(code).expect("the table has valid HTTP status codes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_3_5_are_added_to_the_current_ones() {
        let status = Status::unavailable("a");
        let both = |format: ErrorFormat| {
            let texts = [format.value(&status), format.line(&status)];
            texts.map(|text| text.parse::<Value>().expect("JSON"))
        };
        let current = json!({"code": 14, "message": "a"});
        assert_eq!(both(ErrorFormat::Current), [current.clone(), json!({"error": current})]);
        let unary = json!({"code": 14, "message": "a", "error": "a"});
        let line = json!({"error": {
            "code": 14, "message": "a",
            "grpc_code": 14, "http_code": 503, "http_status": "Service Unavailable",
        }});
        assert_eq!(both(ErrorFormat::WithLegacyFields), [unary, line]);
    }
}
