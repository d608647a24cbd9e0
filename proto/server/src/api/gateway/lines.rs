//! A stream's responses as lines of JSON.

use super::conversion::{CUT_OFF, FRAME, error, is_refusal, to_json};
use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use prost_reflect::MessageDescriptor;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// The messages of a call's response, as lines.
pub(super) struct ResponseLines {
    body: Body,
    kind: MessageDescriptor,
    /// Received bytes that are not a complete message yet.
    rest: BytesMut,
    /// The line that was received before the response began.
    first: Option<Bytes>,
    over: bool,
}

impl ResponseLines {
    /// Waits for the first message; `None` if there is none. An error before it becomes the status
    /// of the HTTP response, as in etcd, since that has not begun yet.
    pub(super) async fn begin(
        body: Body,
        kind: MessageDescriptor,
    ) -> Result<Option<ResponseLines>, Status> {
        let mut lines =
            ResponseLines { body, kind, rest: BytesMut::new(), first: None, over: false };
        lines.first = poll_fn(|cx| lines.poll_line(cx)).await.transpose()?;
        Ok(lines.first.is_some().then_some(lines))
    }

    /// The next line, if its message is complete.
    fn line(&mut self) -> Option<Result<Bytes, Status>> {
        let len = self.rest.get(1..FRAME)?.try_into().map(u32::from_be_bytes).ok()? as usize;
        if self.rest.len() < FRAME + len {
            return None;
        }
        self.rest.advance(FRAME);
        let message = to_json(&self.kind, self.rest.split_to(len).freeze());
        Some(message.map(|message| [br#"{"result":"#, &message[..], b"}\n"].concat().into()))
    }

    /// The next line, or the error that ends the stream.
    fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        while !self.over {
            if let Some(line) = self.line() {
                self.over = line.is_err();
                return Poll::Ready(Some(line));
            }
            let end = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        self.rest.extend_from_slice(&data);
                        continue;
                    }
                    Err(frame) => frame.trailers_ref().and_then(Status::from_header_map),
                },
                Some(Err(status)) => Some(status),
                None => Some(Status::internal(CUT_OFF)),
            };
            self.over = true;
            if let Some(status) = end.filter(is_refusal) {
                return Poll::Ready(Some(Err(status)));
            }
        }
        Poll::Ready(None)
    }
}

impl HttpBody for ResponseLines {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let line = ready!(self.poll_line(cx));
        let line = line.map(|line| line.unwrap_or_else(|status| error(&status, true).into()));
        Poll::Ready(line.map(|line| Ok(Frame::data(line))))
    }
}
