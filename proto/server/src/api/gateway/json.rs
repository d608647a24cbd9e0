//! Parses messages from JSON, as leniently and as strictly as etcd's gateway.
//!
//! Both spellings of a name are accepted (`range_end`, `rangeEnd`), but not together, since that is
//! a duplicate field. A `null` is an unset field, numbers may be strings (`"5"`, `5e0`), enums
//! names or numbers, and bytes base64 in either alphabet. Unknown fields are ignored.

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::{Formatter, Result as Written};

/// Parses the first message in a text.
pub(super) fn message(kind: &MessageDescriptor, text: &[u8]) -> serde_json::Result<DynamicMessage> {
    MessageSeed(kind).deserialize(&mut serde_json::Deserializer::from_slice(text))
}

/// Parses a message of this type.
struct MessageSeed<'a>(&'a MessageDescriptor);

/// Parses a field's value; `None` if it stays unset.
struct FieldSeed<'a>(&'a FieldDescriptor);

/// Parses a single value: that of a field, or an item of a repeated one.
struct ValueSeed<'a>(&'a Kind);

impl<'de> DeserializeSeed<'de> for MessageSeed<'_> {
    type Value = DynamicMessage;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<DynamicMessage, D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageSeed<'_> {
    type Value = DynamicMessage;

    fn expecting(&self, to: &mut Formatter<'_>) -> Written {
        write!(to, "an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<DynamicMessage, A::Error> {
        let mut message = DynamicMessage::new(self.0.clone());
        let mut seen = BTreeSet::new();
        while let Some(name) = from.next_key::<Cow<'_, str>>()? {
            let field = self.0.get_field_by_json_name(&name);
            let Some(field) = field.or_else(|| self.0.get_field_by_name(&name)) else {
                from.next_value::<IgnoredAny>()?;
                continue;
            };
            if !seen.insert(field.number()) {
                return Err(A::Error::custom(format!("duplicate field {name:?}")));
            }
            let Some(value) = from.next_value_seed(FieldSeed(&field))? else { continue };
            let choice = field.containing_oneof();
            if choice.is_some_and(|one| one.fields().any(|other| message.has_field(&other))) {
                return Err(A::Error::custom(format!("{name:?} excludes what is set already")));
            }
            message.set_field(&field, value);
        }
        Ok(message)
    }
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<Value>, D::Error> {
        from.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for FieldSeed<'_> {
    type Value = Option<Value>;

    fn expecting(&self, to: &mut Formatter<'_>) -> Written {
        write!(to, "a value for {}", self.0.name())
    }

    fn visit_none<E: Error>(self) -> Result<Option<Value>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Option<Value>, D::Error> {
        if self.0.is_list() {
            return from.deserialize_seq(self);
        }
        ValueSeed(&self.0.kind()).deserialize(from)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Option<Value>, A::Error> {
        let (kind, mut values) = (self.0.kind(), Vec::new());
        while let Some(value) = from.next_element_seed(ValueSeed(&kind))? {
            values.extend(value);
        }
        Ok(Some(Value::List(values)))
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<Value>, D::Error> {
        match self.0 {
            Kind::Message(kind) => {
                MessageSeed(kind).deserialize(from).map(Value::Message).map(Some)
            }
            _ => from.deserialize_any(self),
        }
    }
}

impl Visitor<'_> for ValueSeed<'_> {
    type Value = Option<Value>;

    fn expecting(&self, to: &mut Formatter<'_>) -> Written {
        write!(to, "a value of the kind {:?}", self.0)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Option<Value>, E> {
        match self.0 {
            Kind::Bool => Ok(Some(Value::Bool(value))),
            _ => Err(E::invalid_type(serde::de::Unexpected::Bool(value), &self)),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Option<Value>, E> {
        self.whole(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Option<Value>, E> {
        self.whole(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Option<Value>, E> {
        if value.fract() != 0.0 {
            return Err(E::custom(format!("{value} is not an integer")));
        }
        // The cast saturates, so a number that is too large for every field stays so.
        self.whole(value as i128)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Option<Value>, E> {
        match self.0 {
            Kind::String => Ok(Some(Value::String(text.to_owned()))),
            Kind::Bytes => match bytes(text) {
                Ok(bytes) => Ok(Some(Value::Bytes(bytes.into()))),
                Err(why) => Err(E::custom(format!("invalid base64: {why}"))),
            },
            // An unknown name is ignored like an unknown field.
            Kind::Enum(names) => {
                Ok(names.get_value_by_name(text).map(|value| Value::EnumNumber(value.number())))
            }
            _ => match number(text) {
                Some(number) => self.whole(number),
                None => Err(E::invalid_value(serde::de::Unexpected::Str(text), &self)),
            },
        }
    }
}

impl ValueSeed<'_> {
    fn whole<E: Error>(self, number: i128) -> Result<Option<Value>, E> {
        let value = match self.0 {
            Kind::Int32 => i32::try_from(number).map(Value::I32),
            Kind::Int64 => i64::try_from(number).map(Value::I64),
            Kind::Uint32 => u32::try_from(number).map(Value::U32),
            Kind::Uint64 => u64::try_from(number).map(Value::U64),
            Kind::Enum(_) => i32::try_from(number).map(Value::EnumNumber),
            _ => return Err(E::custom(format!("a number where {:?} is expected", self.0))),
        };
        value.map(Some).map_err(|_| E::custom(format!("{number} is out of range")))
    }
}

/// A whole number in a string, in JSON's notation.
fn number(text: &str) -> Option<i128> {
    if text.trim() != text {
        return None;
    }
    let number: serde_json::Number = serde_json::from_str(text).ok()?;
    let whole = number.as_f64().filter(|value| value.fract() == 0.0).map(|value| value as i128);
    number.as_i128().or(whole)
}

/// Decodes base64 as Go does: line ends are ignored, and padding is complete or absent.
fn bytes(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    // A search by characters would take longer than the decoding.
    let has_either = |one, other| memchr::memchr2(one, other, text.as_bytes()).is_some();
    let alphabet = if has_either(b'-', b'_') { alphabet::URL_SAFE } else { alphabet::STANDARD };
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    let engine = GeneralPurpose::new(&alphabet, config);
    if has_either(b'\r', b'\n') {
        return engine.decode(text.replace(['\r', '\n'], ""));
    }
    engine.decode(text)
}

#[cfg(test)]
mod tests {
    use super::super::routes::route;
    use super::*;

    /// The fields that are parsed from a range request, or `None` if it is refused.
    fn read(text: &str) -> Option<String> {
        let kind = route("/v3/kv/range").expect("a route").input();
        let message = message(&kind, text.as_bytes()).ok()?;
        let fields = message.fields().map(|(field, value)| format!("{}={value}", field.name()));
        Some(fields.collect::<Vec<_>>().join(" "))
    }

    /// Each case was verified with etcd's gateway.
    #[test]
    fn texts_are_read_as_by_etcd() {
        let table = [
            (r#"{"range_end":"YQ=="}"#, Some(r#"range_end="a""#)),
            (r#"{"rangeEnd":"YQ"}"#, Some(r#"range_end="a""#)),
            (r#"{"limit":1,"limit":2}"#, None),
            (r#"{"range_end":"YQ==","rangeEnd":"YQ=="}"#, None),
            (r#"{"limit":null,"limit":2}"#, None),
            (r#"{"x":1,"x":2,"limit":null}"#, Some("")),
            (r#"{"limit":"5"}"#, Some("limit=5")),
            (r#"{"limit":5.0}"#, Some("limit=5")),
            (r#"{"limit":"5e2"}"#, Some("limit=500")),
            (r#"{"limit":5.5}"#, None),
            (r#"{"limit":" 5"}"#, None),
            (r#"{"limit":"+5"}"#, None),
            (r#"{"limit":"05"}"#, None),
            (r#"{"limit":true}"#, None),
            (r#"{"limit":9223372036854775807}"#, Some("limit=9223372036854775807")),
            (r#"{"limit":9223372036854775808}"#, None),
            (r#"{"limit":1e30}"#, None),
            (r#"{"sort_order":"DESCEND"}"#, Some("sort_order=2")),
            (r#"{"sort_order":2}"#, Some("sort_order=2")),
            (r#"{"sort_order":"SIDEWAYS"}"#, Some("")),
            (r#"{"key":"_-8"}"#, Some(r#"key="\377\357""#)),
            (r#"{"key":"/+8="}"#, Some(r#"key="\377\357""#)),
            (r#"{"key":"/-8="}"#, None),
            (r#"{"key":"YWJj\n"}"#, Some(r#"key="abc""#)),
            (r#"{"key":"YQ="}"#, None),
            (r#"{"key":5}"#, None),
            (r#"{"serializable":"true"}"#, None),
            ("null", None),
            ("[]", None),
        ];
        for (text, expected) in table {
            assert_eq!(read(text).as_deref(), expected, "{text}");
        }
    }
}
