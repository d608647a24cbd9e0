//! Reads an object that is stored as protobuf.

use super::frame::EXPANDED_MAX;
use super::types::{self, Field, FieldKind, FieldRule, Special};
use super::wire::{WireFields, WireValue};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use thiserror::Error;

/// Why an object cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum ObjectError {
    #[error("it ends too early")]
    Truncated,
    #[error("it is not valid protobuf")]
    Malformed,
    #[error("it is not valid CBOR")]
    MalformedCbor,
    #[error("the API server has encrypted it")]
    Encrypted,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it is compressed with the unknown algorithm {0}")]
    UnknownCompression(u8),
    #[error("its compressed bytes are not valid")]
    MalformedDeflate,
    #[error("it would expand to more than {EXPANDED_MAX} bytes")]
    ExpandsTooFar,
    #[error("its kind is missing")]
    NoKind,
    #[error("the field {0} has another type")]
    OtherType(&'static str),
    #[error("its parts are nested deeper than {DEPTH} levels")]
    TooDeep,
    #[error("it has more than {PARTS} parts")]
    TooLarge,
}

/// The most levels of messages in messages.
const DEPTH: usize = 100;
/// The most messages in an object: about as many as 1.5 MiB hold if each has 16 bytes.
const PARTS: usize = 100_000;
/// The most unknown fields of an object that are named.
const UNKNOWN_FIELDS: usize = 100;

/// An object, and what it has besides.
pub(super) struct DecodedObject {
    pub(super) object: Value,
    /// The parts that the table of types lacks.
    pub(super) left_out: BTreeSet<String>,
}

impl DecodedObject {
    pub(super) fn whole(object: Value) -> DecodedObject {
        DecodedObject { object, left_out: BTreeSet::new() }
    }
}

/// Reads an object behind its first four bytes, `k8s\0`: its kind, its encoded fields, and how those are
/// encoded.
pub(super) fn read(message: &[u8]) -> Result<DecodedObject, ObjectError> {
    let (mut kind, mut fields, mut is_json) = (&[][..], &[][..], false);
    let mut outer = WireFields(message);
    while let Some((number, value)) = outer.next()? {
        match (number, value) {
            (1, WireValue::Bytes(bytes)) => kind = bytes,
            (2, WireValue::Bytes(bytes)) => fields = bytes,
            (4, WireValue::Bytes(bytes)) => is_json = bytes == b"application/json",
            _ => {}
        }
    }
    if is_json {
        let object = serde_json::from_slice(fields).map_err(|_| ObjectError::Malformed)?;
        return Ok(DecodedObject::whole(object));
    }
    let (version, kind) = (text_of(kind, 1)?, text_of(kind, 2)?);
    if kind.is_empty() {
        return Err(ObjectError::NoKind);
    }
    let mut reader = ObjectReader::default();
    let mut object = match types::of_object(&version, &kind) {
        Some(types) => reader.message(types, fields, DEPTH)?,
        None => reader.metadata(fields)?,
    };
    let templates = object.get_mut("spec").and_then(|spec| spec.get_mut("volumeClaimTemplates"));
    for template in templates.and_then(Value::as_array_mut).into_iter().flatten() {
        // The only objects in objects. Servers add their type when they read them.
        template["apiVersion"] = "v1".into();
        template["kind"] = "PersistentVolumeClaim".into();
    }
    object.insert(String::from("apiVersion"), version.into());
    object.insert(String::from("kind"), kind.into());
    Ok(DecodedObject { object: Value::Object(object), left_out: reader.left_out })
}

/// The last value of a field that has a length.
fn bytes_of(message: &[u8], number: u64) -> Result<Option<&[u8]>, ObjectError> {
    let (mut fields, mut found) = (WireFields(message), None);
    while let Some((at, value)) = fields.next()? {
        if let (true, WireValue::Bytes(bytes)) = (at == number, value) {
            found = Some(bytes);
        }
    }
    Ok(found)
}

fn text_of(message: &[u8], number: u64) -> Result<String, ObjectError> {
    Ok(text(bytes_of(message, number)?.unwrap_or_default()))
}

fn int_of(message: &[u8], number: u64) -> Result<i64, ObjectError> {
    let (mut fields, mut found) = (WireFields(message), 0);
    while let Some((at, value)) = fields.next()? {
        if let (true, WireValue::Varint(int)) = (at == number, value) {
            found = int.cast_signed();
        }
    }
    Ok(found)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Reads messages with known fields.
#[derive(Default)]
struct ObjectReader {
    /// The messages so far.
    parts: usize,
    /// The names of the fields around the one that is read.
    path: Vec<&'static str>,
    left_out: BTreeSet<String>,
}

impl ObjectReader {
    /// Reads what every object has, whatever its kind.
    fn metadata(&mut self, fields: &[u8]) -> Result<Map<String, Value>, ObjectError> {
        self.left_out.insert(String::from("all of this kind but its metadata"));
        self.path.push("metadata");
        let metadata = bytes_of(fields, 1)?.unwrap_or_default();
        let metadata = self.message(types::of_message("ObjectMeta"), metadata, DEPTH)?;
        Ok(Map::from_iter([(String::from("metadata"), Value::Object(metadata))]))
    }

    /// Reads a message that has at most `depth` levels.
    fn message(
        &mut self,
        types: &'static [Field],
        bytes: &[u8],
        depth: usize,
    ) -> Result<Map<String, Value>, ObjectError> {
        let depth = depth.checked_sub(1).ok_or(ObjectError::TooDeep)?;
        self.parts += 1;
        if self.parts > PARTS {
            return Err(ObjectError::TooLarge);
        }
        let mut object = Map::new();
        let mut fields = WireFields(bytes);
        while let Some((number, value)) = fields.next()? {
            let Some(field) = types.iter().find(|field| field.number == number) else {
                self.leave_out(types, number, value);
                continue;
            };
            self.path.push(field.name);
            self.add(&mut object, field, value, depth)?;
            self.path.pop();
        }
        for field in types {
            self.complete(&mut object, field, depth)?;
        }
        Ok(object)
    }

    /// Notes a field of another release.
    fn leave_out(&mut self, types: &[Field], number: u64, value: WireValue<'_>) {
        // Older releases wrote fields that were not set, and have been removed since.
        let is_removed = types.iter().any(|field| field.number > number);
        let is_unset = is_removed && matches!(value, WireValue::Bytes([]) | WireValue::Varint(0));
        if !is_unset && self.left_out.len() < UNKNOWN_FIELDS {
            let path: Vec<&str> =
                self.path.iter().copied().filter(|name| !name.is_empty()).collect();
            self.left_out.insert(format!("field {number} of .{}", path.join(".")));
        }
    }

    /// Adds a field to its message.
    fn add(
        &mut self,
        object: &mut Map<String, Value>,
        field: &'static Field,
        value: WireValue<'_>,
        depth: usize,
    ) -> Result<(), ObjectError> {
        let other_type = ObjectError::OtherType(field.name);
        match (&field.kind, value) {
            (FieldKind::Message(name), WireValue::Bytes(bytes))
                if field.rule == FieldRule::Inline =>
            {
                object.extend(self.message(types::of_message(name), bytes, depth)?);
            }
            (FieldKind::List(item), value) => {
                let item = self.value(item, value, depth)?.ok_or(other_type)?;
                let list = object.entry(field.name).or_insert_with(|| json!([]));
                list.as_array_mut().ok_or(other_type)?.push(item);
            }
            (FieldKind::Map(item), WireValue::Bytes(entry)) => {
                let value = WireValue::Bytes(bytes_of(entry, 2)?.unwrap_or_default());
                let value = self.value(item, value, depth)?.ok_or(other_type)?;
                let map = object.entry(field.name).or_insert_with(|| json!({}));
                map.as_object_mut().ok_or(other_type)?.insert(text_of(entry, 1)?, value);
            }
            (kind, value) => {
                let value = self.value(kind, value, depth)?.ok_or(other_type)?;
                object.insert(field.name.to_owned(), value);
            }
        }
        Ok(())
    }

    /// Removes a field that is not shown, or adds one that is shown although it is not set.
    fn complete(
        &mut self,
        object: &mut Map<String, Value>,
        field: &'static Field,
        depth: usize,
    ) -> Result<(), ObjectError> {
        match field.rule {
            FieldRule::Present => {}
            FieldRule::Filled => {
                if object.get(field.name).is_some_and(is_empty) {
                    object.remove(field.name);
                }
            }
            FieldRule::Nullable => {
                object.entry(field.name).or_insert(Value::Null);
            }
            FieldRule::Always if !object.contains_key(field.name) => {
                let empty = match &field.kind {
                    FieldKind::Bool => json!(false),
                    FieldKind::Int | FieldKind::Float => json!(0),
                    FieldKind::Text => json!(""),
                    FieldKind::Bytes | FieldKind::List(_) | FieldKind::Map(_) => Value::Null,
                    kind @ (FieldKind::Special(_) | FieldKind::Message(_)) => {
                        let empty = self.value(kind, WireValue::Bytes(&[]), depth)?;
                        empty.unwrap_or_default()
                    }
                };
                object.insert(field.name.to_owned(), empty);
            }
            FieldRule::Always | FieldRule::Inline => {}
        }
        Ok(())
    }

    /// A single value; `None` if its encoding is that of another type.
    fn value(
        &mut self,
        kind: &'static FieldKind,
        value: WireValue<'_>,
        depth: usize,
    ) -> Result<Option<Value>, ObjectError> {
        Ok(Some(match (kind, value) {
            (FieldKind::Bool, WireValue::Varint(number)) => json!(number != 0),
            (FieldKind::Int, WireValue::Varint(number)) => json!(number.cast_signed()),
            (FieldKind::Float, WireValue::Fixed64(bits)) => json!(f64::from_bits(bits)),
            (FieldKind::Text, WireValue::Bytes(bytes)) => text(bytes).into(),
            (FieldKind::Bytes, WireValue::Bytes(bytes)) => STANDARD.encode(bytes).into(),
            (FieldKind::Message(name), WireValue::Bytes(bytes)) => {
                Value::Object(self.message(types::of_message(name), bytes, depth)?)
            }
            (FieldKind::Special(special), WireValue::Bytes(bytes)) => {
                self.special(*special, bytes, depth)?
            }
            _ => return Ok(None),
        }))
    }

    fn special(
        &mut self,
        special: Special,
        bytes: &[u8],
        depth: usize,
    ) -> Result<Value, ObjectError> {
        Ok(match special {
            Special::Time => time(bytes)?,
            Special::MicroTime => micro_time(bytes)?,
            Special::Duration => duration(int_of(bytes, 1)?).into(),
            Special::Quantity => match text_of(bytes, 1)? {
                quantity if quantity.is_empty() => json!("0"),
                quantity => quantity.into(),
            },
            Special::IntOrString => match int_of(bytes, 1)? {
                0 => int_of(bytes, 2)?.into(),
                _ => text_of(bytes, 3)?.into(),
            },
            Special::Json => match bytes_of(bytes, 1)?.unwrap_or_default() {
                [] => Value::Null,
                raw => serde_json::from_slice(raw).unwrap_or_else(|_| STANDARD.encode(raw).into()),
            },
            Special::Texts => self.texts(bytes, 1)?,
            Special::SchemaOrBool => match bytes_of(bytes, 2)? {
                Some(schema) => self.schema(schema, depth)?,
                None => json!(int_of(bytes, 1)? != 0),
            },
            Special::SchemaOrList => {
                let (mut fields, mut list) = (WireFields(bytes), Vec::new());
                while let Some((number, value)) = fields.next()? {
                    if let (2, WireValue::Bytes(schema)) = (number, value) {
                        list.push(self.schema(schema, depth)?);
                    }
                }
                match bytes_of(bytes, 1)? {
                    Some(schema) if list.is_empty() => self.schema(schema, depth)?,
                    None if list.is_empty() => Value::Null,
                    _ => list.into(),
                }
            }
            Special::SchemaOrTexts => match (self.texts(bytes, 2)?, bytes_of(bytes, 1)?) {
                (texts, Some(schema)) if is_empty(&texts) => self.schema(schema, depth)?,
                (texts, _) if is_empty(&texts) => Value::Null,
                (texts, _) => texts,
            },
        })
    }

    fn schema(&mut self, bytes: &[u8], depth: usize) -> Result<Value, ObjectError> {
        Ok(Value::Object(self.message(types::of_message("JSONSchemaProps"), bytes, depth)?))
    }

    fn texts(&mut self, bytes: &[u8], at: u64) -> Result<Value, ObjectError> {
        let (mut fields, mut texts) = (WireFields(bytes), Vec::new());
        while let Some((number, value)) = fields.next()? {
            if let (true, WireValue::Bytes(item)) = (number == at, value) {
                texts.push(Value::from(text(item)));
            }
        }
        Ok(texts.into())
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(true) => false,
    }
}

/// Go's zero time, in seconds since 1970. Its message is empty as a rule.
const NO_TIME: i64 = -62_135_596_800;

/// A time in whole seconds; null if it is not set.
fn time(message: &[u8]) -> Result<Value, ObjectError> {
    let seconds = if message.is_empty() { NO_TIME } else { int_of(message, 1)? };
    Ok(match Timestamp::from_second(seconds) {
        Ok(_) if seconds == NO_TIME => Value::Null,
        Ok(time) => time.to_string().into(),
        Err(_) => seconds.into(),
    })
}

fn micro_time(message: &[u8]) -> Result<Value, ObjectError> {
    let micros = int_of(message, 2)?.clamp(0, 999_999_999) / 1000;
    Ok(match time(message)? {
        Value::String(time) => format!("{}.{micros:06}Z", time.trim_end_matches('Z')).into(),
        other => other,
    })
}

/// Nanoseconds as Go writes them: `1h30m0s`, `1.5s`, `300ms`.
fn duration(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let (number, unit) = match nanos {
        0 => return String::from("0s"),
        1..1_000 => (nanos as f64, "ns"),
        1_000..1_000_000 => (nanos as f64 / 1e3, "µs"),
        1_000_000..1_000_000_000 => (nanos as f64 / 1e6, "ms"),
        _ => {
            let (minutes, rest) = (nanos / 60_000_000_000, nanos % 60_000_000_000);
            let rest = format!("{}.{:09}", rest / 1_000_000_000, rest % 1_000_000_000);
            let rest = rest.trim_end_matches('0').trim_end_matches('.');
            return match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{sign}{rest}s"),
                (0, minutes) => format!("{sign}{minutes}m{rest}s"),
                (hours, minutes) => format!("{sign}{hours}h{minutes}m{rest}s"),
            };
        }
    };
    format!("{sign}{number}{unit}")
}
