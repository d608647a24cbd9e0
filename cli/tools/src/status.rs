//! The errors of calls, in grpc-go's words.

use crate::exit::ExitError;
use tonic::{Code, Status};

impl From<Status> for ExitError {
    /// A server's message is shown as it is; other errors have their gRPC code.
    fn from(status: Status) -> ExitError {
        let text = status.message();
        ExitError::new(match status.code() {
            _ if text.starts_with("etcdserver:") => text.to_owned(),
            Code::DeadlineExceeded | Code::Cancelled => String::from("context deadline exceeded"),
            code => match beyond_bounds(text) {
                Some(words) => with_code(Code::ResourceExhausted, &words),
                None => with_code(code, text),
            },
        })
    }
}

/// An error in grpc-go's format.
pub fn with_code(code: Code, text: &str) -> String {
    format!("rpc error: code = {code:?} desc = {text}")
}

/// grpc-go's message for a response that exceeds the client's size limit.
fn beyond_bounds(text: &str) -> Option<String> {
    let (what, numbers) = text.split_once(" message length too large: found ")?;
    let (found, limit) = numbers.strip_suffix(" bytes")?.split_once(" bytes, the limit is: ")?;
    let received = what == "Error, decoded";
    received.then(|| format!("grpc: received message larger than max ({found} vs. {limit})"))
}
