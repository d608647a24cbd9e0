//! Reads the one request of a JSON call, as fast as there is memory for it.

use super::conversion::{body_error, too_large};
use crate::admission::{Account, Grant, Stage, StallTimer};
use bytes::Bytes;
use http_body::Body;
use keel_host::AnyTime;
use keel_transport::request_size::{OP_BYTES, SMALL_EXECUTION_BYTES};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use tonic::Status;
use tonic::codegen::StdError;

/// Returns a text of at most `most` bytes, with the memory to convert and execute it.
pub(super) async fn receive(
    body: impl Body<Data = Bytes, Error: Into<StdError>>,
    most: usize,
    account: &Account,
    time: Option<&AnyTime>,
) -> Result<(Vec<u8>, [Grant; 2]), Status> {
    let announced = body.size_hint().upper().and_then(|len| len.try_into().ok()).unwrap_or(most);
    let (mut body, mut text, mut stall) = (pin!(body), Vec::new(), StallTimer::for_request());
    let mut upload = account.enter(Stage::Upload);
    loop {
        let frame = poll_fn(|cx| match (body.as_mut().poll_frame(cx), time) {
            (Poll::Pending, Some(time)) if upload.bytes() > 0 => {
                stall.poll(cx, time, account, text.len() as u64).map(Err)
            }
            (frame, _) => frame.map(|it| it.transpose().map_err(|error| body_error(error.into()))),
        });
        let Some(frame) = frame.await? else { break };
        let data = frame.into_data().unwrap_or_default();
        let len = text.len() + data.len();
        if len > most {
            return Err(too_large());
        }
        if len > upload.bytes().max(SMALL_EXECUTION_BYTES) {
            stall.stop();
            upload.resize((len + len / 2).min(announced).max(len)).await;
            text.reserve_exact(upload.bytes() - text.len());
        }
        text.extend_from_slice(&data);
    }
    // The message and the entry take the place of the text and its values. An operation is two objects.
    let bytes = text.len() + memchr::memchr_iter(b'{', &text).count() * (OP_BYTES / 2);
    let mut execution = account.enter(Stage::to_execute(text.len(), bytes));
    if bytes > SMALL_EXECUTION_BYTES {
        account.check_execution(bytes)?;
        execution.resize(bytes).await;
    }
    Ok((text, [upload, execution]))
}
