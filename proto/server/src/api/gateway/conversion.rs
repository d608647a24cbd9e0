//! Converts between JSON and the messages of a call.

use super::json;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use tonic::codegen::StdError;
use tonic::{Code, Status};

/// The message of Go's client about a response without a status.
pub(super) const CUT_OFF: &str = "server closed the stream without sending trailers";

/// The prefix of each message in a call: whether it is compressed, and its length.
pub(super) const FRAME: usize = 5;

pub(super) fn is_refusal(status: &Status) -> bool {
    status.code() != Code::Ok
}

/// A message with its prefix. It can be longer than its JSON, where short numbers have long
/// encodings, and the operator may allow requests of any size: so the length is checked.
pub(super) fn frame(message: &DynamicMessage) -> Result<Bytes, Status> {
    let len = u32::try_from(message.encoded_len()).map_err(|_| too_large())?;
    let mut framed = BytesMut::with_capacity(FRAME + len as usize);
    framed.put_u8(0);
    framed.put_u32(len);
    message.encode(&mut framed).expect("a buffer grows");
    Ok(framed.freeze())
}

/// The message in a whole body; an empty body is an empty message, as in etcd.
pub(super) fn parse_whole_body(
    kind: &MessageDescriptor,
    body: &[u8],
) -> Result<DynamicMessage, Status> {
    if body.trim_ascii().is_empty() {
        return Ok(DynamicMessage::new(kind.clone()));
    }
    parse(kind, body)
}

/// Parses the first message in a text.
pub(super) fn parse(kind: &MessageDescriptor, text: &[u8]) -> Result<DynamicMessage, Status> {
    json::message(kind, text).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// A message as protobuf's JSON, with the field names of the schema. A response may be nested
/// deeper than the parser accepts.
pub(super) fn to_json(kind: &MessageDescriptor, message: Bytes) -> Result<Vec<u8>, Status> {
    let unreadable = |error: &dyn std::error::Error| Status::internal(error.to_string());
    let message =
        DynamicMessage::decode(kind.clone(), message).map_err(|error| unreadable(&error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut text = Vec::new();
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
        .map_err(|error| unreadable(&error))?;
    Ok(text)
}

/// The error for a body that was not received completely.
pub(super) fn body_error(error: StdError) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(super) fn too_large() -> Status {
    Status::resource_exhausted("grpc: received message larger than max")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::gateway::routes::route;

    #[test]
    fn a_message_comes_out_as_it_went_in() {
        let kind = route("/v3/kv/range").expect("a route").input();
        let text = br#"{"key":"YQ==","limit":"9007199254740993","sort_order":"DESCEND"}"#;
        let message = parse_whole_body(&kind, text).expect("a message");
        let back = |message: DynamicMessage| to_json(&kind, message.encode_to_vec().into());
        assert_eq!(back(message).expect("it is one"), text);
        assert_eq!(
            back(parse_whole_body(&kind, b" \n").expect("nothing")).expect("it is one"),
            b"{}"
        );
    }
}
