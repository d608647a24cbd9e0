//! etcd's database file: a snapshot from a peer or an operator, or the file of a migrated member.

use super::Decoder;
use super::entries::boot_from_entries;
use super::pieces::{files, put, put_file};
use super::samples::operations;
use super::state::{assert_transferable, database};
use crate::machine::executor::block_on;
use crate::machine::member::{CLUSTER, id};
use bytes::Bytes;
use keel_core::node::still;
use keel_wire::files::MemorySpill;
use keel_wire::files::bbolt::{Bucket, PAGE, SummaryBuilder, Survey, Trailer, copy, strip};
use keel_wire::files::restore::restore_database;

pub(super) const DATABASES: Decoder = Decoder {
    name: "databases",
    what: "etcd's database, from a peer, a snapshot or etcd's data directory",
    seeds,
    read,
};

/// Offset and length of the meta page's fields; their checksum follows.
const META: (usize, usize) = (16, 56);

/// The database of a member that has applied this many of the sample operations.
pub(super) fn sample(operations_taken: usize) -> Vec<u8> {
    let mut entries = Vec::new();
    for bytes in operations().iter().take(operations_taken) {
        put(&mut entries, 0, 0, bytes);
    }
    database(&still(id(0), CLUSTER, boot_from_entries(&entries)))
}

fn seeds() -> Vec<Vec<u8>> {
    let seed = |taken| {
        let mut seed = Vec::new();
        put_file(&mut seed, 0, &sample(taken));
        seed
    };
    [0, 2, 4, usize::MAX].map(seed).into()
}

fn read(input: &[u8]) {
    let Some((_, mut file)) = files(input).pop_first() else { return };
    fix_checksums(&mut file);
    if let Ok(state) = block_on(restore_database(CLUSTER, &file, 0, &mut MemorySpill::default())) {
        assert_transferable(&state.checkpoint());
    }
    let file = Bytes::from(file);
    let Ok(buckets) = copy(&file) else { return };
    // Damaged records are reported as an error, which is fine here.
    let _ = SummaryBuilder::new(copy(&file).expect("it was just read")).finish(None, |_| {});
    let written = written(copy(&file).expect("it was just read"));
    let again = copy(&written).expect("it was just written");
    assert!(items(&buckets) == items(&again), "a copy holds something else");
    let mut trailer = Trailer::new();
    trailer.update(&written);
    let snapshot = [&written[..], &trailer.finish()].concat();
    assert_eq!(strip(&snapshot), Ok(Some(&written[..])));
}

fn written(buckets: Vec<Bucket>) -> Bytes {
    let mut survey = Survey::new(buckets);
    while !survey.step(usize::MAX) {}
    let mut export = survey.finish();
    let mut file = Vec::new();
    while let Some(piece) = export.next_piece(PAGE) {
        file.extend_from_slice(&piece);
    }
    Bytes::from(file)
}

type Items = Vec<(Bytes, Vec<(Bytes, Bytes)>)>;

fn items(buckets: &[Bucket]) -> Items {
    buckets.iter().map(|bucket| (bucket.name.clone(), (bucket.items)().collect())).collect()
}

/// Corrects the checksums of both meta pages.
fn fix_checksums(file: &mut [u8]) {
    let (from, len) = META;
    for page in [0, PAGE] {
        let Some(meta) = file.get_mut(page + from..page + from + len + 8) else { return };
        let (covered, sum) = meta.split_at_mut(len);
        let fnv1a = covered.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
            (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        sum.copy_from_slice(&fnv1a.to_le_bytes());
    }
}
