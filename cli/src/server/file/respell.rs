//! Respells what serde_yaml_ng would read otherwise than etcd.
//!
//! - If two anchors have one name, the library takes an alias of the second for one of the anchor after it.
//! - The library drops the tag `!!binary`, and checks those of numbers and booleans by the rules of YAML 1.2. It passes
//!   a tag on if that has only one `!`.

use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

const TAGS: [&str; 4] = ["!!binary", "!!bool", "!!float", "!!int"];

/// A text with the same meaning, in which each anchor has a name of its own and each of [`TAGS`] has one `!`.
pub(super) fn respelled(text: &str) -> String {
    if !is_yaml(text) {
        return text.to_owned();
    }
    let mut anchors = BTreeSet::new();
    let has_twins = marked_words(text).any(|(_, it)| it.starts_with('&') && !anchors.insert(it));
    let is_misread =
        |word: &str| if word.starts_with('!') { TAGS.contains(&word) } else { has_twins };
    let (mut respelled, mut copied) = (String::new(), 0);
    let mut places = BTreeMap::new();
    for (at, word) in marked_words(text).filter(|(at, it)| is_misread(it) && is_token(text, *at)) {
        respelled.push_str(&text[copied..at]);
        copied = at + word.len();
        let (sign, name) = word.split_at(1);
        if sign == "&" {
            places.insert(name, at);
        }
        match places.get(name) {
            Some(place) => respelled.push_str(&format!("{word}-{place}")),
            None => respelled.push_str(name),
        }
    }
    respelled + &text[copied..]
}

/// All that looks like an anchor, an alias or a tag of YAML's own, with its place.
fn marked_words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
    text.match_indices(['&', '*', '!']).filter_map(move |(at, _)| {
        let rest = &text[at..];
        let name = rest.strip_prefix("!!").or_else(|| rest.strip_prefix(['&', '*']))?;
        Some((at, &rest[..rest.len() - name.trim_start_matches(is_of_name).len()]))
    })
}

/// Whether the sign at a place begins a token, and is no part of a text or a comment. Only the parser knows that, and
/// shows it: no token may begin with `@`.
fn is_token(text: &str, at: usize) -> bool {
    !is_yaml(&format!("{}@{}", &text[..at], &text[at + 1..]))
}

fn is_yaml(text: &str) -> bool {
    let first = serde_yaml_ng::Deserializer::from_str(text).next();
    first.is_none_or(|document| IgnoredAny::deserialize(document).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_anchors_aliases_and_tags_change() {
        for (text, expected) in [
            ("[&a x, *a, &b y]", "[&a x, *a, &b y]"),
            ("[&a x, *a, &a y, *a]", "[&a-1 x, *a-1, &a-11 y, *a-11]"),
            ("[&a x, x &a *a, '*a', *a] # &a", "[&a-1 x, x &a *a, '*a', *a-1] # &a"),
            ("[!!int 1, !!str a, a !!int, '!!int']", "[!int 1, !!str a, a !!int, '!!int']"),
            ("[&a x, &a y, *b]", "[&a x, &a y, *b]"),
        ] {
            assert_eq!(respelled(text), expected);
        }
    }
}
