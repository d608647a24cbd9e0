//! HPACK (RFC 7541): header fields that name an entry of a table, or add one to it.

use super::huffman;
use bytes::Bytes;
use http::{HeaderName, StatusCode};
use std::collections::VecDeque;
use std::sync::LazyLock;

/// The size of the dynamic table, which both sides know without a word.
const TABLE_BYTES: usize = 4096;

/// What an entry counts for besides its texts.
const ENTRY_BYTES: usize = 32;

/// The table that every connection begins with.
#[rustfmt::skip]
const STATIC: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""), ("cache-control", ""),
    ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""),
    ("etag", ""), ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""),
    ("if-modified-since", ""), ("if-none-match", ""), ("if-range", ""), ("if-unmodified-since", ""),
    ("last-modified", ""), ("link", ""), ("location", ""), ("max-forwards", ""), ("proxy-authenticate", ""),
    ("proxy-authorization", ""), ("range", ""), ("referer", ""), ("refresh", ""), ("retry-after", ""),
    ("server", ""), ("set-cookie", ""), ("strict-transport-security", ""), ("transfer-encoding", ""),
    ("user-agent", ""), ("vary", ""), ("via", ""), ("www-authenticate", ""),
];

static FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    let field = |(name, value): (&'static str, &'static str)| Field {
        name: Name::of(name.as_bytes()),
        value: Bytes::from_static(value.as_bytes()),
    };
    STATIC.into_iter().map(field).collect()
});

/// The name of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Method,
    Scheme,
    Authority,
    Path,
    Header(HeaderName),
    /// One that no request may have, of this length.
    Invalid(usize),
}

impl Name {
    fn of(name: &[u8]) -> Name {
        match name {
            b":method" => Name::Method,
            b":scheme" => Name::Scheme,
            b":authority" => Name::Authority,
            b":path" => Name::Path,
            _ => HeaderName::from_lowercase(name).map_or(Name::Invalid(name.len()), Name::Header),
        }
    }

    fn len(&self) -> usize {
        match self {
            Name::Method | Name::Scheme => 7,
            Name::Authority => 10,
            Name::Path => 5,
            Name::Header(name) => name.as_str().len(),
            Name::Invalid(len) => *len,
        }
    }
}

/// A decoded header field. Its value may be invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: Name,
    pub(super) value: Bytes,
}

impl Field {
    /// What it counts for in the limits of tables and lists.
    pub(super) fn size(&self) -> usize {
        self.name.len() + self.value.len() + ENTRY_BYTES
    }
}

/// A header block that cannot be decoded. Later ones cannot be either, since they refer to what it
/// would have added to the table.
#[derive(Debug)]
pub(super) struct Undecodable;

/// Decodes the header blocks of a connection, in their order.
#[derive(Debug)]
pub(super) struct Decoder {
    /// The dynamic table, the newest entry first.
    entries: VecDeque<Field>,
    size: usize,
    capacity: usize,
    /// The changes of the table so far.
    changes: u64,
}

impl Decoder {
    pub(super) fn new() -> Decoder {
        Decoder { entries: VecDeque::new(), size: 0, capacity: TABLE_BYTES, changes: 0 }
    }

    /// How often the table has changed: equal blocks have equal fields as long as it has not.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Decodes a block.
    pub(super) fn decode(
        &mut self,
        mut block: &[u8],
        mut take: impl FnMut(Field),
    ) -> Result<(), Undecodable> {
        let mut begins = true;
        while let Some(first) = block.first() {
            match first.leading_zeros() {
                0 => take(self.get(integer(&mut block, 7)?)?.clone()),
                1 => {
                    let field = self.literal(&mut block, 6)?;
                    self.insert(field.clone());
                    take(field);
                }
                2 if begins => {
                    let capacity = integer(&mut block, 5)?;
                    if capacity > TABLE_BYTES {
                        return Err(Undecodable);
                    }
                    (self.capacity, self.changes) = (capacity, self.changes + 1);
                    self.evict(0);
                    continue;
                }
                2 => return Err(Undecodable),
                _ => take(self.literal(&mut block, 4)?),
            }
            begins = false;
        }
        Ok(())
    }

    /// The entry with this index: the static table comes first, and counts from one.
    fn get(&self, index: usize) -> Result<&Field, Undecodable> {
        let index = index.checked_sub(1).ok_or(Undecodable)?;
        let field = FIELDS.get(index).or_else(|| self.entries.get(index - FIELDS.len()));
        field.ok_or(Undecodable)
    }

    fn literal(&self, block: &mut &[u8], bits: u32) -> Result<Field, Undecodable> {
        let name = match integer(block, bits)? {
            0 => Name::of(&text(block)?),
            index => self.get(index)?.name.clone(),
        };
        Ok(Field { name, value: text(block)? })
    }

    fn insert(&mut self, field: Field) {
        self.changes += 1;
        self.evict(field.size());
        // An entry larger than the table only empties it.
        if field.size() <= self.capacity {
            self.size += field.size();
            self.entries.push_front(field);
        }
    }

    /// Removes the oldest entries until there is room.
    fn evict(&mut self, room: usize) {
        while self.size + room > self.capacity
            && let Some(oldest) = self.entries.pop_back()
        {
            self.size -= oldest.size();
        }
    }
}

/// Takes an integer that begins in the last bits of a byte.
fn integer(block: &mut &[u8], bits: u32) -> Result<usize, Undecodable> {
    let most = (1 << bits) - 1;
    let mut number = usize::from(*block.split_off_first().ok_or(Undecodable)?) & most;
    if number < most {
        return Ok(number);
    }
    // A number of more than four bytes is longer than any block.
    for shift in [0, 7, 14, 21] {
        let byte = usize::from(*block.split_off_first().ok_or(Undecodable)?);
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Undecodable)
}

/// Takes a text, which may be in Huffman code.
fn text(block: &mut &[u8]) -> Result<Bytes, Undecodable> {
    let coded = block.first().is_some_and(|first| first & 0x80 != 0);
    let len = integer(block, 7)?;
    let text = block.split_off(..len).ok_or(Undecodable)?;
    if coded {
        return huffman::decode(text).map(Bytes::from).ok_or(Undecodable);
    }
    Ok(Bytes::copy_from_slice(text))
}

/// Writes a field that no table learns.
pub(super) fn write(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    match STATIC.iter().position(|(known, _)| *known == name) {
        Some(index) => write_integer(out, 4, index + 1),
        None => {
            out.push(0);
            write_text(out, name.as_bytes());
        }
    }
    write_text(out, value);
}

/// Writes the status of a response.
pub(super) fn write_status(out: &mut Vec<u8>, status: StatusCode) {
    match STATIC.iter().position(|entry| *entry == (":status", status.as_str())) {
        Some(index) => out.push(0x80 | (index + 1) as u8),
        None => write(out, ":status", status.as_str().as_bytes()),
    }
}

fn write_text(out: &mut Vec<u8>, text: &[u8]) {
    write_integer(out, 7, text.len());
    out.extend_from_slice(text);
}

/// Writes an integer that begins in the last bits of a byte, whose other bits are zero.
fn write_integer(out: &mut Vec<u8>, bits: u32, number: usize) {
    let most = (1 << bits) - 1;
    if number < most {
        return out.push(number as u8);
    }
    out.push(most as u8);
    let mut rest = number - most;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
