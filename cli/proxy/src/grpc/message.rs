//! gRPC messages over HTTP/2: each in a frame with its length, and the status in the trailers.

use super::connection::MemberBody;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use std::convert::Infallible;
use std::fmt::Display;
use std::io::Read;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, header};
use tonic::{Code, Status};

/// The size of a frame's head: a compression flag, and the length of the message.
const HEAD: usize = 5;

/// The most that a client's connection gets at once. It counts what it has, also if others share those bytes.
pub(super) const PIECE_BYTES: usize = 16 << 10;

/// The content type of gRPC calls.
pub(super) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// Encodes a message and frames it.
pub(super) fn framed(message: &impl Message) -> Bytes {
    framed_before(message, 0)
}

/// The same for a message of which so many more bytes follow.
pub(super) fn framed_before(message: &impl Message, more: usize) -> Bytes {
    let mut framed = frame_head(message.encoded_len(), more);
    message.encode(&mut framed).expect("a buffer grows");
    framed.freeze()
}

/// Frames an encoded message.
pub(super) fn enframed(message: &[u8]) -> Bytes {
    let mut framed = frame_head(message.len(), 0);
    framed.put_slice(message);
    framed.freeze()
}

/// The head of a message, with room for its first bytes.
fn frame_head(first: usize, more: usize) -> BytesMut {
    let mut head = BytesMut::with_capacity(HEAD + first);
    head.put_u8(0);
    head.put_u32(u32::try_from(first + more).expect("a message's length fits its frame"));
    head
}

/// The body of a response with one message.
pub(super) fn unary_body(mut message: Bytes) -> Body {
    let len = message.len().min(PIECE_BYTES);
    let mut first = frame_head(len, message.len() - len);
    first.put(message.split_to(len));
    let rest = std::iter::repeat_with(move || message.split_to(message.len().min(PIECE_BYTES)));
    let pieces = [first.freeze()].into_iter().chain(rest.take_while(|piece| !piece.is_empty()));
    let frames = pieces.map(Frame::data).chain([Frame::trailers(end(&Status::ok("")))]);
    Body::new(StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>))))
}

/// A response whose messages are still to come.
pub(super) fn begun(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
    response
}

/// A body of framed messages that are sent one by one; it ends when the sender is dropped.
pub(super) fn streaming_body() -> (mpsc::UnboundedSender<Bytes>, Body) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let messages = UnboundedReceiverStream::new(receiver);
    let frames = messages.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
    (sender, Body::new(StreamBody::new(frames)))
}

/// The trailers with the status of a call.
pub(super) fn end(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // A status that does not fit into headers is left out.
    let _ = status.add_header(&mut trailers);
    trailers
}

/// Decodes a message.
pub(super) fn read<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message)
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

/// The messages that one side of a call sends.
pub(super) struct FramedMessages<B = MemberBody> {
    body: B,
    rest: BytesMut,
    /// Maximum size of a message, in bytes.
    most: usize,
}

impl<B: HttpBody<Data = Bytes, Error: Display> + Unpin> FramedMessages<B> {
    pub(super) fn of(body: B, most: usize) -> FramedMessages<B> {
        FramedMessages { body, rest: BytesMut::new(), most }
    }

    /// The next message; `None` after the last one of a successful call. Dropping the future loses
    /// nothing.
    ///
    /// # Errors
    ///
    /// The call failed, or the connection broke.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// The length of the next message, before the rest of it is read. Ends and fails as [`next`](Self::next).
    pub(super) async fn next_len(&mut self) -> Result<Option<usize>, Status> {
        loop {
            if let Some((_, len)) = self.head()? {
                return Ok(Some(len));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Allocates the next message at once, when its length is known and there is memory for it.
    pub(super) fn allocate(&mut self, len: usize) {
        if let Some(missing @ 1..) = (HEAD + len).checked_sub(self.rest.len()) {
            // The last frame may reach into another message.
            self.rest.reserve(missing + PIECE_BYTES);
        }
    }

    /// Reads the next message, whose length is known, one field at a time.
    pub(super) fn fields(&mut self, len: usize) -> MessageFields<'_, B> {
        self.rest.advance(HEAD);
        MessageFields { messages: self, left: len }
    }

    /// Waits until so many bytes have arrived.
    async fn fill(&mut self, len: usize) -> Result<(), Status> {
        while self.rest.len() < len {
            if !self.receive().await? {
                return Err(Status::internal("unexpected EOF"));
            }
        }
        Ok(())
    }

    fn split_to(&mut self, len: usize) -> Bytes {
        let first = self.rest.split_to(len).freeze();
        if self.rest.len() < len {
            // An idle stream must not keep the buffer of its largest message.
            self.rest = BytesMut::from(&self.rest[..]);
        }
        first
    }

    /// Waits for a frame; returns whether there was one.
    async fn receive(&mut self) -> Result<bool, Status> {
        match self.body.frame().await.transpose().map_err(|error| lost(&error))? {
            None if self.rest.is_empty() => Ok(false),
            None => Err(Status::internal("unexpected EOF")),
            Some(frame) => self.on_frame(frame).map(|()| true),
        }
    }

    fn on_frame(&mut self, frame: Frame<Bytes>) -> Result<(), Status> {
        match frame.into_data() {
            Ok(bytes) => self.rest.extend_from_slice(&bytes),
            Err(frame) => {
                let status = frame.trailers_ref().and_then(Status::from_header_map);
                if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
                    return Err(status);
                }
            }
        }
        Ok(())
    }

    /// Whether the next message is compressed, and its length.
    fn head(&self) -> Result<Option<(bool, usize)>, Status> {
        let Some(&[packed, len @ ..]) = self.rest.first_chunk::<HEAD>() else { return Ok(None) };
        let len = u32::from_be_bytes(len) as usize;
        if len > self.most { Err(too_large(len, self.most)) } else { Ok(Some((packed != 0, len))) }
    }

    /// A message that has arrived completely.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((is_packed, len)) = self.head()? else { return Ok(None) };
        if self.rest.len() < HEAD + len {
            return Ok(None);
        }
        let message = self.split_to(HEAD + len).slice(HEAD..);
        if is_packed { unpacked(&message, self.most).map(Some) } else { Ok(Some(message)) }
    }
}

/// The rest of a message that is too large to be held whole. It has to be read to its end.
pub(super) struct MessageFields<'a, B = MemberBody> {
    messages: &'a mut FramedMessages<B>,
    left: usize,
}

impl<B: HttpBody<Data = Bytes, Error: Display> + Unpin> MessageFields<'_, B> {
    /// The bytes that were not read yet.
    pub(super) fn left(&self) -> usize {
        self.left
    }

    /// The next field, with its key.
    pub(super) async fn next(&mut self) -> Result<Bytes, Status> {
        /// A key, and a number or a length.
        const BEGINNING_MAX: usize = 15;
        self.messages.fill(self.left.min(BEGINNING_MAX)).await?;
        let len = field_len(&self.messages.rest).filter(|len| *len <= self.left);
        let len = len.ok_or_else(|| Status::internal("a response has a malformed field"))?;
        self.messages.allocate(len);
        self.messages.fill(len).await?;
        self.left -= len;
        Ok(self.messages.split_to(len))
    }
}

/// The length of the field that begins with these bytes.
fn field_len(beginning: &[u8]) -> Option<usize> {
    let mut rest = beginning;
    let content = match decode_key(&mut rest).ok()?.1 {
        WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
        WireType::LengthDelimited => decode_varint(&mut rest).ok()?.try_into().ok()?,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    (beginning.len() - rest.len()).checked_add(content)
}

impl FramedMessages {
    /// All that was not taken as a message, with the status. If the connection breaks, a client is told to try
    /// again only if the call `is_repeatable`.
    pub(super) fn into_rest(self, is_repeatable: bool) -> Body {
        let broken = move |error| match is_repeatable {
            true => Err(lost(&error)),
            false => Ok(Frame::trailers(end(&lost(&error)))),
        };
        let frames = tokio_stream::once(Ok(Frame::data(self.rest.freeze())))
            .chain(BodyStream::new(self.body))
            .map(move |frame| frame.or_else(broken));
        Body::new(StreamBody::new(frames))
    }
}

/// Decompresses a gzip message, up to the maximum size.
fn unpacked(message: &[u8], most: usize) -> Result<Bytes, Status> {
    let mut whole = Vec::new();
    let mut reader = GzDecoder::new(message).take(most as u64 + 1);
    reader.read_to_end(&mut whole).map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    if whole.len() > most {
        let text = format!("grpc: received message after decompression larger than max {most}");
        return Err(Status::resource_exhausted(text));
    }
    Ok(whole.into())
}

fn too_large(len: usize, most: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({len} vs. {most})"))
}

/// The status of a call whose connection broke.
pub(super) fn lost(error: &impl Display) -> Status {
    Status::unavailable(format!("error reading from server: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::read::GzEncoder;
    use tokio_stream::iter;

    /// A body in pieces of three bytes, with a status in its trailers.
    fn messages(
        bytes: &[u8],
        status: Status,
        most: usize,
    ) -> FramedMessages<impl HttpBody<Data = Bytes, Error = Infallible> + Unpin> {
        let pieces = bytes.chunks(3).map(|piece| Frame::data(Bytes::copy_from_slice(piece)));
        let frames: Vec<_> = pieces.chain([Frame::trailers(end(&status))]).collect();
        FramedMessages::of(StreamBody::new(iter(frames.into_iter().map(Ok::<_, Infallible>))), most)
    }

    async fn all(
        mut messages: FramedMessages<impl HttpBody<Data = Bytes, Error = Infallible> + Unpin>,
    ) -> Result<Vec<Bytes>, Status> {
        let mut all = Vec::new();
        while let Some(message) = messages.next().await? {
            all.push(message);
        }
        Ok(all)
    }

    fn packed(message: &[u8]) -> Vec<u8> {
        let mut packed = Vec::new();
        GzEncoder::new(message, Compression::fast()).read_to_end(&mut packed).expect("room");
        let mut packed = enframed(&packed).to_vec();
        packed[0] = 1;
        packed
    }

    #[tokio::test]
    async fn messages_come_out_as_they_went_in_packed_or_not() {
        let bytes = [&enframed(b"first")[..], &packed(b"second"), &enframed(b"")].concat();
        let received = all(messages(&bytes, Status::ok(""), 99)).await.expect("all is well");
        assert_eq!(received, ["first", "second", ""]);
    }

    #[tokio::test]
    async fn nobody_has_to_take_what_is_too_large_packed_or_not() {
        let table = [
            (enframed(&[0; 100]).to_vec(), "grpc: received message larger than max (100 vs. 99)"),
            (packed(&[0; 100]), "grpc: received message after decompression larger than max 99"),
        ];
        for (bytes, due) in table {
            let refused = all(messages(&bytes, Status::ok(""), 99)).await.expect_err("too large");
            assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, due));
        }
    }

    #[tokio::test]
    async fn a_call_that_fails_behind_its_messages_has_failed() {
        let status = || Status::out_of_range("why");
        let error = all(messages(&enframed(b"first"), status(), 9)).await.expect_err("it failed");
        assert_eq!((error.code(), error.message()), (Code::OutOfRange, "why"));
        let cut = all(messages(&enframed(b"first")[..7], Status::ok(""), 9)).await;
        assert_eq!(cut.expect_err("it is not whole").message(), "unexpected EOF");
    }
}
