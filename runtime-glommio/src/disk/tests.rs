//! Plans that are submitted together, on a real file.

use super::*;
use keel_core::Plan;
use keel_core::limits::PAGE;
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;

const FILE: File = File::Segment(1);
const LEN: usize = 512 * PAGE;

/// Submits commits of these pages and lengths at once. Checks that they end in order, and leave what they would
/// one after the other. Returns whether the disk still overlaps commits.
async fn commit_together(writes: &[(usize, usize)]) -> bool {
    // Not in the directory for temporary files, which may lack direct I/O.
    let program = std::env::current_exe().expect("it has a path");
    let home = tempfile::tempdir_in(program.with_file_name("")).expect("there is room");
    let dir = DataDir::lock(home.path()).expect("it is new");
    let mut disk = MapDisk::with_lane(dir, CommitMethod::Pwrite, ring_lane).expect("it opens");
    let ops =
        vec![DiskOp::Allocate { file: FILE, len: LEN as u64 }, DiskOp::Publish { file: FILE }];
    disk.submit(Plan { id: 0, lane: Lane::Log, ops });
    let mut expected = vec![0; LEN];
    for (&(page, len), id) in writes.iter().zip(1_u8..) {
        expected[page * PAGE..][..len].fill(id);
        let (at, bytes) = ((page * PAGE) as u64, vec![vec![id; len].into()]);
        let ops = vec![DiskOp::Write { file: FILE, at, bytes }, DiskOp::Sync { file: FILE }];
        disk.submit(Plan { id: id.into(), lane: Lane::Log, ops });
    }
    for id in 0..=writes.len() as u64 {
        let end = disk.done().await;
        assert_eq!((end.plan, end.result.map_err(|failure| failure.to_string())), (id, Ok(())));
    }
    assert!(fs::read(home.path().join(FILE.name())).expect("it is there") == expected);
    disk.overlaps_commits()
}

#[test]
#[ignore = "needs io_uring"]
fn overlapping_commits_end_in_order_also_when_direct_io_ends_among_them() {
    crate::executor::run_test(async {
        // Short ones can overtake the long one, and the last overwrites its end.
        let mut writes = [(0, PAGE), (1, 400 * PAGE), (401, PAGE), (402, PAGE), (400, PAGE)];
        assert!(commit_together(&writes).await);
        writes[2].1 = 100;
        assert!(!commit_together(&writes).await, "a part of a page needs the page cache");
    });
}
