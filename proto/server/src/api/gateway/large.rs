//! Converts a large response to JSON while it arrives, one small message at a time.
//!
//! The server encodes fields in the order of their numbers, so the items of a list follow each other.

use super::conversion::{CUT_OFF, to_json};
use crate::admission::{Account, Charge};
use crate::api::pieces::PIECE_BYTES;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;
use tonic::body::Body;

/// A message that has begun to arrive.
pub(super) struct JsonConverter {
    /// It and the large messages in it that have begun, the innermost last.
    open: Vec<OpenMessage>,
    /// What has arrived and is not converted.
    input: BytesMut,
    output: Vec<u8>,
    /// The bytes that are still to come of a large key or value that has begun.
    value_left: usize,
    /// What the input takes.
    memory: Charge,
}

struct OpenMessage {
    kind: MessageDescriptor,
    /// Its bytes that are still to come.
    left: usize,
    /// Fields that are no messages, which are converted together.
    plain: Vec<u8>,
    /// The field whose list is open.
    list: Option<u32>,
    has_fields: bool,
}

impl JsonConverter {
    /// For a message of this length.
    pub(super) fn new(kind: MessageDescriptor, len: usize, first: &[u8]) -> JsonConverter {
        let mut converter = JsonConverter {
            open: Vec::new(),
            input: first.into(),
            output: Vec::new(),
            value_left: 0,
            memory: Charge::default(),
        };
        converter.begin(kind, len);
        converter
    }

    /// The JSON, given the rest of the message.
    pub(super) fn into_body(self, rest: Body, account: Account) -> Body {
        let frames =
            stream::try_unfold((self, rest, account), async |(mut json, mut rest, account)| {
                let piece = json.next_piece(&mut rest, &account).await?;
                Ok::<_, Status>(piece.map(|piece| (Frame::data(piece), (json, rest, account))))
            });
        Body::new(StreamBody::new(frames))
    }

    /// The next piece of JSON, for which it reads from `rest`; `None` after the last one.
    pub(super) async fn next_piece(
        &mut self,
        rest: &mut Body,
        account: &Account,
    ) -> Result<Option<Bytes>, Status> {
        while !self.open.is_empty() {
            account.turn().await;
            while self.output.len() < 2 * PIECE_BYTES && self.convert_field()? {}
            if !self.output.is_empty() {
                // The client may never take this piece, so the buffer of what is converted is released.
                self.input = BytesMut::from(&self.input[..]);
                self.memory = account.charge(self.input.len());
                self.output.shrink_to_fit();
                return Ok(Some(std::mem::take(&mut self.output).into()));
            }
            let data = rest.frame().await.transpose()?.and_then(|frame| frame.into_data().ok());
            self.input.extend_from_slice(&data.ok_or_else(|| Status::internal(CUT_OFF))?);
        }
        Ok(None)
    }

    /// What has arrived after the message.
    pub(super) fn into_rest(self) -> BytesMut {
        self.input
    }

    fn begin(&mut self, kind: MessageDescriptor, left: usize) {
        self.output.push(b'{');
        self.open.push(OpenMessage {
            kind,
            left,
            plain: Vec::new(),
            list: None,
            has_fields: false,
        });
    }

    /// Converts the next field or the end of a message. Returns whether that has arrived.
    fn convert_field(&mut self) -> Result<bool, Status> {
        if self.value_left > 0 {
            return Ok(self.convert_value());
        }
        let Some(message) = self.open.last_mut() else { return Ok(false) };
        if message.left == 0 {
            message.end_field(&mut self.output)?;
            self.output.push(b'}');
            self.open.pop();
            return Ok(true);
        }
        let Some((number, front, len)) = next_field(&self.input) else { return Ok(false) };
        let field = message.kind.get_field(number).filter(|field| !field.is_map());
        // The keys of a lease are large together.
        let is_large_value = |it: &FieldDescriptor| {
            it.kind() == Kind::Bytes && len > if it.is_list() { 0 } else { PIECE_BYTES }
        };
        let value = field.clone().filter(is_large_value);
        let inner = field.and_then(|field| Some((field.kind().as_message()?.clone(), field)));
        let is_large = inner.is_some() && len > PIECE_BYTES || value.is_some();
        if !is_large && self.input.len() < front + len {
            return Ok(false);
        }
        message.left =
            message.left.checked_sub(front + len).ok_or_else(|| Status::internal(CUT_OFF))?;
        if let Some(field) = value {
            message.begin_value(&field, &mut self.output)?;
            self.output.push(b'"');
            self.input.advance(front);
            self.value_left = len;
            return Ok(true);
        }
        let Some((kind, field)) = inner else {
            message.plain.extend_from_slice(&self.input.split_to(front + len));
            return Ok(true);
        };
        message.begin_value(&field, &mut self.output)?;
        self.input.advance(front);
        match is_large {
            true => self.begin(kind, len),
            false => self.output.extend(to_json(&kind, self.input.split_to(len).freeze())?),
        }
        Ok(true)
    }

    /// Converts the next part of a large key or value. Returns whether one has arrived.
    fn convert_value(&mut self) -> bool {
        let arrived = self.input.len().min(PIECE_BYTES);
        // Only the end may be padded.
        let len = if arrived >= self.value_left { self.value_left } else { arrived / 3 * 3 };
        self.output.extend_from_slice(STANDARD.encode(self.input.split_to(len)).as_bytes());
        self.value_left -= len;
        if self.value_left == 0 {
            self.output.push(b'"');
        }
        len > 0
    }
}

impl OpenMessage {
    /// Writes what precedes the value of a field.
    fn begin_value(&mut self, field: &FieldDescriptor, out: &mut Vec<u8>) -> Result<(), Status> {
        if self.list == Some(field.number()) {
            out.push(b',');
            return Ok(());
        }
        self.end_field(out)?;
        self.separate(out);
        out.extend_from_slice(format!("\"{}\":", field.name()).as_bytes());
        if field.is_list() {
            out.push(b'[');
            self.list = Some(field.number());
        }
        Ok(())
    }

    /// Closes the open list, and writes the plain fields after it.
    fn end_field(&mut self, out: &mut Vec<u8>) -> Result<(), Status> {
        if self.list.take().is_some() {
            out.push(b']');
        }
        let object = to_json(&self.kind, std::mem::take(&mut self.plain).into())?;
        if let [b'{', fields @ .., b'}'] = &object[..]
            && !fields.is_empty()
        {
            self.separate(out);
            out.extend_from_slice(fields);
        }
        Ok(())
    }

    fn separate(&mut self, out: &mut Vec<u8>) {
        if std::mem::replace(&mut self.has_fields, true) {
            out.push(b',');
        }
    }
}

/// The number of the next field, the bytes of its key and length, and those that follow.
fn next_field(input: &[u8]) -> Option<(u32, usize, usize)> {
    let mut rest = input;
    let (number, kind) = decode_key(&mut rest).ok()?;
    let len = match kind {
        WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
        WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => 0,
    };
    Some((number, input.len() - rest.len(), len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::gateway::routes::route;
    use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb::KeyValue};
    use pb::response_op::Response;
    use prost::Message;

    #[test]
    fn a_response_in_pieces_has_the_json_of_the_whole() {
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        let version = |size| KeyValue {
            key: "k".into(),
            value: vec![7; size].into(),
            lease: 3,
            ..Default::default()
        };
        let op = |response| pb::ResponseOp { response: Some(response) };
        let kvs = [0, 40_000, 5, 65_538, 300].map(version).to_vec();
        let range =
            op(Response::ResponseRange(pb::RangeResponse { header, kvs, more: true, count: 9 }));
        let inner =
            pb::TxnResponse { header: None, succeeded: false, responses: vec![range.clone()] };
        let put =
            op(Response::ResponsePut(pb::PutResponse { header, prev_kv: Some(version(50_000)) }));
        let responses = vec![
            range,
            op(Response::ResponseTxn(inner)),
            put,
            op(Response::ResponsePut(Default::default())),
        ];
        let bytes = pb::TxnResponse { header, succeeded: true, responses }.encode_to_vec();
        let kind = route("/v3/kv/txn").expect("a route").output();
        let whole = to_json(&kind, bytes.clone().into()).expect("it is one");
        for piece in [1, 1000, bytes.len()] {
            let mut json = JsonConverter::new(kind.clone(), bytes.len(), &[]);
            for piece in bytes.chunks(piece) {
                json.input.extend_from_slice(piece);
                while json.convert_field().expect("it is valid") {}
            }
            assert!(json.output == whole && json.open.is_empty(), "in pieces of {piece}");
        }
    }
}
