//! Which directories a member starts on, and the way from data format 1 to 2.

use super::change::make_all;
use super::identity::DirStage;
use super::{DataDir, LOCK_FILE, Layout, LayoutError, WAL_STAND_IN, is_stand_in_file, segments_in};
use crate::EtcdDir;
use crate::disk::MapDisk;
use crate::offline::{NewDataDir, StoppedDataDir};
use crate::portable::path_from_bytes;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::planner::FileOptions;
use keel_core::{HardState, Index, NodeId, Term, Write};
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_runtime_testing::disk_suite::{lock, must};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const VOTE: HardState = HardState { term: Term(7), vote: NodeId(0xa), commit: Index(0) };

/// The directories of a member that has voted.
struct TestMember {
    dir: PathBuf,
    logs: Option<PathBuf>,
}

impl TestMember {
    fn create(dir: PathBuf, logs: Option<PathBuf>) -> TestMember {
        let made = NewDataDir::begin(&dir, logs.as_deref()).expect("there is room");
        let options = FileOptions { cluster: 0xc, node: VOTE.vote, ..FileOptions::default() };
        made.finish(options, Write { hard: Some(VOTE), ..Write::default() }, None).expect("room");
        TestMember { dir, logs }
    }

    fn layout(&self) -> Layout<'_> {
        Layout { dir: &self.dir, logs: self.logs.as_deref() }
    }

    fn segments(&self) -> Vec<PathBuf> {
        let found = segments_in(&self.layout().log_home()).expect("it can be listed");
        found.into_iter().map(|(_, path)| path).collect()
    }

    /// Gives the files the names and neighbours that they have in format 1.
    fn into_format_1(self, has_guard: bool) -> TestMember {
        for path in self.segments() {
            fs::rename(&path, path.with_extension("log")).expect("it is there");
        }
        let stand_in = self.logs.as_ref().map(|logs| logs.join(WAL_STAND_IN));
        for path in self.layout().identity_files().into_iter().chain(stand_in) {
            fs::remove_file(path).expect("it is there");
        }
        for name in ["member/snap", "member/wal"] {
            fs::remove_dir_all(self.dir.join(name)).expect("it is there");
        }
        if has_guard {
            fs::write(self.dir.join("member/snap"), "a text").expect("there is room");
        }
        self
    }

    fn start(&self) -> MapDisk {
        let dir = lock(|| {
            let dir = DataDir::lock(&self.dir)?;
            self.logs.iter().try_fold(dir, |dir, logs| dir.with_logs(logs))
        });
        MapDisk::open(dir, CommitMethod::Pwrite).expect("it can be opened")
    }

    /// The hard state that a tool reads.
    fn read_offline(&self) -> HardState {
        let stopped = StoppedDataDir::open(&self.dir, self.logs.as_deref(), Duration::ZERO);
        let stopped = stopped.expect("it can be read").expect("it is keel's");
        stopped.recover().expect("it is whole").hard
    }

    /// What the code of both released versions asks before it reads or writes anything else: one of etcd's
    /// names beside any file in `member/state` ends the start.
    fn stops_released_versions(&self) -> bool {
        let has = |name| self.dir.join(name).exists();
        let state = fs::read_dir(self.dir.join("member/state")).expect("it is there");
        (has("member/snap/db") || has("member/wal")) && state.count() > 0
    }

    /// Whether etcd finds a file for its directory, or a log that it cannot read.
    fn stops_etcd(&self) -> bool {
        let wal = self.logs.clone().unwrap_or(self.dir.join("member/wal")).join(WAL_STAND_IN);
        self.dir.join("member/snap").is_file() || is_stand_in_file(&wal)
    }
}

fn has_extension(extension: &str) -> impl Fn(&PathBuf) -> bool {
    move |path| path.extension().is_some_and(|it| it == extension)
}

#[test]
fn an_upgrade_from_format_1_may_be_killed_after_each_step() {
    for (is_apart, has_guard) in [(false, true), (true, true), (false, false), (true, false)] {
        for steps in 0.. {
            let home = tempfile::tempdir().expect("there is room");
            let logs = is_apart.then(|| home.path().join("logs"));
            let member =
                TestMember::create(home.path().join("data"), logs).into_format_1(has_guard);
            let changes =
                member.layout().completion(DirStage::Upgrading).expect("it can be listed");
            let Some(made) = changes.get(..steps) else { break };
            make_all(made).expect("there is room");

            let is_unrenamed = member.segments().iter().all(has_extension("log"));
            assert!(is_unrenamed || member.stops_released_versions(), "{made:?}");
            assert!(!has_guard || member.stops_etcd(), "{made:?}");
            assert!(!EtcdDir::of(&member.dir, member.logs.as_deref()).is_there(), "{made:?}");
            assert_eq!(member.read_offline(), VOTE, "{made:?}");

            member.start().check().expect("a start goes on from there");
            assert!(member.segments().iter().all(has_extension("segment")), "{made:?}");
            assert!(member.stops_released_versions() && member.stops_etcd(), "{made:?}");
            assert_eq!(member.layout().completion(DirStage::Upgrading).expect("listed"), []);
            assert_eq!(member.read_offline(), VOTE, "{made:?}");
        }
    }
}

fn remove_all(paths: Vec<PathBuf>) {
    paths.iter().for_each(|path| fs::remove_file(path).expect("it is there"));
}

fn remove_dir(dir: &Path) {
    fs::remove_dir_all(dir).expect("it is there");
}

/// A member whose log lies in `logs`, beside its data directory.
fn apart(home: &Path) -> TestMember {
    TestMember::create(home.join("data"), Some(home.join("logs")))
}

fn inside(home: &Path) -> TestMember {
    TestMember::create(home.join("data"), None)
}

#[test]
fn a_state_takes_only_its_own_log_and_a_used_directory_is_never_new() {
    type Case = (&'static str, fn(&Path) -> TestMember, Option<&'static str>);
    let cases: [Case; 16] = [
        (
            "the newest segments are gone",
            |home| {
                let member = inside(home);
                let mut disk = member.start();
                let runtime = tokio::runtime::Builder::new_current_thread().build();
                for file in [File::Segment(2), File::Segment(3)] {
                    let make = vec![DiskOp::Allocate { file, len: 4096 }, DiskOp::Publish { file }];
                    runtime.as_ref().expect("a runtime").block_on(must(
                        &mut disk,
                        Lane::Bulk,
                        make,
                    ));
                }
                drop(disk);
                remove_all(member.segments().split_off(2));
                member.layout().check().expect("the newest one held nothing");
                remove_all(member.segments().split_off(1));
                member
            },
            Some("2.segment: the end of the log is missing"),
        ),
        (
            "the segments are gone",
            |home| {
                let member = inside(home);
                remove_all(member.segments());
                member
            },
            Some("its log is missing"),
        ),
        (
            "only the stand-ins are left",
            |home| {
                let member = inside(home);
                remove_dir(&member.layout().log_home());
                remove_dir(&member.layout().state_home());
                member
            },
            Some("it has held a member"),
        ),
        (
            "only the log is left",
            |home| {
                let member = apart(home);
                remove_dir(&member.dir);
                member
            },
            Some("belongs to another data directory"),
        ),
        (
            "the flag is forgotten",
            |home| TestMember { logs: None, ..apart(home) },
            Some("/logs: set --wal-dir to that"),
        ),
        (
            "the flag is new",
            |home| TestMember { logs: Some(home.join("logs")), ..inside(home) },
            Some("there is a WAL in the data directory"),
        ),
        (
            "the log was moved as a whole",
            |home| {
                let member = inside(home);
                fs::rename(member.layout().log_home(), home.join("logs")).expect("it is there");
                TestMember { logs: Some(home.join("logs")), ..member }
            },
            None,
        ),
        (
            "a restore, and the old log",
            |home| {
                let old = apart(home);
                remove_dir(&old.dir);
                remove_dir(
                    &TestMember::create(old.dir.clone(), Some(home.join("new"))).logs.expect("set"),
                );
                old
            },
            Some("belongs to another data directory"),
        ),
        (
            "a restore, and the old log in format 1",
            |home| {
                let old = apart(home).into_format_1(true);
                remove_dir(&old.dir);
                TestMember::create(old.dir.clone(), Some(home.join("new")));
                old
            },
            Some("/new: set --wal-dir to that"),
        ),
        (
            "both in format 1",
            |home| {
                let old = apart(home).into_format_1(true);
                remove_dir(&old.dir);
                inside(home).into_format_1(true);
                old
            },
            Some("there is a WAL in the data directory"),
        ),
        (
            "an empty directory, and a log in format 1",
            |home| TestMember { dir: home.join("empty"), ..apart(home).into_format_1(true) },
            Some("belongs to another data directory"),
        ),
        (
            "the segments of format 1 are gone",
            |home| {
                let member = inside(home).into_format_1(true);
                remove_all(member.segments());
                member
            },
            Some("its log is missing"),
        ),
        (
            "the flag is forgotten in format 1",
            |home| TestMember { logs: None, ..apart(home).into_format_1(true) },
            Some("check --wal-dir"),
        ),
        (
            "a restore did not end",
            |home| {
                drop(NewDataDir::begin(&home.join("data"), None).expect("there is room"));
                TestMember { dir: home.join("data"), logs: None }
            },
            Some("a restore was interrupted"),
        ),
        (
            "a first start ended before its first segment",
            |home| {
                let member = TestMember { dir: home.join("data"), logs: Some(home.join("logs")) };
                drop(member.start());
                member.layout().begin().expect("there is room");
                member
            },
            None,
        ),
        (
            "a later version wrote it",
            |home| {
                let member = inside(home);
                fs::write(&member.layout().identity_files()[0], "format 3\n").expect("it is there");
                member
            },
            Some("data format 3 is from a newer version"),
        ),
    ];
    for (name, prepare, refusal) in cases {
        let home = tempfile::tempdir().expect("there is room");
        let member = prepare(home.path());
        let segments = member.segments();
        // A start that is refused must not make the next one succeed.
        for _ in 0..2 {
            match (member.start().check(), refusal) {
                (Ok(()), None) => {}
                (Err(failure), Some(words)) if failure.to_string().contains(words) => {}
                (found, _) => panic!("{name}: {found:?}"),
            }
        }
        assert_eq!(member.segments(), segments, "{name}");
    }
}

#[test]
fn a_repair_replaces_a_foreign_log_but_not_one_that_is_only_elsewhere() {
    let home = tempfile::tempdir().expect("there is room");
    let member = apart(home.path());
    let forgotten = Layout { logs: None, ..member.layout() }.check();
    assert!(forgotten.is_err_and(|error| !error.is_damage()));
    for _ in 0..2 {
        remove_dir(&member.dir);
        assert!(matches!(member.layout().check(), Err(LayoutError::ForeignLog { .. })));
        let mut disk = member.start();
        disk.set_aside().expect("it can be moved");
        disk.check().expect("what is left is new");
        drop(disk);
        remove_dir(&member.dir);
        apart(home.path());
    }
}

#[test]
fn the_repair_of_a_wiped_member_is_marked_but_leaves_no_copy() {
    for logs in [None, Some("logs")] {
        let home = tempfile::tempdir().expect("there is room");
        let (dir, logs) = (home.path().join("data"), logs.map(|it| home.path().join(it)));
        let member = TestMember { dir, logs };
        let mut disk = member.start();
        assert_eq!(disk.set_aside().expect("it can be marked"), "");
        assert!(disk.is_unsettled() && !member.dir.join("member.damaged-1").exists());
    }
}

#[test]
fn a_log_inside_the_members_directory_is_set_aside_with_it() {
    let home = tempfile::tempdir().expect("there is room");
    let dir = home.path().join("data");
    let member = TestMember::create(dir.clone(), Some(dir.join("member/wal")));
    let mut disk = member.start();
    let aside = PathBuf::from(disk.set_aside().expect("it can be moved"));
    assert!(!segments_in(&aside.join("wal")).expect("it can be listed").is_empty());
    assert!(member.layout().log_home().is_dir() && member.segments().is_empty());
    disk.check().expect("what is left is new");
}

#[test]
fn what_was_set_aside_last_is_taken_back_wherever_the_log_is() {
    for logs in [None, Some("logs"), Some("data/member/elsewhere")] {
        let home = tempfile::tempdir().expect("there is room");
        let (dir, logs) = (home.path().join("data"), logs.map(|it| home.path().join(it)));
        let member = TestMember::create(dir.clone(), logs);
        fs::create_dir(dir.join("member.damaged-2")).expect("there is room");
        member.start().take_back(None).expect("nothing is to do");
        assert!(member.start().set_aside().expect("it can be moved").ends_with("damaged-3"));
        // A start that was interrupted while it wrote another state.
        member.layout().begin().expect("there is room");
        let mut disk = member.start();
        disk.remove_own_files().expect("they can be removed");
        disk.take_back(None).expect("it can be moved");
        disk.settled().expect("it was unsettled");
        drop(disk);
        assert_eq!(member.read_offline(), VOTE);
        assert!(dir.join("member.damaged-2").exists() && !dir.join("member.damaged-3").exists());
    }
}

#[test]
fn any_copy_is_listed_with_its_label_and_is_deleted_or_taken_back_with_its_log() {
    let home = tempfile::tempdir().expect("there is room");
    let logs = home.path().join("logs");
    let member = TestMember::create(home.path().join("data"), Some(logs.clone()));
    let mut disk = member.start();
    let quarantine = disk.quarantine().expect("it has one");
    let list = || {
        let copies = quarantine.list().blocking_recv().expect("it ends").expect("it can be listed");
        copies.into_iter().map(|it| (it.number, it.label)).collect::<Vec<_>>()
    };
    quarantine.label("first").expect("there is room");
    for _ in 1..=4 {
        fs::write(member.dir.join("member/remnant"), "data").expect("there is room");
        disk.set_aside().expect("it can be moved");
    }
    quarantine.delete(2).blocking_recv().expect("it ends").expect("it is there");
    // A deletion that was interrupted.
    fs::rename(member.dir.join("member.damaged-3"), member.dir.join("member.deleted-3"))
        .expect("it is there");
    assert_eq!(list(), [(1, Some("first".into())), (4, None)]);
    assert!(!logs.join("damaged-2").exists() && !logs.join("damaged-3").exists());
    disk.take_back(Some(1)).expect("it can be moved");
    disk.settled().expect("it was unsettled");
    drop(disk);
    assert_eq!(member.read_offline(), VOTE);
    member.start().set_aside().expect("it can be moved");
    assert_eq!(list(), [(4, None), (5, None)], "files that have counted again lose their label");
}

#[test]
fn the_move_of_a_log_into_an_empty_wal_dir_may_be_killed_after_each_step() {
    for steps in 0.. {
        let home = tempfile::tempdir().expect("there is room");
        let (before, logs) = (inside(home.path()), home.path().join("logs"));
        fs::create_dir(&logs).expect("there is room");
        let member = TestMember { dir: before.dir.clone(), logs: Some(logs) };
        let rest = || member.layout().log_relocation().expect("it can be listed");
        let changes = rest();
        let Some(made) = changes.get(..steps) else { break };
        make_all(made).expect("there is room");
        assert!(!before.layout().check().is_err_and(|error| error.is_damage()), "{made:?}");

        make_all(&rest()).expect("there is room");
        member.start().check().expect("it has its log");
        assert!(rest().is_empty() && before.segments().is_empty(), "{made:?}");
        assert_eq!(member.read_offline(), VOTE, "{made:?}");
    }
}

#[test]
fn a_quarantine_stays_on_the_volume_of_a_linked_member_also_after_a_kill() {
    let home = tempfile::tempdir().expect("there is room");
    let (member, volume) = (inside(home.path()), home.path().join("volume"));
    let link = member.dir.join("member");
    fs::rename(&link, &volume).expect("it is there");
    std::os::unix::fs::symlink(&volume, &link).expect("there is room");
    let move_log_to = |name: &str| {
        fs::create_dir(volume.join(name)).expect("there is room");
        fs::rename(volume.join("log"), volume.join(name).join("log")).expect("it is there");
    };
    for is_killed in [false, true] {
        match is_killed {
            true => move_log_to("member.damaged-1.leaving"),
            false => drop(member.start().set_aside().expect("it can be moved")),
        }
        member.start().check().expect("what is left is new");
        assert!(member.segments().is_empty() && volume.join("member.damaged-1/snap/db").exists());
        member.start().take_back(None).expect("it can be moved");
        assert!(link.is_symlink() && member.read_offline() == VOTE);
    }
    move_log_to("member.damaged-1.returning");
    member.start().check().expect("the rest has returned");
    assert_eq!(member.read_offline(), VOTE);
}

#[test]
fn a_tool_reads_no_directory_whose_lock_it_cannot_ask() {
    let home = tempfile::tempdir().expect("there is room");
    let member = inside(home.path());
    std::os::unix::fs::symlink(LOCK_FILE, member.dir.join(LOCK_FILE)).expect("there is room");
    let error =
        StoppedDataDir::open(&member.dir, None, Duration::ZERO).expect_err("it may be in use");
    assert!(error.to_string().contains(LOCK_FILE), "{error}");
}

#[test]
fn a_log_is_found_at_a_path_that_is_not_utf_8() {
    let home = tempfile::tempdir().expect("there is room");
    let logs = home.path().join(path_from_bytes(b"f\xfcr logs"));
    let member = TestMember::create(home.path().join("data"), Some(logs.clone()));
    let checked = Layout { logs: None, ..member.layout() }.check();
    assert!(
        matches!(&checked, Err(LayoutError::LogElsewhere { there, .. }) if *there == logs),
        "{checked:?}"
    );
}
