//! Frames: eight bytes of length, a `walpb.Record`, zeros up to a multiple of eight.
//!
//! A record's checksum is CRC-32C over the data of all records so far, so none can be missing,
//! repeated or foreign.

use super::{Snapshot, WalRecord};
use crate::messages::pb::{raftpb, walpb};
use crate::messages::raft::{conf_state, config};
use bytes::{BufMut, Bytes, BytesMut};
use crc::{CRC_32_ISCSI, Crc, Table};
use keel_core::{EntryKind, HardState, Index, NodeId, RawEntry, Term};
use prost::Message;
use std::ops::Range;

static CASTAGNOLI: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;
/// The bits of the length field that are the record's length; the others tell the padding.
const LENGTH_MASK: u64 = (1 << 56) - 1;

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The member whose log it is: etcd's message of that name.
#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(uint64, optional, tag = "1")]
    node: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    cluster: Option<u64>,
}

/// Continues the checksum `crc` with more data.
pub(super) fn extend_crc(crc: u32, data: &[u8]) -> u32 {
    // The library expects the register before the final reversal of its bits.
    let mut digest = CASTAGNOLI.digest_with_initial((!crc).reverse_bits());
    digest.update(data);
    digest.finalize()
}

/// Why a file has no further record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalEnd {
    /// The file ends here, or zeros follow.
    Clean,
    /// The record was not written completely: a crash may leave that at a log's end.
    Torn,
    /// The record was complete once, and is damaged.
    Bad(&'static str),
}

/// Reads the record at offset `at`. Returns it with the checksum after it and the next record's
/// offset.
pub(super) fn read(file: &Bytes, at: usize, crc: u32) -> Result<(WalRecord, u32, usize), WalEnd> {
    let (body, end) = body_at(file, at)?;
    let bad = |why| if is_torn(file, at + 8, end) { WalEnd::Torn } else { WalEnd::Bad(why) };
    let record = walpb::Record::decode(body).map_err(|_| bad("a record cannot be read"))?;
    let data = record.data.clone().unwrap_or_default();
    if record.r#type() == CHECKSUM {
        // A reader may begin with any file; from then on the checksums must continue.
        if crc != 0 && record.crc() != crc {
            return Err(bad("the file does not continue the previous one"));
        }
        return Ok((WalRecord::Checksum(record.crc()), record.crc(), end));
    }
    let crc = extend_crc(crc, &data);
    if record.crc() != crc {
        return Err(bad("a record has a wrong checksum"));
    }
    let read = parse(record.r#type(), data)
        .ok_or_else(|| bad("a record has an invalid type or content"))?;
    Ok((read, crc, end))
}

/// The offset of the first record within a range that continues the checksum which the frame before it states,
/// and that checksum.
pub(super) fn find_next(file: &Bytes, within: Range<usize>) -> Option<(usize, u32)> {
    within.step_by(8).find_map(|at| {
        let (body, next) = body_at(file, at).ok()?;
        let crc = walpb::Record::decode(body).ok()?.crc?;
        read(file, next, crc).is_ok().then_some((next, crc))
    })
}

/// The encoded record in the frame at an offset, and the next frame's offset.
fn body_at(file: &Bytes, at: usize) -> Result<(Bytes, usize), WalEnd> {
    let Some(length) = file.get(at..at + 8).and_then(|bytes| bytes.first_chunk()) else {
        return Err(if at >= file.len() { WalEnd::Clean } else { WalEnd::Torn });
    };
    let length = u64::from_le_bytes(*length);
    if length == 0 {
        return Err(WalEnd::Clean);
    }
    let size = usize::try_from(length & LENGTH_MASK).map_err(|_| WalEnd::Torn)?;
    let padding = if length >> 63 == 1 { (length >> 56 & 0x7) as usize } else { 0 };
    let from = at + 8;
    let end =
        from.checked_add(size).and_then(|end| end.checked_add(padding)).ok_or(WalEnd::Torn)?;
    if end > file.len() {
        return Err(WalEnd::Torn);
    }
    Ok((file.slice(from..from + size), end))
}

/// Whether a sector of the record was never written.
fn is_torn(file: &[u8], from: usize, end: usize) -> bool {
    let mut at = from;
    while at < end {
        let next = ((at / SECTOR + 1) * SECTOR).min(end);
        if file[at..next].iter().all(|byte| *byte == 0) {
            return true;
        }
        at = next;
    }
    false
}

fn parse(kind: i64, data: Bytes) -> Option<WalRecord> {
    Some(match kind {
        METADATA => {
            let metadata = Metadata::decode(data).ok()?;
            WalRecord::Metadata { node: metadata.node?, cluster: metadata.cluster? }
        }
        ENTRY => {
            let entry = raftpb::Entry::decode(data).ok()?;
            let kind = match entry.r#type() {
                raftpb::EntryType::EntryNormal => EntryKind::Normal,
                raftpb::EntryType::EntryConfChange => EntryKind::Change,
                raftpb::EntryType::EntryConfChangeV2 => EntryKind::ChangeV2,
            };
            let (term, index) = (Term(entry.term()), Index(entry.index()));
            if index == Index(0) || index == Index(u64::MAX) {
                return None;
            }
            let bytes = entry.data.unwrap_or_default();
            WalRecord::Entry(RawEntry { term, index, kind, bytes })
        }
        STATE => {
            let state = raftpb::HardState::decode(data).ok()?;
            WalRecord::State(HardState {
                term: Term(state.term()),
                vote: NodeId(state.vote()),
                commit: Index(state.commit()),
            })
        }
        SNAPSHOT => {
            let snapshot = walpb::Snapshot::decode(data).ok()?;
            WalRecord::Snapshot(Snapshot {
                index: Index(snapshot.index()),
                term: Term(snapshot.term()),
                config: snapshot.conf_state.as_ref().map(config),
            })
        }
        _ => return None,
    })
}

/// Appends a record to `out`. Returns the checksum after it.
pub(super) fn write(record: &WalRecord, crc: u32, out: &mut BytesMut) -> u32 {
    let (kind, data) = encode(record);
    let (crc, data) = match record {
        WalRecord::Checksum(crc) => (*crc, None),
        _ => (extend_crc(crc, &data), Some(data)),
    };
    let framed = walpb::Record { r#type: Some(kind), crc: Some(crc), data };
    let size = framed.encoded_len();
    let padding = size.next_multiple_of(8) - size;
    let marked = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    out.put_u64_le(size as u64 | marked << 56);
    framed.encode(out).expect("a buffer that grows has room");
    out.put_bytes(0, padding);
    crc
}

fn encode(record: &WalRecord) -> (i64, Bytes) {
    match record {
        WalRecord::Metadata { node, cluster } => {
            let metadata = Metadata { node: Some(*node), cluster: Some(*cluster) };
            (METADATA, metadata.encode_to_vec().into())
        }
        WalRecord::Entry(entry) => {
            let kind = match entry.kind {
                EntryKind::Normal => raftpb::EntryType::EntryNormal,
                EntryKind::Change => raftpb::EntryType::EntryConfChange,
                EntryKind::ChangeV2 => raftpb::EntryType::EntryConfChangeV2,
            };
            let data = (!entry.bytes.is_empty()).then(|| entry.bytes.clone());
            let entry = raftpb::Entry {
                term: Some(entry.term.0),
                index: Some(entry.index.0),
                r#type: Some(kind.into()),
                data,
            };
            (ENTRY, entry.encode_to_vec().into())
        }
        WalRecord::State(hard) => {
            let state = raftpb::HardState {
                term: Some(hard.term.0),
                vote: Some(hard.vote.0),
                commit: Some(hard.commit.0),
            };
            (STATE, state.encode_to_vec().into())
        }
        WalRecord::Checksum(_) => (CHECKSUM, Bytes::new()),
        WalRecord::Snapshot(snapshot) => {
            let snapshot = walpb::Snapshot {
                index: Some(snapshot.index.0),
                term: Some(snapshot.term.0),
                conf_state: snapshot.config.as_ref().map(conf_state),
            };
            (SNAPSHOT, snapshot.encode_to_vec().into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::wal::{Wal, WalStream, name};
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Mostly small numbers, so that records refer to each other, and the limits of the range.
    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![6 => 0..6_u64, 1 => u64::MAX - 1..=u64::MAX, 1 => any::<u64>()]
    }

    fn record() -> impl Strategy<Value = WalRecord> {
        use EntryKind::{Change, ChangeV2, Normal};
        let kind = prop::sample::select(vec![Normal, Change, ChangeV2]);
        let entry = (number(), number(), kind, vec(any::<u8>(), 0..12));
        prop_oneof![
            4 => entry.prop_map(|(term, index, kind, bytes)| {
                let (term, index, bytes) = (Term(term), Index(index), bytes.into());
                WalRecord::Entry(RawEntry { term, index, kind, bytes })
            }),
            1 => (number(), number(), number()).prop_map(|(term, vote, commit)| {
                let (term, vote, commit) = (Term(term), NodeId(vote), Index(commit));
                WalRecord::State(HardState { term, vote, commit })
            }),
            1 => (number(), number()).prop_map(|(index, term)| {
                WalRecord::Snapshot(Snapshot { index: Index(index), term: Term(term), config: None })
            }),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        /// The checksums are valid, the content is arbitrary.
        #[test]
        fn no_records_break_a_reader(records in vec(record(), 0..8), start in number()) {
            let (mut crc, mut file) = (0, BytesMut::new());
            for record in &records {
                crc = write(record, crc, &mut file);
            }
            let files = [(name(0, 0), file.freeze())];
            let stream = WalStream::read(files.clone());
            let streamed: Vec<_> = stream.entries_after(stream.base()).collect();
            prop_assert_eq!(streamed.len() as u64, stream.last().0.0 - stream.base().0);
            if let Ok(wal) = Wal::read(files) {
                prop_assert!(wal.entries_after(wal.base()).ok().is_none_or(|all| all.ends_with(&streamed)));
                let entries = wal.entries_after(Index(start)).unwrap_or_default();
                let _ = (Wal::minimal_version(&entries), wal.base(), wal.config_at(Index(start)));
            }
        }

        #[test]
        fn no_bytes_break_a_reader(bytes in vec(any::<u8>(), 0..200)) {
            let _ = Wal::read([(name(0, 0), Bytes::from(bytes))]);
        }
    }
}
