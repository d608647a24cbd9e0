//! The production disk: the common suite, and tests that need real files.

// Some tests ask Linux what the disk has done.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

use keel_core::limits::SEGMENT_BYTES;
use keel_core::storage::disk::{DiskOp, File, Lane, SEGMENT_ZEROS};
use keel_host::disk::{CommitMethod, Completion, DiskFailure, LogFiles, LogLane};
use keel_host::storage::Storage;
use keel_runtime_testing::disk_suite as suite;
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

fn open(path: &Path, backend: CommitMethod) -> MapDisk {
    MapDisk::open(suite::lock(|| DataDir::lock(path)), backend)
        .expect("the test's directory can be used")
}

fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a test may have a runtime").block_on(future)
}

fn passes_the_suite(backend: CommitMethod) {
    block_on(suite::in_directories(|path| open(path, backend)));
}

#[test]
fn the_map_passes_the_suite() {
    passes_the_suite(CommitMethod::Map);
}

#[test]
fn pwrite_passes_the_suite() {
    passes_the_suite(CommitMethod::Pwrite);
}

#[test]
fn their_mixture_passes_the_suite() {
    passes_the_suite(CommitMethod::Auto);
}

/// What the kernel counts for this thread; `wchar` are the bytes of its calls that write.
fn io_count(name: &str) -> u64 {
    let counts = std::fs::read_to_string("/proc/thread-self/io").expect("the kernel counts");
    let count = counts.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    count.expect("it counts writes").parse().expect("a number")
}

/// A lane on the test's thread, so that [`io_count`] sees its work.
struct InlineLane(Arc<dyn LogFiles>, mpsc::UnboundedSender<Completion>);

impl std::fmt::Debug for InlineLane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InlineLane")
    }
}

impl LogLane for InlineLane {
    fn submit(&mut self, plan: u64, ops: Result<Vec<DiskOp>, DiskFailure>) {
        let lane = Lane::Log;
        let result = ops.and_then(|ops| ops.iter().try_for_each(|op| self.0.carry_out(lane, op)));
        self.1.send(Completion { plan, lane, result }).expect("the disk is open");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_calling_thread_writes_neither_commits_nor_spills() {
    for method in [CommitMethod::Map, CommitMethod::Pwrite] {
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("there is room");
        let (mut disk, file) = (open(home.path(), method), File::Segment(1));
        let written = || ["wchar", "write_bytes"].map(io_count);
        let before = written();
        let make = vec![DiskOp::Allocate { file, len: 4096 }, DiskOp::Publish { file }];
        block_on(suite::must(&mut disk, Lane::Bulk, make));
        let write = DiskOp::Write { file, at: 0, bytes: vec![vec![7; 4096].into()] };
        block_on(suite::must(&mut disk, Lane::Log, vec![write]));
        let (done, spilled) = oneshot::channel();
        block_on(disk.run_with_spill(Box::new(|spill| {
            Box::pin(async { drop(done.send(spill.and_then(|mut it| it.append(b"state")))) })
        })));
        block_on(spilled).expect("the job runs").expect("there is room");
        assert_eq!(written(), before, "{method:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs ext4 or XFS, with pages of 4 KiB"]
fn a_small_commit_into_pages_in_memory_is_mapped_and_any_other_is_written() {
    // Other file systems keep their pages in memory, or copy on write.
    let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("there is room");
    let dir = suite::lock(|| DataDir::lock(home.path()));
    let disk = MapDisk::with_lane(dir, CommitMethod::Auto, |files, report| {
        Ok(Box::new(InlineLane(files, report)))
    });
    let mut disk = disk.expect("the test's directory can be used");
    let kind = rustix::fs::statfs(home.path()).expect("it exists").f_type;
    assert!([0xef53, 0x5846_5342].contains(&kind), "the build's directory is on ext4 or XFS");
    assert_eq!(rustix::param::page_size(), 4096);
    let is_mapped = |disk: &mut MapDisk, number, page: u64, len| {
        let (file, before) = (File::Segment(number), io_count("wchar"));
        let write = DiskOp::Write { file, at: page * 4096, bytes: vec![vec![7; len].into()] };
        block_on(suite::must(disk, Lane::Log, vec![write, DiskOp::Sync { file }]));
        io_count("wchar") == before
    };
    make_segment(&mut disk, home.path(), 1);
    assert!(is_mapped(&mut disk, 1, 100, 4096));
    assert!(!is_mapped(&mut disk, 1, 200, 128 << 10), "it is large");
    assert!(is_mapped(&mut disk, 1, 300, 4096));
    let segment = std::fs::File::open(home.path().join(File::Segment(1).name()));
    rustix::fs::fadvise(segment.expect("it is there"), 0, None, rustix::fs::Advice::DontNeed)
        .expect("its pages can be dropped");
    assert!(!is_mapped(&mut disk, 1, 1000, 4096), "its page would have to be read");

    block_on(suite::must(&mut disk, Lane::Bulk, vec![DiskOp::Remove { file: File::Segment(1) }]));
    assert_eq!(make_segment(&mut disk, home.path(), 2), 1, "the file is used again");
    assert!(is_mapped(&mut disk, 2, 2000, 4096), "and was read anew");

    // A backup reads the file when its pages have left the cache. Some kernels make large folios of them.
    let path = home.path().join(File::Segment(2).name());
    let segment = std::fs::File::options().write(true).open(&path).expect("it is there");
    rustix::fs::fadvise(&segment, 0, None, rustix::fs::Advice::DontNeed).expect("they can go");
    std::fs::read(&path).expect("it can be read");
    is_mapped(&mut disk, 2, 8000, 4096);
    let before = io_count("write_bytes");
    if is_mapped(&mut disk, 2, 9000, 4096) {
        assert!(io_count("write_bytes") - before <= 3 * 4096, "a whole folio is dirty");
    }
}

#[test]
fn a_commit_into_a_truncated_segment_is_not_lost() {
    for method in [CommitMethod::Map, CommitMethod::Auto] {
        let home = tempfile::tempdir().expect("there is room");
        let (mut disk, file) = (open(home.path(), method), File::Segment(1));
        make_segment(&mut disk, home.path(), 1);
        let path = home.path().join(file.name());
        let segment = std::fs::File::options().write(true).open(&path).expect("it is there");
        segment.set_len(100 * 4096 + 10).expect("it can be cut");
        let write = DiskOp::Write { file, at: 100 * 4096, bytes: vec![vec![7; 4096].into()] };
        block_on(suite::must(&mut disk, Lane::Log, vec![write, DiskOp::Sync { file }]));
        let stored = std::fs::read(path).expect("it is there");
        assert!(stored[100 * 4096..] == [7; 4096], "{method:?}");
    }
}

#[test]
fn a_failed_sync_is_told_and_ends_the_lane() {
    block_on(suite::a_failed_sync_ends_the_lane(|path| open(path, CommitMethod::Map)));
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_is_found_by_allocating() {
    let home = tempfile::tempdir().expect("there is room");
    let mount = ["-t", "tmpfs", "-o", "size=1m", "keel-test"];
    let mounted = Command::new("mount").args(mount).arg(home.path()).status();
    assert!(mounted.is_ok_and(|status| status.success()), "this user may mount a file system");
    let mut disk = open(home.path(), CommitMethod::Map);
    let file = File::Segment(1);
    let allocate = DiskOp::Allocate { file, len: 2 << 20 };
    let line = block_on(suite::fails(&mut disk, Lane::Bulk, allocate));
    drop(disk);
    let unmounted = Command::new("umount").arg(home.path()).status();
    assert!(
        unmounted.is_ok_and(|status| status.success()),
        "the test's file system is left mounted"
    );
    assert!(line.contains("No space left on device"), "{line}");
    assert!(line.contains("free space on that disk"), "{line}");
}

/// A process can have about 65,000 mappings, while a store may have millions of chunks.
#[cfg(target_os = "linux")]
#[test]
fn a_state_file_is_mapped_once_for_all_its_chunks() {
    let home = tempfile::tempdir().expect("there is room");
    let mut disk = open(home.path(), CommitMethod::Map);
    let (file, len) = (File::State(1), 64 * 4096);
    let make = vec![DiskOp::Allocate { file, len }, DiskOp::Publish { file }];
    block_on(suite::must(&mut disk, Lane::Bulk, make));
    let chunks: Vec<_> = (0..64).map(|at| disk.read(file, at * 4096..(at + 1) * 4096)).collect();
    assert!(chunks.iter().all(|chunk| chunk.as_ref().is_ok_and(|bytes| bytes.len() == 4096)));
    let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux tells");
    let here = home.path().display().to_string();
    assert_eq!(maps.lines().filter(|line| line.contains(&here)).count(), 1);
}

/// Size of all unlinked files below a directory that this process still has open.
fn held_without_names(home: &Path) -> u64 {
    let open = std::fs::read_dir("/proc/self/fd").expect("Linux tells");
    let lens = open.flatten().filter_map(|entry| {
        let name = std::fs::read_link(entry.path()).ok()?;
        let is_removed = name.starts_with(home) && name.to_string_lossy().ends_with("(deleted)");
        is_removed.then(|| std::fs::metadata(entry.path()).ok()).flatten()
    });
    lens.map(|about| about.len()).sum()
}

#[cfg(target_os = "linux")]
#[test]
fn a_removed_file_is_given_back_once_nobody_reads_it() {
    let home = tempfile::tempdir().expect("there is room");
    let mut disk = open(home.path(), CommitMethod::Map);
    let len = 10 << 20;
    for file in [File::Segment(1), File::State(1)] {
        let make = vec![
            DiskOp::Allocate { file, len },
            DiskOp::Publish { file },
            DiskOp::Write { file, at: len - 4, bytes: vec![b"last".as_slice().into()] },
        ];
        block_on(suite::must(&mut disk, Lane::Bulk, make));
        let slice = disk.read(file, 0..len).expect("it is there").slice(len as usize - 4..);
        block_on(suite::must(&mut disk, Lane::Bulk, vec![DiskOp::Remove { file }]));
        assert_eq!(slice, b"last".as_slice(), "{file:?} is shortened under its reader");
        assert_eq!(held_without_names(home.path()), len);
        drop(slice);
        let next = DiskOp::Allocate { file: File::State(2), len: 4096 };
        block_on(suite::must(&mut disk, Lane::Bulk, vec![next]));
        assert_eq!(held_without_names(home.path()), 0, "{file:?} keeps its room");
    }
}

#[test]
fn a_file_with_another_name_keeps_what_it_holds() {
    let home = tempfile::tempdir().expect("there is room");
    let mut disk = open(home.path(), CommitMethod::Map);
    let file = File::Segment(1);
    let make = vec![DiskOp::Allocate { file, len: 4096 }, DiskOp::Publish { file }];
    block_on(suite::must(&mut disk, Lane::Bulk, make));
    let backup = home.path().join("backup");
    std::fs::hard_link(home.path().join(file.name()), &backup).expect("it can be linked");
    block_on(suite::must(&mut disk, Lane::Bulk, vec![DiskOp::Remove { file }]));
    assert_eq!(std::fs::metadata(&backup).expect("it is there").len(), 4096);
}

#[test]
fn a_directory_has_one_server() {
    let home = tempfile::tempdir().expect("there is room");
    let first = DataDir::lock(home.path()).expect("nobody else uses it");
    let line = DataDir::lock(home.path()).expect_err("the first one holds it").to_string();
    assert!(line.contains(&home.path().display().to_string()), "{line}");
    drop(first);
    drop(suite::lock(|| DataDir::lock(home.path())));
}

fn make_segment(disk: &mut MapDisk, home: &Path, number: u64) -> u64 {
    make_segment_of(disk, home, number, SEGMENT_BYTES)
}

/// Makes a segment, writes over its beginning, and puts its number behind that. Returns the number that was there.
fn make_segment_of(disk: &mut MapDisk, home: &Path, number: u64, len: u64) -> u64 {
    let file = File::Segment(number);
    let make = vec![DiskOp::Allocate { file, len }, DiskOp::Publish { file }];
    block_on(suite::must(disk, Lane::Bulk, make));
    let path = home.join(file.name());
    let mut front = [1; SEGMENT_ZEROS];
    let opened = std::fs::File::open(&path).expect("it is published");
    assert_eq!(opened.metadata().expect("it is open").len(), len);
    opened.read_exact_at(&mut front, 0).expect("it is that long");
    assert!(front == [0; SEGMENT_ZEROS], "segment {number} does not begin with zeros");
    let write = DiskOp::Write { file, at: 0, bytes: vec![vec![b'x'; 2 * SEGMENT_ZEROS].into()] };
    block_on(suite::must(disk, Lane::Log, vec![write, DiskOp::Sync { file }]));
    let mut last = [0];
    opened.read_exact_at(&mut last, 3 * SEGMENT_ZEROS as u64).expect("it is that long");
    let mark = vec![vec![number as u8].into()];
    let write = DiskOp::Write { file, at: 3 * SEGMENT_ZEROS as u64, bytes: mark };
    block_on(suite::must(disk, Lane::Log, vec![write]));
    last[0].into()
}

#[test]
fn the_short_segments_of_a_small_store_are_reused_while_their_length_varies() {
    let home = tempfile::tempdir().expect("there is room");
    let (home, mut disk) = (home.path(), open(home.path(), CommitMethod::Auto));
    let mut make = |numbers: [u64; 3], mebibytes: u64| {
        let found = numbers.map(|number| make_segment_of(&mut disk, home, number, mebibytes << 20));
        let removals = numbers.map(|number| DiskOp::Remove { file: File::Segment(number) });
        block_on(suite::must(&mut disk, Lane::Bulk, removals.into()));
        found
    };
    assert_eq!(make([1, 2, 3], 16), [0, 0, 0]);
    assert_eq!(make([4, 5, 6], 18), [1, 2, 3]);
    assert_eq!(make([7, 8, 9], 17), [4, 5, 6]);
}

#[test]
fn a_removed_segment_becomes_a_later_one_unless_somebody_needs_what_it_holds() {
    let home = tempfile::tempdir().expect("there is room");
    let (home, mut disk) = (home.path(), open(home.path(), CommitMethod::Pwrite));
    let remove = |disk: &mut MapDisk, number| {
        let file = File::Segment(number);
        block_on(suite::must(disk, Lane::Bulk, vec![DiskOp::Remove { file }]));
    };
    assert_eq!(make_segment(&mut disk, home, 1), 0);
    remove(&mut disk, 1);
    assert_eq!(make_segment(&mut disk, home, 2), 1);

    let read = disk.read(File::Segment(2), 0..1).expect("it is there");
    remove(&mut disk, 2);
    assert_eq!(make_segment(&mut disk, home, 3), 0, "it has a reader");
    assert_eq!(read, "x");

    let backup = home.join("backup");
    std::fs::hard_link(home.join(File::Segment(3).name()), &backup).expect("it can be linked");
    remove(&mut disk, 3);
    assert_eq!(make_segment(&mut disk, home, 4), 0, "it has another name");

    remove(&mut disk, 4);
    let short = DiskOp::Allocate { file: File::Segment(5), len: 4096 };
    block_on(suite::must(&mut disk, Lane::Bulk, vec![short]));
    let files = std::fs::read_dir(home.join("member/log")).expect("it is there");
    let files = files.flatten().filter(|file| file.file_name() != "keel.id");
    assert_eq!(files.count(), 1, "a small log keeps no long segment");
}
