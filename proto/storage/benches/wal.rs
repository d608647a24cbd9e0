//! Measures the cost of a commit with each commit method, with and without background writes.
//!
//! `cargo bench -p keel-runtime-tokio --bench wal [directory]`. Records have 256 bytes, and a
//! commit is one copy and one sync; the next one follows at once. The commit methods alternate
//! within each round, so that changes of the disk's speed affect both. Compare medians of rounds,
//! not single numbers.

use bytes::Bytes;
use keel_core::Plan;
use keel_core::limits::{PAGE, SEGMENT_BYTES};
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const RECORD: usize = 256;
const HEAD: usize = 24;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(1000);
const SEGMENT: File = File::Segment(1);
const METHODS: [CommitMethod; 3] = [CommitMethod::Map, CommitMethod::Pwrite, CommitMethod::Auto];

/// The disk of one commit method, and its measurements: the microseconds of each commit, by round.
struct Bench {
    method: CommitMethod,
    disk: MapDisk,
    _home: tempfile::TempDir,
    rounds: Vec<Vec<u64>>,
}

fn main() {
    // The harness passes `--bench`; the first argument that is no flag is the directory.
    let place = std::env::args().skip(1).find(|word| !word.starts_with('-'));
    let place = place.map_or_else(std::env::temp_dir, PathBuf::from);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    println!(
        "{:<8} {:>7} {:<5} {:>8} {:>8} {:>8} {:>12}",
        "method", "records", "bulk", "p50 us", "p99 us", "p99.9", "records/s"
    );
    for bulk in [false, true] {
        for records in [1, 64, 512] {
            let mut benches: Vec<_> = METHODS.map(|method| start(&place, method, &runtime)).into();
            for _ in 0..ROUNDS {
                for bench in &mut benches {
                    let round = runtime.block_on(round(&mut bench.disk, records, bulk));
                    bench.rounds.push(round);
                }
            }
            for bench in &benches {
                report(bench, records, bulk);
            }
        }
    }
}

/// Opens a disk with one segment of zeros.
fn start(place: &PathBuf, method: CommitMethod, runtime: &tokio::runtime::Runtime) -> Bench {
    let home = tempfile::tempdir_in(place).expect("the directory can be written");
    let dir = DataDir::lock(home.path()).expect("nobody else uses it");
    let mut disk = MapDisk::open(dir, method).expect("the disk opens");
    let ops = vec![
        DiskOp::Allocate { file: SEGMENT, len: SEGMENT_BYTES },
        DiskOp::Publish { file: SEGMENT },
    ];
    runtime.block_on(finish(&mut disk, Lane::Bulk, ops));
    Bench { method, disk, _home: home, rounds: Vec::new() }
}

async fn finish(disk: &mut MapDisk, lane: Lane, ops: Vec<DiskOp>) {
    disk.submit(Plan { id: 0, lane, ops });
    disk.done().await.result.expect("the disk works");
}

/// A batch as the planner creates it: a header and the bytes of each record, padded to a page.
fn pieces(records: usize) -> Vec<Bytes> {
    let (head, body) = (Bytes::from(vec![0x5a; HEAD]), Bytes::from(vec![0xa5; RECORD - HEAD]));
    let record = || [head.clone(), body.clone()];
    let mut pieces: Vec<Bytes> = (0..records).flat_map(|_| record()).collect();
    let len = records * RECORD;
    pieces.push(Bytes::from(vec![0; len.next_multiple_of(PAGE) - len]));
    pieces
}

/// Measures one commit after the other. With `bulk`, segments are filled with zeros meanwhile.
async fn round(disk: &mut MapDisk, records: usize, bulk: bool) -> Vec<u64> {
    let batch = pieces(records);
    let len = batch.iter().map(|piece| piece.len() as u64).sum::<u64>();
    let allocate = || vec![DiskOp::Allocate { file: File::Segment(2), len: SEGMENT_BYTES }];
    let mut filling = bulk;
    if bulk {
        disk.submit(Plan { id: 1, lane: Lane::Bulk, ops: allocate() });
    }
    let (mut took, mut at) = (Vec::new(), 0);
    let begun = Instant::now();
    while begun.elapsed() < ROUND {
        if at + len > SEGMENT_BYTES {
            at = 0;
        }
        let commit = Instant::now();
        let write = DiskOp::Write { file: SEGMENT, at, bytes: batch.clone() };
        disk.submit(Plan {
            id: 0,
            lane: Lane::Log,
            ops: vec![write, DiskOp::Sync { file: SEGMENT }],
        });
        loop {
            let end = disk.done().await;
            end.result.expect("the disk works");
            if end.lane == Lane::Log {
                break;
            }
            disk.submit(Plan { id: 1, lane: Lane::Bulk, ops: allocate() });
        }
        took.push(u64::try_from(commit.elapsed().as_micros()).unwrap_or(u64::MAX));
        at += len;
    }
    while filling {
        let end = disk.done().await;
        end.result.expect("the disk works");
        filling = end.lane != Lane::Bulk;
    }
    took.sort_unstable();
    took
}

/// Prints the medians over all rounds.
fn report(bench: &Bench, records: usize, bulk: bool) {
    let median = |pick: &dyn Fn(&Vec<u64>) -> f64| {
        let mut values: Vec<f64> = bench.rounds.iter().map(pick).collect();
        values.sort_unstable_by(f64::total_cmp);
        values[values.len() / 2]
    };
    let at = |share: f64| {
        median(&|round: &Vec<u64>| round[((round.len() - 1) as f64 * share) as usize] as f64)
    };
    let rate = median(&|round: &Vec<u64>| (round.len() * records) as f64 / ROUND.as_secs_f64());
    let (method, bulk) = (format!("{:?}", bench.method), if bulk { "yes" } else { "no" });
    println!(
        "{method:<8} {records:>7} {bulk:<5} {:>8.0} {:>8.0} {:>8.0} {rate:>12.0}",
        at(0.5),
        at(0.99),
        at(0.999)
    );
}
