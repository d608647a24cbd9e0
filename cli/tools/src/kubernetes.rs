//! Kubernetes' objects as `kubectl get -o yaml` prints them.
//!
//! ```text
//!   value ─► frame, if compressed ─► object: protobuf with the types of `types.txt`; JSON; CBOR ─► tree ─► yaml
//! ```

mod cbor;
mod frame;
mod object;
mod types;
mod wire;
mod yaml;

use crate::formats::quoted;
use keel_host::text::is_hidden;
use object::{DecodedObject, ObjectError};
use serde_json::Value;
use std::borrow::Cow;

/// A value in readable form: the YAML of a Kubernetes object, any other text as it is, and other bytes
/// as a quoted text. The YAML ends without a line break. An object does not hold its own version, which
/// is the revision of its key.
pub fn readable(value: &[u8], revision: i64) -> String {
    shown(value, Some(revision)).unwrap_or_else(|| match std::str::from_utf8(value) {
        Ok(text) if !text.contains(is_unsafe) => text.to_owned(),
        _ => quoted(value),
    })
}

/// The YAML of a Kubernetes object, or why it cannot be decoded; `None` if the value is something else.
pub fn object(value: &[u8]) -> Option<String> {
    shown(value, None)
}

/// What an API server has compressed into a value, or else the value itself.
pub fn uncompressed(value: &[u8]) -> Cow<'_, [u8]> {
    frame::open(value).and_then(Result::ok).unwrap_or(value.into())
}

fn shown(value: &[u8], revision: Option<i64>) -> Option<String> {
    let DecodedObject { mut object, left_out } = match decoded(value)? {
        Ok(decoded) => decoded,
        Err(error) => return Some(format!("# This object cannot be decoded: {error}.")),
    };
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        // kubectl leaves them out, too: they say who set which field, at great length.
        metadata.remove("managedFields");
        let version = revision.map(|revision| revision.to_string().into());
        metadata.extend(version.map(|version| (String::from("resourceVersion"), version)));
    }
    let mut text = String::new();
    for part in left_out {
        text += &format!(
            "# Left out, since Kubernetes {} does not have it: {part}\n",
            types::release()
        );
    }
    Some(text + yaml::document(&object).trim_end_matches('\n'))
}

/// Whether a character may change what a terminal shows elsewhere.
fn is_unsafe(c: char) -> bool {
    is_hidden(c) && !matches!(c, '\n' | '\t')
}

/// A Kubernetes object; `None` if the value is something else.
fn decoded(value: &[u8]) -> Option<Result<DecodedObject, ObjectError>> {
    let Some(content) = frame::open(value) else { return decoded_plain(value) };
    Some(content.and_then(|content| decoded_plain(&content).unwrap_or(Err(ObjectError::NoKind))))
}

/// An object that is not in a frame; `None` if the value is something else.
fn decoded_plain(value: &[u8]) -> Option<Result<DecodedObject, ObjectError>> {
    if let Some(message) = value.strip_prefix(b"k8s\0") {
        return Some(object::read(message));
    }
    if value.starts_with(b"k8s:enc:") {
        return Some(Err(ObjectError::Encrypted));
    }
    // Custom resources are stored as JSON or as CBOR, like other programs' values.
    let object = match value.strip_prefix(cbor::MAGIC).map(cbor::read) {
        Some(Ok(object)) => object,
        Some(Err(error)) => return Some(Err(error)),
        None if value.starts_with(b"{") => serde_json::from_slice(value).ok()?,
        None => return None,
    };
    let is_object = ["apiVersion", "kind"].iter().all(|field| object[field].is_string());
    is_object.then(|| Ok(DecodedObject::whole(object)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    /// Objects as an API server stores them, and what kubectl prints of them. `tests/kubernetes/main.go`
    /// writes them.
    const OBJECTS: &str = include_str!("../../tests/kubernetes/objects.txt");

    /// The stored bytes and the YAML of each object.
    fn objects() -> impl Iterator<Item = (Vec<u8>, &'static str)> {
        OBJECTS.split("---\n").skip(1).map(|object| {
            let (yaml, stored) = object.split_once("\n...\n").expect("the stored bytes follow");
            let stored = STANDARD.decode(stored.replace('\n', "")).expect("it is base64");
            (stored, yaml)
        })
    }

    #[test]
    fn objects_look_as_kubectl_prints_them() {
        for (stored, yaml) in objects() {
            assert_eq!(object(&stored).as_deref(), Some(yaml));
            assert_eq!(object(&frame::tests::compressed(&stored)).as_deref(), Some(yaml));
        }
    }

    /// The code of Kubernetes 1.38.0 has written these values.
    #[test]
    fn both_kinds_of_an_api_servers_frames_are_read() {
        let long = format!("apiVersion: a/v1\nkind: B\nx: {}", "ab".repeat(100));
        for (value, yaml) in [
            (
                "AGs4cwCgfaSHeyJhcGlWZXJzaW9uIjoiYS92MSIsImtpbmQiOiJCIn0=",
                "apiVersion: a/v1\nkind: B",
            ),
            (
                "AGs4cwH90bP07wHcyDEKgDAMQNG7/Dkgrhk9hHtEhyBEaaEUSu9eeo3yttew388nZf8CxbayI7weN8qBUOdea6CPAAAA//8=",
                long.as_str(),
            ),
        ] {
            let value = STANDARD.decode(value).expect("it is base64");
            assert_eq!(object(&value).as_deref(), Some(yaml));
        }
    }

    /// Each beginning of an object is an error or an object, and so is each with a changed byte.
    #[test]
    fn damaged_objects_cause_no_panic() {
        for (stored, _) in objects() {
            for end in 4..stored.len() {
                let shown = readable(&stored[..end], 1);
                assert!(shown.starts_with("# This object") || shown.contains("kind:"), "{shown}");
                let mut changed = stored.clone();
                changed[end] ^= 1 << (end % 8);
                readable(&changed, 1);
            }
        }
    }

    /// A field with a length, and the lengths around it.
    fn nested(depth: usize, tag: &[u8], mut inner: Vec<u8>) -> Vec<u8> {
        for _ in 0..depth {
            let mut outer = tag.to_vec();
            prost::encoding::encode_varint(inner.len() as u64, &mut outer);
            outer.extend(inner);
            inner = outer;
        }
        inner
    }

    /// A stored object of a type, with the bytes of its fields.
    fn stored(version: &str, kind: &str, fields: Vec<u8>) -> Vec<u8> {
        let text = |tag: u8, text: &str| nested(1, &[tag], text.as_bytes().to_vec());
        let kind = nested(1, &[0x0a], [text(0x0a, version), text(0x12, kind)].concat());
        [b"k8s\0".to_vec(), kind, nested(1, &[0x12], fields)].concat()
    }

    #[test]
    fn unknown_fields_are_named() {
        // Field 15 of the metadata was removed, and older releases wrote it although it was empty.
        let metadata = nested(1, &[0x0a], b"\x0a\x03web\x7a\x00".to_vec());
        let container = nested(1, &[0x12], b"\x0a\x01c\x98\x06\x00".to_vec());
        let spec = [container.repeat(2), nested(1, &[0xa2, 0x06], b"new".to_vec())].concat();
        let pod = stored("v1", "Pod", [metadata, nested(1, &[0x12], spec)].concat());
        let shown = object(&pod).expect("it is an object");
        let notes =
            shown.lines().filter_map(|line| line.strip_prefix("# Left out")?.split_once(": "));
        let notes: Vec<&str> = notes.map(|(_, part)| part).collect();
        assert_eq!(notes, ["field 100 of .spec", "field 99 of .spec.containers"], "{shown}");
    }

    #[test]
    fn only_a_time_without_fields_is_null() {
        for (time, expected) in [
            (&b"\x08\x00\x10\x00"[..], Some("  deletionTimestamp: \"1970-01-01T00:00:00Z\"")),
            (b"", Some("  deletionTimestamp: null")),
        ] {
            let metadata = nested(1, &[0x0a], nested(1, &[0x4a], time.to_vec()));
            let shown = object(&stored("v1", "ConfigMap", metadata)).expect("it is an object");
            assert_eq!(shown.lines().find(|line| line.contains("deletion")), expected);
        }
        let renewed = nested(1, &[0x12], nested(1, &[0x22], b"\x08\x00\x10\x00".to_vec()));
        let shown = object(&stored("coordination.k8s.io/v1", "Lease", renewed));
        assert!(shown.is_some_and(|yaml| yaml.ends_with("\"1970-01-01T00:00:00.000000Z\"")));
    }

    #[test]
    fn other_values_and_bad_objects_are_reported_in_a_line() {
        let metadata = nested(1, &[0x0a], b"\x0a\x03web\x1a\x02ns".to_vec());
        // Of a schema, what is not allowed is a schema, too.
        let schema = nested(400, &[0xe2, 0x01], Vec::new());
        let schema =
            nested(1, &[0x12], nested(1, &[0x3a], nested(1, &[0x22], nested(1, &[0x0a], schema))));
        for (value, expected) in [
            (b"plain text\n".to_vec(), "plain text\n"),
            (b"\x1b[2J".to_vec(), r#""\x1b[2J""#),
            (b"\xff\0".to_vec(), r#""\xff\x00""#),
            ("a\u{202e}b".into(), r#""a\u202eb""#),
            (
                "{\"apiVersion\":\"a/v1\",\"kind\":\"\u{202e}\"}".into(),
                "apiVersion: a/v1\nkind: \"\\u202E\"",
            ),
            (
                b"\xd9\xd9\xf7\xa3\x44kind\x41B\x4aapiVersion\x44a/v1\x41x\x84\x20\xf9\x3e\x00\xf6\xd6\x41\xff".to_vec(),
                "apiVersion: a/v1\nkind: B\nx:\n- -1\n- 1.5\n- null\n- /w==",
            ),
            (b"\xd9\xd9\xf7\xa3".to_vec(), "# This object cannot be decoded: it is not valid CBOR."),
            (
                [&b"\xd9\xd9\xf7"[..], &[0x81; 100_000]].concat(),
                "# This object cannot be decoded: it is not valid CBOR.",
            ),
            (br#"{"a":1}"#.to_vec(), r#"{"a":1}"#),
            (
                b"{\"apiVersion\":\"a/v1\",\"kind\":\"B\",\"x\":[1,{}]}".to_vec(),
                "apiVersion: a/v1\nkind: B\nx:\n- 1\n- {}",
            ),
            (
                b"k8s:enc:aescbc:v1:key1:\x8f".to_vec(),
                "# This object cannot be decoded: the API server has encrypted it.",
            ),
            (
                frame::tests::compressed(&frame::tests::compressed(b"k8s\0\x0a")),
                "# This object cannot be decoded: its kind is missing.",
            ),
            (b"k8s\0".to_vec(), "# This object cannot be decoded: its kind is missing."),
            (b"k8s\0\x0a".to_vec(), "# This object cannot be decoded: it ends too early."),
            (
                stored("a/v1", "New", metadata),
                "# Left out, since Kubernetes 1.37.4 does not have it: all of this kind but its metadata\n\
                 apiVersion: a/v1\nkind: New\nmetadata:\n  name: web\n  namespace: ns\n  resourceVersion: \"7\"",
            ),
            (
                stored("v1", "Pod", vec![0x0a, 9]),
                "# This object cannot be decoded: it ends too early.",
            ),
            (
                stored("v1", "Pod", vec![0x08, 9]),
                "# This object cannot be decoded: the field metadata has another type.",
            ),
            (
                stored("v1", "Pod", nested(1, &[0x12], [0x12, 0].repeat(200_000))),
                "# This object cannot be decoded: it has more than 100000 parts.",
            ),
            (
                stored("apiextensions.k8s.io/v1", "CustomResourceDefinition", schema),
                "# This object cannot be decoded: its parts are nested deeper than 100 levels.",
            ),
        ] {
            assert_eq!(readable(&value, 7), expected);
        }
    }
}
