//! The fields of Kubernetes' built-in types.
//!
//! `types.txt` has three parts, with empty lines between them: the release of Kubernetes; a line
//! `VERSION KIND MESSAGE` for each kind of object; and one for each message, with its fields: `NAME=NUMBER RULE KIND`
//! without the spaces. Messages with the same fields are one. `cli/tests/kubernetes/main.go` writes the file.

use std::collections::BTreeMap;
use std::sync::LazyLock;

static TYPES: LazyLock<Types> = LazyLock::new(|| Types::parse(include_str!("types.txt")));

struct Types {
    release: &'static str,
    /// The message of each version and kind.
    objects: BTreeMap<(&'static str, &'static str), &'static str>,
    messages: BTreeMap<&'static str, Vec<Field>>,
}

/// A field of a message.
#[derive(Debug)]
pub(super) struct Field {
    /// Its name in YAML.
    pub(super) name: &'static str,
    pub(super) number: u64,
    pub(super) rule: FieldRule,
    pub(super) kind: FieldKind,
}

/// What is printed of a field that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldRule {
    /// Nothing, and nothing of an empty one.
    Filled,
    /// `?`: nothing, but an empty one is shown.
    Present,
    /// `!`: the empty value.
    Always,
    /// `~`: null.
    Nullable,
    /// `<`: its fields belong to the message around it.
    Inline,
}

/// The type of a field.
#[derive(Debug)]
pub(super) enum FieldKind {
    Bool,
    Int,
    Float,
    Text,
    /// Printed as base64.
    Bytes,
    /// A message that is printed as a single value or in another form than its fields.
    Special(Special),
    Message(&'static str),
    List(Box<FieldKind>),
    Map(Box<FieldKind>),
}

/// Messages with a form of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Time,
    MicroTime,
    Duration,
    Quantity,
    IntOrString,
    /// JSON in a field.
    Json,
    /// A list of texts.
    Texts,
    SchemaOrBool,
    SchemaOrList,
    SchemaOrTexts,
}

/// The release of Kubernetes whose types these are.
pub(super) fn release() -> &'static str {
    TYPES.release
}

/// The fields of a kind of object; `None` if it is not known.
pub(super) fn of_object(version: &str, kind: &str) -> Option<&'static [Field]> {
    TYPES.objects.get(&(version, kind)).map(|message| of_message(message))
}

/// The fields of a message.
pub(super) fn of_message(name: &str) -> &'static [Field] {
    TYPES.messages.get(name).map_or(&[], |fields| fields)
}

impl Types {
    fn parse(text: &'static str) -> Types {
        let (title, text) = text.split_once("\n\n").unwrap_or_default();
        let release = title.trim_start_matches("Kubernetes ");
        let (objects, messages) = text.split_once("\n\n").unwrap_or_default();
        let objects = objects.lines().filter_map(|line| {
            let mut words = line.split(' ');
            Some(((words.next()?, words.next()?), words.next()?))
        });
        let messages = messages.lines().map(|line| {
            let (name, fields) = line.split_once(' ').unwrap_or((line, ""));
            (name, fields.split(' ').filter_map(Field::parse).collect())
        });
        Types { release, objects: objects.collect(), messages: messages.collect() }
    }
}

impl Field {
    fn parse(text: &'static str) -> Option<Field> {
        let (name, rest) = text.split_once('=')?;
        let (number, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (rule, kind) = match rest.split_at(1) {
            ("?", kind) => (FieldRule::Present, kind),
            ("!", kind) => (FieldRule::Always, kind),
            ("~", kind) => (FieldRule::Nullable, kind),
            ("<", kind) => (FieldRule::Inline, kind),
            _ => (FieldRule::Filled, rest),
        };
        Some(Field { name, number: number.parse().ok()?, rule, kind: FieldKind::parse(kind) })
    }
}

impl FieldKind {
    fn parse(text: &'static str) -> FieldKind {
        if let Some(item) = text.strip_prefix("[]") {
            return FieldKind::List(Box::new(FieldKind::parse(item)));
        }
        if let Some(item) = text.strip_prefix("{}") {
            return FieldKind::Map(Box::new(FieldKind::parse(item)));
        }
        FieldKind::Special(match text {
            "bool" => return FieldKind::Bool,
            "int" => return FieldKind::Int,
            "float" => return FieldKind::Float,
            "string" => return FieldKind::Text,
            "bytes" => return FieldKind::Bytes,
            "time" => Special::Time,
            "microtime" => Special::MicroTime,
            "duration" => Special::Duration,
            "quantity" => Special::Quantity,
            "intorstring" => Special::IntOrString,
            "json" => Special::Json,
            "strings" => Special::Texts,
            "schemaorbool" => Special::SchemaOrBool,
            "schemaorarray" => Special::SchemaOrList,
            "schemaorstrings" => Special::SchemaOrTexts,
            message => return FieldKind::Message(message),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every message that a field names is there, and has fields if it ever has any.
    #[test]
    fn the_types_are_complete() {
        fn check(kind: &FieldKind) {
            match kind {
                FieldKind::Message(name) => {
                    assert!(TYPES.messages.contains_key(name), "{name} is missing");
                }
                FieldKind::List(item) | FieldKind::Map(item) => check(item),
                _ => {}
            }
        }
        assert!(TYPES.objects.values().all(|name| !of_message(name).is_empty()));
        TYPES.messages.values().flatten().for_each(|field| check(&field.kind));
        let modules = include_str!("../../../tests/kubernetes/go.mod");
        assert!(modules.contains(&release().replacen("1.", "k8s.io/api v0.", 1)), "{}", release());
        assert!(of_object("v1", "Pod").is_some_and(|pod| pod.len() == 3));
    }
}
