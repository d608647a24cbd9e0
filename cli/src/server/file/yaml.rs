//! Reads YAML as etcd's library does, which turns it into JSON.

use super::respell::respelled;
use crate::server::values::yaml_number;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::de::{EnumAccess, VariantAccess};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt;

/// The first document of a text; `null` if it has none.
pub(super) fn first_document(text: &str) -> Result<Value, serde_yaml_ng::Error> {
    let text = &respelled(text);
    let first = serde_yaml_ng::Deserializer::from_str(text).next();
    first.map_or(Ok(Value::Null), |document| Reader { text }.deserialize(document))
}

/// Follows merge keys. serde_yaml_ng can do that too, but lets a key win over a merge that comes after it, and refuses
/// repeated keys. In etcd, whatever comes last wins.
#[derive(Clone, Copy)]
struct Reader<'a> {
    text: &'a str,
}

/// A key, which is a part of the text unless it has escapes.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl Reader<'_> {
    /// In quotes, `<<` is a key like any other. serde does not pass quotes on, so they are looked up in the text.
    fn is_merge(self, key: &str) -> bool {
        let start = key.as_ptr().addr().checked_sub(self.text.as_ptr().addr());
        let before = start.and_then(|start| self.text.get(..start));
        key == "<<" && !before.is_some_and(|it| it.ends_with(['"', '\'']))
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(Key(key)) = entries.next_key()? {
            let sources = match entries.next_value_seed(self)? {
                value if !self.is_merge(&key) => {
                    map.insert(key.into_owned(), value);
                    continue;
                }
                Value::Array(sources) => sources,
                source => vec![source],
            };
            // Within one merge, the first source wins.
            for source in sources.into_iter().rev() {
                let Value::Object(source) = source else {
                    return Err(Error::custom("<< needs a map, or a list of maps"));
                };
                map.extend(source);
            }
        }
        Ok(Value::Object(map))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    /// A value with a tag. As in etcd, an unknown tag means nothing.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (tag, value): (String, _) = tagged.variant()?;
        let meant = match (tag.as_str(), value.newtype_variant_seed(self)?) {
            ("binary", value) => value.as_str().and_then(decoded).map(Value::String),
            ("int" | "float", Value::String(text)) => yaml_number(&text).map(Value::Number),
            (_, value) => Some(value),
        };
        meant.ok_or_else(|| Error::custom(format!("invalid value for the tag !!{tag}")))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_bool<E>(self, is_on: bool) -> Result<Value, E> {
        Ok(is_on.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
}

/// The text in some lines of base64.
fn decoded(lines: &str) -> Option<String> {
    let bytes = BASE64_STANDARD.decode(lines.replace(['\r', '\n'], "")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
