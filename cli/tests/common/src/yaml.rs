//! The YAML that we ship, as JSON values.

use granit_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The first document of a text; `null` if it has none. A merge key stays a key like any other.
#[must_use]
pub fn parse(text: &str) -> Value {
    let events = Parser::new_from_str(text).map(|event| event.expect("the text is YAML").0);
    let mut events = events.skip_while(|event| !event.is_node());
    next_value(&mut events, &mut BTreeMap::new()).unwrap_or_default()
}

/// `None` at the end of a list or a map.
fn next_value<'a>(
    events: &mut impl Iterator<Item = Event<'a>>,
    anchors: &mut BTreeMap<usize, Value>,
) -> Option<Value> {
    let event = events.next()?;
    let mut next = || next_value(events, anchors);
    let value = match &event {
        Event::Scalar { value, style, .. } => scalar(value, style),
        Event::SequenceStart { .. } => std::iter::from_fn(next).collect(),
        Event::MappingStart { .. } => {
            let entry = || Some((next()?.as_str().expect("a key is a text").to_owned(), next()?));
            Value::Object(Map::from_iter(std::iter::from_fn(entry)))
        }
        _ => anchors[&event.alias_id()?].clone(),
    };
    anchors.extend(event.anchor_id().map(|anchor| (anchor, value.clone())));
    Some(value)
}

fn scalar(text: &str, style: &ScalarStyle) -> Value {
    match text {
        _ if !style.is_plain() => text.into(),
        "" | "~" => Value::Null,
        _ => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
    }
}
