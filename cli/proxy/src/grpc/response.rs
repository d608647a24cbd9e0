//! The cluster's response to a unary call, within the budget of memory. A large one passes through as the
//! client takes it, and costs its window. Only one that the proxy has to change is held whole.

use super::connection::{MemberBody, Pool, STREAM_WINDOW};
use super::message::{FramedMessages, answered, answered_framed, begun, enframed, read};
use bytes::Bytes;
use http_body_util::BodyExt;
use keel_server::{ClientShare, HeldBytes};
use keel_wire::messages::pb::etcdserverpb::request_op::Request;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// The size up to which a response is taken at once: it is in its call's window anyway.
const SMALL_BYTES: usize = STREAM_WINDOW as usize / 4;

/// The only unary call with large responses that is sure to change nothing.
const RANGE: &str = "/etcdserverpb.KV/Range";

/// A response for a client.
pub(super) enum UnaryResponse {
    /// Its message.
    Whole(Bytes),
    /// A large message with the room for it. That stays reserved until the client has taken the message, so
    /// that its next ones wait.
    Reserved(Bytes, HeldBytes),
    /// A large one, which is still arriving.
    Arriving(ArrivingResponse),
}

/// A response of which only the length is known.
pub(super) struct ArrivingResponse {
    messages: FramedMessages,
    len: usize,
    is_read: bool,
}

/// A message that counts in the budget.
struct HeldMessage {
    message: Bytes,
    _held: HeldBytes,
}

impl AsRef<[u8]> for HeldMessage {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl UnaryResponse {
    /// Waits for the length of the response to a call at this path, and for all of a small one.
    pub(super) async fn of(mut messages: FramedMessages, path: &str) -> Result<Self, Status> {
        Ok(match messages.next_len().await? {
            Some(len) if len > SMALL_BYTES => {
                UnaryResponse::Arriving(ArrivingResponse { messages, len, is_read: path == RANGE })
            }
            _ => UnaryResponse::Whole(only_message(messages).await?),
        })
    }

    /// The message, with room for it and for a changed copy if it is large.
    pub(super) async fn reserved(
        self,
        share: &ClientShare,
    ) -> Result<(Bytes, Option<HeldBytes>), Status> {
        match self {
            UnaryResponse::Whole(message) => Ok((message, None)),
            UnaryResponse::Reserved(message, held) => Ok((message, Some(held))),
            UnaryResponse::Arriving(arriving) => {
                let held = share.reserve(2 * arriving.len).await;
                let held = held.map_err(|refusal| arriving.refused(refusal))?;
                Ok((only_message(arriving.messages).await?, Some(held)))
            }
        }
    }

    /// The inverse of [`reserved`](UnaryResponse::reserved).
    pub(super) fn within(message: Bytes, held: Option<HeldBytes>) -> UnaryResponse {
        match held {
            Some(held) => UnaryResponse::Reserved(message, held),
            None => UnaryResponse::Whole(message),
        }
    }

    /// The message, which counts in the budget until it is dropped.
    pub(super) async fn whole(self, share: &ClientShare) -> Result<Bytes, Status> {
        Ok(match self.reserved(share).await? {
            (message, Some(_held)) => Bytes::from_owner(HeldMessage { message, _held }),
            (message, None) => message,
        })
    }

    /// The response for a client with this share, and with the window that it may have reserved.
    pub(super) fn into_http(
        self,
        share: &ClientShare,
        window: Option<HeldBytes>,
    ) -> Result<Response<Body>, Status> {
        let arriving = match self {
            UnaryResponse::Whole(message) => return Ok(answered(&message)),
            UnaryResponse::Reserved(message, mut held) => {
                let message = enframed(&{ message });
                held.shrink_to(message.len());
                return Ok(answered_framed(Bytes::from_owner(HeldMessage {
                    message,
                    _held: held,
                })));
            }
            UnaryResponse::Arriving(arriving) => arriving,
        };
        if window.is_none() {
            share.check_limit().map_err(|refusal| arriving.refused(refusal))?;
        }
        let held = window.unwrap_or_else(|| share.hold(arriving.len.min(STREAM_WINDOW as usize)));
        Ok(begun(holding(arriving.messages.into_rest(arriving.is_read), held)))
    }
}

impl ArrivingResponse {
    /// "Too many requests" would tell the client of a write that nothing has happened.
    fn refused(&self, refusal: Status) -> Status {
        let text = "the proxy has no memory for the response; the request was executed";
        if self.is_read { refusal } else { Status::resource_exhausted(text) }
    }
}

/// Waits for room for the window of a call that lists keys. Many of them would fill their windows before the first
/// is seen to be large.
pub(super) async fn reserve_window(
    share: &ClientShare,
    path: &str,
    request: &Bytes,
) -> Result<Option<HeldBytes>, Status> {
    let request = match path {
        RANGE => Request::RequestRange(read(request.clone())?),
        "/etcdserverpb.KV/Txn" => Request::RequestTxn(read(request.clone())?),
        _ => return Ok(None),
    };
    match lists(&request) {
        true => share.reserve_at_most(STREAM_WINDOW as usize).await.map(Some),
        false => Ok(None),
    }
}

fn lists(request: &Request) -> bool {
    match request {
        Request::RequestRange(range) => !range.range_end.is_empty() && !range.count_only,
        Request::RequestDeleteRange(delete) => !delete.range_end.is_empty() && delete.prev_kv,
        Request::RequestTxn(txn) => {
            txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()).any(lists)
        }
        Request::RequestPut(_) => false,
    }
}

/// The body of a streaming call that is forwarded unchanged. Its window counts for the client.
pub(super) fn relayed(body: MemberBody, pool: Pool, share: &ClientShare) -> Body {
    holding(Body::new(body), share.hold(pool.window() as usize))
}

fn holding(body: Body, held: HeldBytes) -> Body {
    Body::new(body.map_frame(move |frame| {
        let _ = &held;
        frame
    }))
}

async fn only_message(mut messages: FramedMessages) -> Result<Bytes, Status> {
    let message = messages.next().await?;
    let message = message.ok_or_else(|| Status::internal("the response has no message"))?;
    // The status follows the message.
    messages.next().await?;
    Ok(message)
}
