//! A real directory, written by the planner and recovered as after a restart.

use keel_core::command::{Command, Put};
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::planner::{FileOptions, Recovered};
use keel_core::{
    Entry, HardState, Index, Mark, NodeId, Payload, Planner, Proposal, Term, Ticket, Write,
};
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_host::{Failure, REPAIR_ADVICE};
use keel_server::{read_files, write_log};
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

const CLUSTER: u64 = 0xc;
const ME: NodeId = NodeId(0xa);

fn options() -> FileOptions {
    FileOptions { cluster: CLUSTER, node: ME, segment_bytes: 1 << 20, ..FileOptions::default() }
}

fn entry(index: u64, len: usize) -> Entry {
    let bytes = vec![index as u8; len].into();
    let command = Arc::new(Command::Put(Put::default()));
    let proposal = Proposal { bytes, ticket: Ticket(index), command, by: None };
    Entry { term: Term(3), index: Index(index), payload: Payload::Command(proposal) }
}

/// Recovers, passes the result to `work`, and then ends without a shutdown, as in a crash.
fn life<T>(
    dir: &Path,
    backend: CommitMethod,
    work: impl AsyncFnOnce(MapDisk, Planner, Recovered) -> T,
) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a test may have a runtime").block_on(async {
        let mut disk = MapDisk::open(DataDir::lock(dir)?, backend)?;
        let (mut planner, recovered) = read_files(&mut disk, options(), dir)?;
        write_log(&mut disk, &mut planner).await?;
        Ok(work(disk, planner, recovered).await)
    })
}

/// Carries out plans until both lanes are idle. Returns the last durable mark.
async fn settle(disk: &mut MapDisk, planner: &mut Planner) -> Option<Mark> {
    let (mut plans, mut persisted) = (0, None);
    loop {
        for lane in [Lane::Log, Lane::Bulk] {
            while let Some(plan) = planner.poll(lane) {
                disk.submit(plan);
                plans += 1;
            }
        }
        if plans == 0 {
            return persisted;
        }
        let end = disk.done().await;
        end.result.expect("the disk works");
        plans -= 1;
        persisted = planner.done(end.plan).persisted.or(persisted);
    }
}

/// Writes the entries `from..to` in groups, over several segments.
async fn write(disk: &mut MapDisk, planner: &mut Planner, from: u64, to: u64) {
    for index in from..to {
        let hard = HardState { term: Term(3), vote: ME, commit: Index(index - 1) };
        let entries = vec![entry(index, 40_000)];
        planner.persist(Mark(index), Write { hard: Some(hard), cut_from: None, entries });
        if index % 7 == 0 {
            assert_eq!(settle(disk, planner).await, Some(Mark(index)));
        }
    }
    settle(disk, planner).await;
}

fn check(recovered: &Recovered, last: u64) {
    assert_eq!(recovered.hard.commit, Index(last - 1));
    assert_eq!(recovered.entries.len() as u64, last);
    for (raw, index) in recovered.entries.iter().zip(1..) {
        assert_eq!((raw.index, raw.term), (Index(index), Term(3)));
        assert_eq!(&raw.bytes[..], entry(index, 40_000).payload.bytes());
    }
}

#[test]
fn a_log_is_read_back_whole_on_every_backend() {
    for backend in [CommitMethod::Map, CommitMethod::Pwrite, CommitMethod::Auto] {
        let home = tempfile::tempdir().expect("there is room");
        let dir = home.path();
        let first = life(dir, backend, async |mut disk, mut planner, recovered| {
            assert_eq!((recovered.entries.len(), recovered.owner), (0, None));
            write(&mut disk, &mut planner, 1, 100).await;
        });
        first.expect("an empty directory is a good one");
        let second = life(dir, backend, async |mut disk, mut planner, recovered| {
            assert_eq!(recovered.owner, Some((CLUSTER, ME)));
            check(&recovered, 99);
            write(&mut disk, &mut planner, 100, 150).await;
        });
        second.expect("nothing is damaged");
        let third = life(dir, backend, async |_, _, recovered| check(&recovered, 149));
        third.expect("nothing is damaged");
    }
}

#[test]
fn damage_is_one_line_with_file_offset_and_the_way_out() {
    let home = tempfile::tempdir().expect("there is room");
    let dir = home.path();
    let first = life(dir, CommitMethod::Pwrite, async |mut disk, mut planner, _| {
        write(&mut disk, &mut planner, 1, 100).await;
    });
    first.expect("an empty directory is a good one");
    let file = dir.join(File::Segment(1).name());
    let handle = std::fs::OpenOptions::new().write(true).open(&file).expect("it is there");
    handle.write_all_at(b"rot", 300_000).expect("it can be written");
    let line =
        life(dir, CommitMethod::Pwrite, async |_, _, _| ()).expect_err("it is damaged").to_string();
    assert!(line.starts_with(&format!("{}: damaged at offset ", file.display())), "{line}");
    assert!(line.contains(REPAIR_ADVICE) && !line.contains('\n'), "{line}");
}
