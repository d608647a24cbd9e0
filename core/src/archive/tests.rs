//! Tests of the names and formats.

use super::{
    ArchiveFormat, ArchiveManifest, CheckpointFolder, CheckpointObject, Heartbeat, RunName,
    SnapshotInfo, Timeline, decode_run, encode_run, run_before, run_with,
};
use crate::basics::{Index, NodeId, Term};
use crate::command::{EntryKind, RawEntry};
use crate::storage::wal::LoggedEntry;
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;

fn entries() -> Vec<LoggedEntry> {
    let kinds = [EntryKind::Normal, EntryKind::ChangeV2, EntryKind::Change, EntryKind::Normal];
    let entry = |(at, kind): (u64, EntryKind)| {
        let (term, index) = (Term(3), Index(0x10 + at));
        let bytes = Bytes::from_static(["command", "change", "", ""][at as usize].as_bytes());
        LoggedEntry { time: 1000 - at, entry: RawEntry { term, index, kind, bytes } }
    };
    (0..).zip(kinds).map(entry).collect()
}

#[test]
fn a_run_is_read_as_it_was_written_and_any_change_is_seen() {
    let entries = entries();
    let (name, object) = encode_run(7, &entries);
    assert_eq!(name.to_string(), "0000000000000010-13-10-8ecaead4-3e5-3e8");
    assert_eq!(RunName::parse(&name.to_string()), Some(name));
    assert!(RunName::bound(Index(0x10)) < name.to_string());
    assert!(RunName::bound(Index(0x11)) > name.to_string());
    assert_eq!(decode_run(7, &name, &object), Ok(entries));
    assert!(decode_run(8, &name, &object).is_err(), "another cluster's");
    assert!(decode_run(7, &RunName { first: Index(0x11), ..name }, &object).is_err());
    for at in 0..object.len() {
        let mut changed = object.to_vec();
        changed[at] ^= 1;
        assert!(decode_run(7, &name, &Bytes::from(changed)).is_err(), "byte {at}");
        assert!(decode_run(7, &name, &object.slice(..at)).is_err(), "cut at {at}");
    }
}

#[test]
fn a_manifest_is_read_as_it_was_written_and_any_change_is_seen() {
    let snapshot = SnapshotInfo {
        index: Index(9),
        term: Term(2),
        revision: 5,
        compacted: -1,
        hash: 77,
        bytes: 6,
    };
    let mut manifest = ArchiveManifest { cluster: 7, snapshot, pieces: Vec::new() };
    manifest.add(b"four");
    manifest.add(b"to");
    assert!(manifest.fits(1, b"to") && !manifest.fits(1, b"ot") && !manifest.fits(2, b""));
    for (format, version) in [(ArchiveFormat::Plain, 1), (ArchiveFormat::Compressed, 2)] {
        let object = manifest.encode(format);
        assert_eq!(object[8], version);
        assert_eq!(ArchiveManifest::decode(&object).as_ref(), Ok(&manifest));
        for at in 0..object.len() {
            let mut changed = object.to_vec();
            changed[at] ^= 1;
            assert!(ArchiveManifest::decode(&changed).is_err(), "byte {at}");
            assert!(ArchiveManifest::decode(&object[..at]).is_err(), "cut at {at}");
        }
    }
}

/// Objects of version 1, made from their description in `docs/reference/archive.md` and not by this program.
const RUN: &str = "6b65656c2e72756e01000000f0f93b8b070000000000000010000000000000000200000000000000\
        e80300000000000003000000000000000700000001000000636f6d6d616e64e70300000000000003\
        0000000000000006000000030000006368616e6765";
const MANIFEST: &str = "6b65656c2e617263010000007bc0fb4e070000000000000009000000000000000200000000000000\
        0500000000000000ffffffffffffffff06000000000000004d00000002000000040000007d66c190\
        02000000c4d287d7";

#[test]
fn archives_of_earlier_releases_stay_readable() {
    let bytes = |hex: &str| -> Bytes {
        let digits = hex.as_bytes().chunks(2).map(|two| core::str::from_utf8(two).expect("digits"));
        digits.map(|two| u8::from_str_radix(two, 16).expect("a byte")).collect()
    };
    let name = RunName::parse("0000000000000010-11-10-8ecaead4-3e7-3e8").expect("a name");
    let written = &entries()[..2];
    assert_eq!(decode_run(7, &name, &bytes(RUN)).as_deref(), Ok(written));
    assert_eq!(encode_run(7, written), (name, bytes(RUN)));
    let manifest = ArchiveManifest::decode(&bytes(MANIFEST)).expect("a manifest");
    assert_eq!(
        (manifest.cluster, manifest.snapshot.revision, manifest.snapshot.compacted),
        (7, 5, -1)
    );
    assert!(manifest.fits(0, b"four") && manifest.fits(1, b"to"));
    assert_eq!(manifest.encode(ArchiveFormat::Plain), bytes(MANIFEST));
}

#[test]
fn names_lead_back_and_others_are_none() {
    let line = Timeline { begun: 0x18c_0000_0001, member: NodeId(0xbeef) };
    assert_eq!(line.to_string(), "018c00000001-beef");
    assert_eq!(Timeline::parse(&line.to_string()), Some(line));
    let folder = CheckpointFolder {
        index: Index(255),
        term: Term(3),
        revision: 200,
        time: 0x18c_0000_0001,
        member: NodeId(1),
    };
    assert_eq!(folder.to_string(), "00000000000000ff-3-c8-18c00000001-1");
    assert_eq!(CheckpointFolder::parse(&folder.to_string()), Some(folder));
    for name in ["state-0000001f", "manifest"] {
        let object = CheckpointObject::parse(name).map(|object| object.to_string());
        assert_eq!(object.as_deref(), Some(name));
    }
    for other in ["", "state-1f", "state-0000001F", "manifest2"] {
        assert_eq!(CheckpointObject::parse(other), None, "{other}");
    }
    for other in [
        "0000000000000002-1-0-0-0-0",
        "0000000000000000-1-0-0-0-0",
        "0000000000000001-2-0-0-0",
        "0000000000000001-2-0-0-0-+0",
        "0000000000000001-2-3-0-0-0",
        "1-2-0-0-0-0",
    ] {
        assert_eq!(RunName::parse(other), None, "{other}");
    }
    let name =
        "fffffffd-18c00000009-104-103-8ecaead4-3-200-2-8050_00000000000000ff-3-c8-18c00000001-1";
    let heartbeat = Heartbeat::parse(name).expect("a heartbeat");
    assert_eq!(
        (heartbeat.number, heartbeat.last, heartbeat.checkpoint.folder),
        (2, Index(260), folder)
    );
    assert_eq!(Heartbeat::parse(&name.replace("-103-", "-105-")), None, "a command after the end");
    assert_eq!(Timeline::parse("18c00000001-beef"), None);
    assert_eq!(CheckpointFolder::parse("ff-3-c8-18c00000001-1"), None);
}

#[test]
fn a_heartbeat_of_format_2_is_masked() {
    let start = "fffffffd-18c00000009-104-103-8ecaead4";
    let parse = |rest| Heartbeat::parse(&[start, rest].join("-")).expect("a heartbeat");
    let plain = parse("3-200-2-8050_00000000000000ff-3-c8-18c00000001-1");
    let masked = parse("5-200-0-0_40000000000000ff-3-c8-18c00000001-1");
    for (format, stored) in [(ArchiveFormat::Plain, plain), (ArchiveFormat::Compressed, masked)] {
        assert_eq!((plain.stored_in(format), stored.format()), (stored, format));
        let Heartbeat { runs, checkpoint, .. } = stored.unmasked();
        assert_eq!((runs, checkpoint.folder), (plain.runs, plain.checkpoint.folder));
    }
    let of_0_6_0 = parse("4-200-0-0_40000000000000ff-3-c8-18c00000001-1");
    assert_ne!(of_0_6_0.unmasked().runs, plain.runs, "its runs must get no duplicates");
}

#[test]
fn a_listing_shows_whether_a_checkpoint_is_encrypted() {
    // The size of the manifest, if there is one, and the number of pieces.
    for (manifest, pieces, is_encrypted) in [
        (Some(80), 1, Some(false)),
        (Some(96), 3, Some(false)),
        (Some(280), 1, Some(true)),
        (Some(296), 3, Some(true)),
        (None, 1, None),
    ] {
        let pieces = (0..pieces).map(|number| (CheckpointObject::Piece(number).to_string(), 9));
        let manifest = manifest.map(|bytes| (CheckpointObject::Manifest.to_string(), bytes));
        let listing = Vec::from_iter(pieces.chain(manifest));
        assert_eq!(ArchiveManifest::is_encrypted_in(&listing), is_encrypted, "{listing:?}");
    }
}

#[test]
fn runs_may_overlap_and_a_time_may_occur_twice() {
    let run = |first, last, earliest, latest| RunName {
        first: Index(first),
        last: Index(last),
        mark: None,
        earliest,
        latest,
    };
    let runs = [run(1, 4, 10, 19), run(3, 8, 18, 30), run(5, 6, 20, 22), run(9, 9, 15, 15)];
    let with = |index| run_with(&runs, Index(index)).map(|run| run.last.0);
    assert_eq!([1, 3, 5, 9, 10].map(with), [Some(4), Some(8), Some(8), Some(9), None]);
    let before = |time| run_before(&runs, time).map(|run| run.last.0);
    assert_eq!([9, 10, 16, 40].map(before), [None, Some(4), Some(9), Some(9)]);
}
