//! Names of users and roles that are not UTF-8. etcd before 3.7 takes any bytes, and writes them into
//! its log before it checks a permission, so every member must be able to apply them.
//!
//! Each stray byte becomes one of Unicode's last 128 characters, which are for private use, and turns
//! back into that byte in a snapshot.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

/// The character that stands for a byte is this plus the byte.
const ESCAPES: u32 = 0x10_ff00;

/// The text for any bytes.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk.invalid().iter().filter_map(|byte| char::from_u32(ESCAPES + u32::from(*byte))),
        );
    }
    text
}

/// The bytes that [`escape`] has made this text of. Different texts give different bytes.
pub(super) fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match u32::from(character).checked_sub(ESCAPES) {
            Some(byte) => bytes.push(byte.to_le_bytes()[0]),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    if escape(&bytes) == text { bytes } else { text.into() }
}

/// An entry with its texts escaped; `None` if it is no protobuf message.
pub(super) fn escape_entry(entry: &[u8]) -> Option<Vec<u8>> {
    map_fields(entry, |number, body| {
        // The fields of `InternalRaftRequest` that a client's texts get into, and those texts.
        let texts: &[u32] = match number {
            100 => &[2],
            1100 => &[1, 2, 4],
            1012 | 1103 => &[1, 2, 3],
            1104 | 1105 => &[1, 2],
            1101 | 1102 | 1200..=1204 => &[1],
            _ => return Some(body.to_vec()),
        };
        map_fields(body, |number, text| {
            Some(if texts.contains(&number) { escape(text).into_bytes() } else { text.to_vec() })
        })
    })
}

/// A message in which `map` has replaced each field that has a length.
fn map_fields(mut message: &[u8], map: impl Fn(u32, &[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let mut mapped = Vec::with_capacity(message.len());
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let value = decode_varint(&mut message).ok()?;
        encode_key(number, wire_type, &mut mapped);
        match wire_type {
            WireType::Varint => encode_varint(value, &mut mapped),
            WireType::LengthDelimited => {
                let body = map(number, message.split_off(..usize::try_from(value).ok()?)?)?;
                encode_varint(body.len() as u64, &mut mapped);
                mapped.extend(body);
            }
            _ => return None,
        }
    }
    Some(mapped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back_and_no_two_names_become_one() {
        for bytes in [&b"ann"[..], "jürgen".as_bytes(), b"j\xfcrgen", b"\xc3", b"\xff\xfe\x80"] {
            assert_eq!(unescape(&escape(bytes)), bytes);
        }
        // A client may use these characters, too.
        for text in ["\u{10ffc3}\u{10ffa9}", "\u{10ff41}"] {
            assert_eq!(unescape(text), text.as_bytes());
        }
    }
}
