//! Log entries in recordings. They are stored only as etcd's bytes, and the reader needs a function to parse
//! them, since the core has no protobuf library.

use crate::basics::code::{Code, Reader, Writer};
use crate::basics::{Index, Term};
use crate::command::{Entry, EntryKind, Payload, Proposal, RawEntry};
use bytes::Bytes;

/// Parses the bytes of a log entry; `None` if they are invalid.
pub type Parse = fn(RawEntry) -> Option<Entry>;

impl Reader {
    /// A reader of these bytes.
    #[must_use]
    pub fn new(bytes: Bytes, parse: Parse) -> Reader {
        Reader::with_context(bytes, parse)
    }
}

impl Code for Payload {
    fn encode(&self, out: &mut Writer) {
        out.u8(match self.kind() {
            EntryKind::Normal => 0,
            EntryKind::Change => 1,
            EntryKind::ChangeV2 => 2,
        });
        match self {
            Payload::Empty => Bytes::new().encode(out),
            Payload::Command(Proposal { bytes, .. }) | Payload::Change { bytes, .. } => {
                bytes.encode(out);
            }
        }
    }

    fn decode(from: &mut Reader) -> Option<Payload> {
        let kind = match from.u8()? {
            0 => EntryKind::Normal,
            1 => EntryKind::Change,
            2 => EntryKind::ChangeV2,
            _ => return None,
        };
        let bytes = Bytes::decode(from)?;
        let raw = RawEntry { term: Term(0), index: Index(0), kind, bytes };
        from.context::<Parse>()(raw).map(|entry| entry.payload)
    }
}

impl Code for Proposal {
    fn encode(&self, out: &mut Writer) {
        self.bytes.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<Proposal> {
        let bytes = Bytes::decode(from)?;
        let raw = RawEntry { term: Term(0), index: Index(0), kind: EntryKind::Normal, bytes };
        match from.context::<Parse>()(raw)?.payload {
            Payload::Command(proposal) => Some(proposal),
            Payload::Empty | Payload::Change { .. } => None,
        }
    }
}
