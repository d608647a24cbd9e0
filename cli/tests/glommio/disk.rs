//! A disk whose log is written with io_uring passes the same test suite as every disk, and its
//! batches bypass the page cache.

use bytes::Bytes;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_host::disk::CommitMethod;
use keel_runtime_glommio::ring_lane;
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use keel_testing::{disk_suite as suite, files};
use std::os::unix::fs::FileExt;
use std::path::Path;

fn open(path: &Path, backend: CommitMethod) -> MapDisk {
    MapDisk::with_lane(suite::lock(|| DataDir::lock(path)), backend, ring_lane)
        .expect("the test's directory can be used")
}

/// Runs a test with io_uring, if this machine supports it.
fn on_a_ring(test: impl Future<Output = ()>) {
    glommio::LocalExecutor::default().run(test);
}

/// The bytes that this thread has read from devices. A read with `RWF_NOWAIT` would not tell what is
/// cached: it begins to read ahead, and succeeds if the device is quick.
fn read_from_devices() -> u64 {
    let counters = files::read_to_string("/proc/thread-self/io");
    let bytes = counters.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).expect("it is a number")
}

#[test]
fn every_backend_passes_the_suite() {
    for backend in [CommitMethod::Map, CommitMethod::Pwrite] {
        on_a_ring(suite::in_directories(|path| open(path, backend)));
    }
}

#[test]
fn a_failed_sync_is_told_and_ends_the_lane() {
    on_a_ring(suite::a_failed_sync_ends_the_lane(|path| open(path, CommitMethod::Pwrite)));
}

#[test]
fn batches_are_durable_whole_and_in_no_cache() {
    const FILE: File = File::Segment(1);
    const PAGE: usize = 4096;
    // Not in the directory for temporary files, which may be in memory.
    let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the file can be created");
    let mut expected = vec![0; 64 * PAGE];
    on_a_ring(async {
        let mut disk = open(home.path(), CommitMethod::Pwrite);
        let len = expected.len() as u64;
        let make = vec![DiskOp::Allocate { file: FILE, len }, DiskOp::Publish { file: FILE }];
        suite::must(&mut disk, Lane::Bulk, make).await;
        let mut at = 0;
        for (pages, fill) in [1, 9, 3, 20, 1, 1, 8].into_iter().zip(1_u8..) {
            let batch = vec![fill; pages * PAGE];
            expected[at..at + batch.len()].copy_from_slice(&batch);
            let bytes = [&batch[..100], &batch[100..]].map(Bytes::copy_from_slice).into();
            let write = DiskOp::Write { file: FILE, at: at as u64, bytes };
            suite::must(&mut disk, Lane::Log, vec![write, DiskOp::Sync { file: FILE }]).await;
            at += batch.len();
        }
        let path = home.path().join(FILE.name());
        let file = std::fs::File::open(&path).expect("it is published");
        let before = read_from_devices();
        file.read_exact_at(&mut [0; PAGE], PAGE as u64).expect("it is that long");
        assert!(read_from_devices() > before, "the page cache has what was written");
        assert!(files::read(&path) == expected, "the log differs");
    });
}
