//! The cluster's response to a unary call. A large one passes through as the client reads it. Only one that the
//! proxy has to change is held whole.

use super::connection::Pool;
use super::message::{FramedMessages, begun, unary_body};
use super::window::Window;
use bytes::Bytes;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// The size up to which a response that fits its window is taken at once, and can be cached.
const SMALL_BYTES: usize = 256 << 10;

/// The only unary call with large responses that is sure to change nothing.
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";

/// A response for a client.
pub(super) enum UnaryResponse {
    /// Its message.
    Whole(Bytes),
    /// A large one, of which only the length is known.
    Arriving { messages: FramedMessages, len: usize, is_read: bool },
}

impl UnaryResponse {
    /// Waits for the length of the response to a call at this path, and for all of a small one.
    pub(super) async fn of(
        mut messages: FramedMessages,
        pool: Pool,
        path: &str,
    ) -> Result<Self, Status> {
        Ok(match messages.next_len().await? {
            Some(len) if len > SMALL_BYTES.min(pool.window()) => {
                UnaryResponse::Arriving { messages, len, is_read: path == RANGE }
            }
            _ => UnaryResponse::Whole(only_message(messages).await?),
        })
    }

    /// The message, once there is memory for it. A changed copy needs none: it replaces the message before any
    /// other call runs.
    pub(super) async fn whole(self, window: &mut Window) -> Result<Bytes, Status> {
        match self {
            UnaryResponse::Whole(message) => Ok(message),
            UnaryResponse::Arriving { mut messages, len, is_read } => {
                match window.reserve_whole(len).await {
                    Ok(()) => {
                        messages.allocate(len);
                        only_message(messages).await
                    }
                    Err(refusal) if is_read => Err(refusal),
                    // The code of a refusal would tell the client of a write that nothing has happened.
                    Err(refusal) => Err(Status::unknown(format!(
                        "the request was executed, but the proxy cannot pass on the result: {}",
                        refusal.message()
                    ))),
                }
            }
        }
    }

    pub(super) fn into_http(self, window: Window) -> Response<Body> {
        let (bytes, body) = match self {
            UnaryResponse::Whole(message) => (message.len(), unary_body(message)),
            UnaryResponse::Arriving { messages, len, is_read } => {
                (len.min(window.pool.window()), messages.into_rest(is_read))
            }
        };
        begun(window.keep_for(body, bytes))
    }
}

async fn only_message(mut messages: FramedMessages) -> Result<Bytes, Status> {
    let message = messages.next().await?;
    let message = message.ok_or_else(|| Status::internal("the response has no message"))?;
    // The status follows the message.
    messages.next().await?;
    Ok(message)
}
