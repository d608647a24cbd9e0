//! Log entries from a disk or a peer: parsed, and applied as if they were committed.

use super::Decoder;
use super::pieces::{InputPart, pieces, put};
use super::samples::operations;
use super::state::{assert_transferable, boot};
use crate::machine::member::{CLUSTER, id};
use bytes::Bytes;
use keel_core::node::still;
use keel_core::raft::ChangeStep;
use keel_core::{Boot, EntryKind, Index, NodeId, RawEntry, Term, Ticket};
use keel_wire::messages::convert::{change, decode_entry};

pub(super) const ENTRIES: Decoder = Decoder {
    name: "entries",
    what: "log entries from the disk or a peer, and their application",
    seeds,
    read,
};

const CHANGE: u8 = 1;
const CHANGE_V2: u8 = 2;

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut all = Vec::new();
    for bytes in operations() {
        let mut one = Vec::new();
        put(&mut one, 0, 0, &bytes);
        all.extend_from_slice(&one);
        seeds.push(one);
    }
    let other = NodeId(9);
    for step in [
        ChangeStep::AddLearner(other),
        ChangeStep::AddVoter(other),
        ChangeStep::Update(other),
        ChangeStep::Remove(other),
    ] {
        let member = r#"{"id":9,"peerURLs":["http://n9:2380"],"name":"n9"}"#;
        let (bytes, _) = change(Ticket(7), step, member);
        put(&mut all, CHANGE, 0, &bytes);
    }
    // A change of several members at once, with a joint configuration.
    put(&mut all, CHANGE_V2, 0, &[0x08, 1, 0x12, 4, 0x08, 0, 0x10, 8, 0x12, 4, 0x08, 3, 0x10, 7]);
    put(&mut all, CHANGE_V2, 0, &[]);
    seeds.push(all);
    seeds
}

/// The log of a one-member cluster, with these entries after its first ones. Entries that are
/// refused are left out.
pub(super) fn boot_from_entries(input: &[u8]) -> Boot {
    let mut boot = boot();
    for InputPart { what, bytes, .. } in pieces(input) {
        let kind = match what {
            CHANGE => EntryKind::Change,
            CHANGE_V2 => EntryKind::ChangeV2,
            _ => EntryKind::Normal,
        };
        let index = Index(boot.entries.len() as u64 + 1);
        let bytes = Bytes::copy_from_slice(bytes);
        let raw = RawEntry { term: Term(1), index, kind, bytes: bytes.clone() };
        if let Ok(entry) = decode_entry(raw) {
            assert_eq!(entry.payload.bytes(), &bytes, "an entry keeps its bytes");
            boot.entries.push(entry);
        }
    }
    boot.hard.commit = Index(boot.entries.len() as u64);
    boot
}

fn read(input: &[u8]) {
    assert_transferable(&still(id(0), CLUSTER, boot_from_entries(input)));
}
