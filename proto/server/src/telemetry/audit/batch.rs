//! Many lines in little memory.

use super::keys::{KeyList, NamedKey};
use super::line::AuditLine;

/// Lines with their keys, which have no allocations of their own.
#[derive(Debug, Default)]
pub(super) struct PackedLines {
    /// Each with the number of its keys.
    lines: Vec<(AuditLine, usize)>,
    keys: Vec<NamedKey>,
    key_bytes: Vec<u8>,
}

impl PackedLines {
    pub(super) fn len(&self) -> usize {
        self.lines.len()
    }

    pub(super) fn push(&mut self, line: AuditLine, keys: KeyList<'_>) {
        self.lines.push((line, keys.keys.len()));
        self.keys.extend_from_slice(keys.keys);
        self.key_bytes.extend_from_slice(keys.bytes);
    }

    /// Moves all lines of `other` to the end; that keeps its memory.
    pub(super) fn append(&mut self, other: &mut PackedLines) {
        self.lines.append(&mut other.lines);
        self.keys.append(&mut other.keys);
        self.key_bytes.append(&mut other.key_bytes);
    }

    /// Removes all lines, and keeps the memory.
    pub(super) fn clear(&mut self) {
        self.lines.clear();
        self.keys.clear();
        self.key_bytes.clear();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AuditLine, KeyList<'_>)> {
        let mut keys = KeyList { keys: &self.keys, bytes: &self.key_bytes };
        self.lines.iter().map(move |(line, count)| (line, keys.split_off(*count)))
    }
}
