//! Reads a custom resource that is stored as CBOR.

use super::object::ObjectError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value as Cbor;
use serde_json::Value;

/// The tag "self-described CBOR", with which each such object begins.
pub(super) const MAGIC: &[u8] = b"\xd9\xd9\xf7";
/// The tag of bytes that are base64 in JSON. Other bytes are Go's strings.
const BASE64: u64 = 22;
/// The most levels of maps and lists.
const DEPTH: usize = 100;

/// Reads what follows [`MAGIC`].
pub(super) fn read(bytes: &[u8]) -> Result<Value, ObjectError> {
    let object = ciborium::de::from_reader_with_recursion_limit(bytes, DEPTH);
    object.ok().and_then(as_json).ok_or(ObjectError::MalformedCbor)
}

/// `None` if JSON has no such value.
fn as_json(value: Cbor) -> Option<Value> {
    Some(match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(value) => value.into(),
        Cbor::Integer(number) => i64::try_from(number).ok()?.into(),
        Cbor::Float(number) => serde_json::Number::from_f64(number)?.into(),
        Cbor::Text(text) => text.into(),
        Cbor::Bytes(text) => String::from_utf8_lossy(&text).into(),
        Cbor::Tag(BASE64, bytes) => STANDARD.encode(bytes.as_bytes()?).into(),
        Cbor::Array(list) => list.into_iter().map(as_json).collect::<Option<_>>()?,
        Cbor::Map(map) => {
            let entry = |(key, value)| Some((as_json(key)?.as_str()?.to_owned(), as_json(value)?));
            Value::Object(map.into_iter().map(entry).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}
