//! A stream's responses as lines of JSON. A large one is converted as the client takes it.

use super::conversion::{CUT_OFF, FRAME, is_refusal, to_json};
use super::errors::ErrorFormat;
use super::large::JsonConverter;
use crate::admission::Account;
use crate::api::pieces::PIECE_BYTES;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::MessageDescriptor;
use tonic::Status;
use tonic::body::Body;

/// What surrounds the message of a line.
const START: &[u8] = br#"{"result":"#;
const END: &[u8] = b"}\n";

/// The messages of a call's response, as lines.
pub(super) struct ResponseLines {
    body: Body,
    kind: MessageDescriptor,
    account: Account,
    /// Received bytes that are not a complete message yet.
    rest: BytesMut,
    /// The large message whose line has begun.
    large: Option<JsonConverter>,
}

impl ResponseLines {
    /// Waits for the first message; `None` if there is none. An error before it becomes the status
    /// of the HTTP response, as in etcd, since that has not begun yet.
    pub(super) async fn begin(
        body: Body,
        kind: MessageDescriptor,
        account: Account,
        errors: ErrorFormat,
    ) -> Result<Option<Body>, Status> {
        let mut lines = ResponseLines { body, kind, account, rest: BytesMut::new(), large: None };
        let Some(first) = lines.next().await? else { return Ok(None) };
        let later = stream::unfold(Some(lines), move |lines| async move {
            let mut lines = lines?;
            Some(match lines.next().await {
                Ok(piece) => (Ok(piece?), Some(lines)),
                // Within a line nothing can be said.
                Err(status) if lines.large.is_some() => (Err(status), None),
                Err(status) => (Ok(errors.line(&status).into()), None),
            })
        });
        let pieces = stream::iter([Ok(first)]).chain(later);
        Ok(Some(Body::new(StreamBody::new(pieces.map(|piece| piece.map(Frame::data))))))
    }

    /// The next line or piece of one, or the error that ends the stream.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(large) = &mut self.large {
            if let Some(piece) = large.next_piece(&mut self.body, &self.account).await? {
                return Ok(Some(piece));
            }
            self.rest = self.large.take().map(JsonConverter::into_rest).unwrap_or_default();
            return Ok(Some(Bytes::from_static(END)));
        }
        loop {
            if let Some(line) = self.begin_line() {
                return line.map(Some);
            }
            let frame = self.body.frame().await.ok_or_else(|| Status::internal(CUT_OFF))??;
            match frame.into_data() {
                Ok(data) => self.rest.extend_from_slice(&data),
                Err(frame) => {
                    let status = frame.trailers_ref().and_then(Status::from_header_map);
                    return status.filter(is_refusal).map_or(Ok(None), Err);
                }
            }
        }
    }

    /// The line of a small message that is complete, or the start of that of a large one.
    fn begin_line(&mut self) -> Option<Result<Bytes, Status>> {
        let len = self.rest.get(1..FRAME)?.try_into().map(u32::from_be_bytes).ok()? as usize;
        if len > PIECE_BYTES {
            let first = std::mem::take(&mut self.rest);
            self.large = Some(JsonConverter::new(self.kind.clone(), len, &first[FRAME..]));
            return Some(Ok(Bytes::from_static(START)));
        }
        if self.rest.len() < FRAME + len {
            return None;
        }
        self.rest.advance(FRAME);
        let message = to_json(&self.kind, self.rest.split_to(len).freeze());
        Some(message.map(|message| [START, &message[..], END].concat().into()))
    }
}
