//! Converts a client's stream of JSON values to the messages of a call.

use super::conversion::{body_error, frame, parse, too_large};
use crate::admission::Charge;
use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use prost_reflect::MessageDescriptor;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::codegen::StdError;

/// A body of JSON values, as messages.
pub(super) struct RequestMessages<B> {
    /// `None` after its end, or after a value that is no message.
    body: Option<Pin<Box<B>>>,
    kind: MessageDescriptor,
    /// Received bytes that are not a complete value yet.
    rest: BytesMut,
    read: JsonSplitter,
    /// The largest value, in bytes.
    most: usize,
    /// What `rest` has taken at most: it keeps its buffer.
    memory: Charge,
}

impl<B> RequestMessages<B> {
    pub(super) fn new(
        body: B,
        kind: MessageDescriptor,
        most: usize,
        memory: Charge,
    ) -> RequestMessages<B> {
        let (rest, read) = (BytesMut::new(), JsonSplitter::default());
        RequestMessages { body: Some(Box::pin(body)), kind, rest, read, most, memory }
    }

    /// The next message, if its value is complete.
    fn message(&mut self) -> Result<Option<Bytes>, Status> {
        let end = match self.read.end(&self.rest) {
            Some(end) => end,
            None if self.body.is_none() && !self.rest.trim_ascii().is_empty() => self.rest.len(),
            None if self.rest.len() > self.most => return Err(too_large()),
            None => return Ok(None),
        };
        self.read = JsonSplitter::default();
        match parse(&self.kind, &self.rest.split_to(end)) {
            Ok(message) => frame(&message).map(Some),
            // As in etcd, the client's stream ends there, and the call continues with the messages
            // before.
            Err(_) => {
                self.rest.clear();
                self.body = None;
                Ok(None)
            }
        }
    }
}

/// Finds the end of a JSON object that arrives in pieces; looks at each byte once.
#[derive(Default)]
struct JsonSplitter {
    seen: usize,
    depth: usize,
    quoted: bool,
    escaped: bool,
}

impl JsonSplitter {
    /// The end of the text's first value. Anything but an object ends at once, since it cannot be a
    /// message.
    fn end(&mut self, text: &[u8]) -> Option<usize> {
        while let Some(byte) = text.get(self.seen) {
            self.seen += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = self.quoted,
                b'"' => self.quoted = !self.quoted,
                _ if self.quoted => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 && !byte.is_ascii_whitespace() {
                return Some(self.seen);
            }
        }
        None
    }
}

impl<B> HttpBody for RequestMessages<B>
where
    B: HttpBody,
    B::Error: Into<StdError>,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(message) = self.message().transpose() {
                return Poll::Ready(Some(message.map(Frame::data)));
            }
            let Some(body) = &mut self.body else { return Poll::Ready(None) };
            match ready!(body.as_mut().poll_frame(cx)) {
                Some(Ok(frame)) => {
                    if let Ok(mut data) = frame.into_data() {
                        let data = data.copy_to_bytes(data.remaining());
                        self.rest.extend_from_slice(&data);
                        let bytes = self.memory.bytes().max(self.rest.len());
                        self.memory.resize_stream(bytes)?;
                    }
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(body_error(error.into())))),
                None => self.body = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::JsonSplitter;

    #[test]
    fn a_value_ends_where_it_does_however_it_comes() {
        let text = br#" {"a":["}",{"\"}":"\\"}]} {}"#;
        let end = text.len() - " {}".len();
        for piece in 1..text.len() {
            let mut read = JsonSplitter::default();
            let found = (piece..).step_by(piece).find_map(|came| {
                let came = &text[..came.min(text.len())];
                read.end(came)
            });
            assert_eq!(found, Some(end), "in pieces of {piece}");
        }
        assert_eq!(JsonSplitter::default().end(b" \n"), None);
        assert_eq!(JsonSplitter::default().end(b" 5 {}"), Some(2));
    }
}
