//! YAML in the form of Go's library, which kubectl prints.

mod scalar;

use scalar::{push_key, push_scalar};
use serde_json::Value;
use std::cmp::Ordering;

/// A document with one object.
pub(super) fn document(object: &Value) -> String {
    let mut out = String::new();
    push_value(&mut out, object, 0);
    out
}

/// Writes a value behind `key:`, `- ` or nothing, and ends its last line. `indent` is that of the map or
/// list that it belongs to.
fn push_value(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by(|(a, _), (b, _)| order(a, b));
            for (at, (key, value)) in entries.into_iter().enumerate() {
                if at > 0 {
                    out.extend(std::iter::repeat_n(' ', indent));
                }
                if push_key(out, key, indent) {
                    push_entry(out, value, indent);
                } else {
                    out.push(' ');
                    push_value(out, value, indent + 2);
                }
            }
        }
        Value::Array(list) if !list.is_empty() => {
            for (at, item) in list.iter().enumerate() {
                if at > 0 {
                    out.extend(std::iter::repeat_n(' ', indent));
                }
                out.push_str("- ");
                push_value(out, item, indent + 2);
            }
        }
        Value::Object(_) => out.push_str("{}\n"),
        Value::Array(_) => out.push_str("[]\n"),
        scalar => push_scalar(out, scalar, indent),
    }
}

/// Writes the value of a key. Lists stand below the key, maps behind two more spaces.
fn push_entry(out: &mut String, value: &Value, indent: usize) {
    let below = match value {
        Value::Object(map) if !map.is_empty() => indent + 2,
        Value::Array(list) if !list.is_empty() => indent,
        _ => {
            out.push(' ');
            return push_value(out, value, indent + 2);
        }
    };
    out.push('\n');
    out.extend(std::iter::repeat_n(' ', below));
    push_value(out, value, below);
}

/// A part of a key. Marks come first, then numbers by their value, then letters.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KeyPart<'a> {
    Mark(char),
    /// The number of digits, the digits, and the number of zeros in front of them.
    Number(usize, &'a str, usize),
    Letter(char),
}

/// The order of keys.
fn order(a: &str, b: &str) -> Ordering {
    key_parts(a).cmp(key_parts(b))
}

fn key_parts(key: &str) -> impl Iterator<Item = KeyPart<'_>> {
    let mut rest = key;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (part, behind) = rest.split_at(digits.max(first.len_utf8()));
        rest = behind;
        let number = part.trim_start_matches('0');
        Some(match first {
            '0'..='9' => KeyPart::Number(number.len(), number, part.len() - number.len()),
            letter if letter.is_alphabetic() => KeyPart::Letter(letter),
            mark => KeyPart::Mark(mark),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_the_order_of_kubectl() {
        let keys = "app app-1 app.k8s.io/name app2 app10 app010 appB appa b- b0 b1 b1a ba é";
        let mut sorted: Vec<&str> = keys.split(' ').rev().collect();
        sorted.sort_by(|a, b| order(a, b));
        assert_eq!(sorted.join(" "), keys);
    }
}
