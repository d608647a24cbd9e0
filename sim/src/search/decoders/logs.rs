//! etcd's write-ahead log, and the member that results from it and a database.

use super::Decoder;
use super::databases::sample;
use super::pieces::{InputPart, pieces, put};
use super::samples::operations;
use super::state::assert_transferable;
use crate::machine::executor::block_on;
use crate::machine::member::{CLUSTER, id};
use bytes::Bytes;
use keel_core::node::still;
use keel_core::{Index, NodeId};
use keel_wire::files::MemorySpill;
use keel_wire::files::import::import;
use keel_wire::files::wal::{Wal, WalRecord, WalWriter, name};
use keel_wire::messages::pb::{raftpb, walpb};
use prost::Message;
use std::sync::LazyLock;

pub(super) const LOGS: Decoder = Decoder {
    name: "logs",
    what: "etcd's write-ahead log, and the import of it with a database",
    seeds,
    read,
};

/// Types of records. A part with any other type is copied into the file as it is.
const KINDS: std::ops::RangeInclusive<u8> = 1..=6;
const METADATA: u8 = 1;
const ENTRY: u8 = 2;
const STATE: u8 = 3;
const SNAPSHOT: u8 = 5;

/// A database, and the index of the last entry it contains. The log continues after it.
static DATABASE: LazyLock<Vec<u8>> = LazyLock::new(|| sample(2));
const DATABASE_AT: u64 = 3;

fn seeds() -> Vec<Vec<u8>> {
    let mut log = Vec::new();
    // The ids of the cluster and the member, as etcd writes them.
    let (mut owner, member) = (Vec::new(), id(0).0);
    prost::encoding::uint64::encode(1, &member, &mut owner);
    prost::encoding::uint64::encode(2, &CLUSTER, &mut owner);
    put(&mut log, METADATA, 0, &owner);
    put(&mut log, SNAPSHOT, 0, &walpb::Snapshot::default().encode_to_vec());
    let mut seeds = vec![log.clone()];
    for (bytes, index) in operations().into_iter().zip(1..) {
        let data = Some(bytes.into());
        let entry = raftpb::Entry { term: Some(1), index: Some(index), data, ..Default::default() };
        put(&mut log, ENTRY, 0, &entry.encode_to_vec());
        let hard = raftpb::HardState { term: Some(1), vote: Some(member), commit: Some(index) };
        put(&mut log, STATE, 0, &hard.encode_to_vec());
        if index == DATABASE_AT {
            let voters = raftpb::ConfState { voters: vec![member], ..Default::default() };
            let (index, term) = (Some(index), Some(1));
            let snapshot = walpb::Snapshot { index, term, conf_state: Some(voters) };
            put(&mut log, SNAPSHOT, 0, &snapshot.encode_to_vec());
        }
        if index % 6 == 0 {
            seeds.push(log.clone());
        }
    }
    seeds.push(log);
    seeds
}

fn read(input: &[u8]) {
    let file = file(input);
    let Ok(wal) = Wal::read([(name(0, 0), file)]) else { return };
    assert_wal_round_trip(&wal);
    let entries = wal.entries_after(wal.base());
    let _ = Wal::minimal_version(&entries.unwrap_or_default());
    if let Ok(imported) = block_on(import(&wal, &DATABASE, &mut MemorySpill::default())) {
        let (cluster, node) = (imported.cluster, imported.node);
        assert_transferable(&still(node, cluster, imported.boot()));
    }
}

/// A log file with these records, with correct lengths and checksums.
fn file(input: &[u8]) -> Bytes {
    let mut file = Vec::new();
    let mut crc = 0;
    for InputPart { what, bytes, .. } in pieces(input) {
        if !KINDS.contains(&what) {
            file.extend_from_slice(bytes);
            continue;
        }
        crc = castagnoli(crc, bytes);
        let data = Some(Bytes::copy_from_slice(bytes));
        let record = walpb::Record { r#type: Some(i64::from(what)), crc: Some(crc), data };
        let record = record.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let marked = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        file.extend((record.len() as u64 | marked << 56).to_le_bytes());
        file.extend(&record);
        file.resize(file.len() + padding, 0);
    }
    Bytes::from(file)
}

/// CRC-32C, continued from `crc`.
fn castagnoli(crc: u32, bytes: &[u8]) -> u32 {
    let bit = |crc: u32, _| crc >> 1 ^ 0x82f6_3b78 & (crc & 1).wrapping_neg();
    !bytes.iter().fold(!crc, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), bit))
}

/// Checks that a log survives another encoding.
fn assert_wal_round_trip(wal: &Wal) {
    let (cluster, node) = wal.owner().unwrap_or((CLUSTER, NodeId::NONE));
    let mut writer = WalWriter::new(cluster, node);
    for record in content_records(wal) {
        match record {
            WalRecord::Entry(entry) => writer.entry(entry),
            other => writer.record(other),
        }
    }
    let (name, bytes) = writer.take();
    let again = Wal::read([(name.to_owned(), bytes)]).expect("it was just written");
    assert!(
        content_records(wal).eq(content_records(&again)),
        "a log says something else when it is written again"
    );
    assert_eq!((again.hard(), again.base()), (wal.hard(), wal.base()));
    let _ = (wal.config_at(Index(3)), wal.config_at(wal.base()));
}

/// All records except those that begin a file.
fn content_records(wal: &Wal) -> impl Iterator<Item = &WalRecord> {
    let records = wal.records.iter().map(|(_, _, record)| record);
    records.filter(|record| !matches!(record, WalRecord::Checksum(_) | WalRecord::Metadata { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest seeds contain operations that this build does not know.
    #[test]
    fn a_log_of_twelve_entries_is_a_member() {
        let wal = |seed: &Vec<u8>| Wal::read([(name(0, 0), file(seed))]).expect("it is sound");
        let twelve = |wal: &Wal| wal.hard().commit == Index(12);
        let wal = seeds().iter().map(wal).find(twelve).expect("there is one");
        let imported =
            block_on(import(&wal, &DATABASE, &mut MemorySpill::default())).expect("it fits");
        assert_eq!((imported.cluster, imported.node), (CLUSTER, id(0)));
    }
}
