//! The recorder without a server: a member that panics, a thread that falls behind, a directory
//! that is full.

use super::Recorder;
use super::queue::{Item, Queue};
use super::ring::{AUTOMATIC_MIN, Ring, StateTooLarge};
use crate::clock::SystemClock;
use keel_core::members::{Cluster, Member};
use keel_core::node::AutoCompaction;
use keel_core::node::recording::{
    Reader, RecordedEvent, RecordingStream, RecordingWriter, Replay, Writer, read,
};
use keel_core::{Config, Entry, Input, Instant, NodeId, RawEntry, Resources, Ticket};
use keel_host::Logger;
use keel_server::RecordedNode;
use keel_server::config::{Level, LogFormat, RecorderConfig};
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::decode_entry;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const ME: NodeId = NodeId(0xa);

/// The directory in which the process that panics leaves its recording.
const PANIC_DIR_VARIABLE: &str = "KEEL_TEST_DIES_IN";

fn parse(raw: RawEntry) -> Option<Entry> {
    decode_entry(raw).ok()
}

fn config() -> Config {
    Config {
        id: ME,
        cluster_id: 0xc,
        name: String::from("one"),
        client_urls: Vec::new(),
        version: String::from("3.7.0"),
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
        pre_vote: true,
        snapshot_count: 1000,
        catch_up_entries: 100,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: false,
        quota_bytes: 0,
        strict_reconfig: true,
        learners_max: 1,
        auto_compaction: AutoCompaction::Off,
    }
}

fn recorder_config(dir: &Path, bytes: u64) -> RecorderConfig {
    RecorderConfig { dir: dir.to_path_buf(), bytes }
}

/// A member whose driver violates an assertion of the core: it uses a ticket a second time while
/// the first request is pending.
fn run_until_panic(dir: &Path) {
    let (logger, _) = Logger::memory(Level::Info, LogFormat::Json, SystemClock::new());
    let recorder = Recorder::open(&recorder_config(dir, 8 << 20), 7, Duration::ZERO, &logger);
    let recorder = recorder.expect("the directory is there");
    let cluster =
        Cluster { id: 0xc, members: [(ME, Member::default())].into(), ..Cluster::default() };
    let mut node = RecordedNode::new(
        config(),
        bootstrap(&cluster),
        7,
        Instant(0),
        Resources::default(),
        Some(Box::new(recorder)),
    );
    for now in 1..200 {
        while node.poll().is_some() {}
        node.step(Instant(now), Input::Tick);
    }
    for _ in 0..2 {
        node.step(Instant(200), Input::Read { ticket: Ticket(5) });
    }
}

#[test]
fn a_member_that_breaks_down_leaves_a_recording_that_breaks_down_alike() {
    if let Some(dir) = std::env::var_os(PANIC_DIR_VARIABLE) {
        return run_until_panic(Path::new(&dir));
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let name =
        "recorder::tests::a_member_that_breaks_down_leaves_a_recording_that_breaks_down_alike";
    let me = std::env::current_exe().expect("this test has a binary");
    let mut died = Command::new(me);
    let died = died
        .args([name, "--exact", "--test-threads=1"])
        .env(PANIC_DIR_VARIABLE, dir.path())
        .output();
    assert!(!died.expect("it can be started").status.success(), "it breaks down");

    let state = stream(&dir.path().join("0000000000000001.state"));
    let inputs = stream(&dir.path().join("0000000000000001.inputs"));
    assert_eq!((state.torn, inputs.torn), (0, 0), "all of it was written before the end");
    let mut replay = Replay::begin(state.body, 0, parse).expect("it was born");
    let mut from = Reader::new(inputs.body, parse);
    let mut now = Instant(0);
    let mut broke = None;
    while let Some(event) = RecordedEvent::take(&mut from, now) {
        match event {
            RecordedEvent::Step { polls, now: at, input, .. } => {
                assert_eq!(broke, None, "nothing was taken in after that");
                now = at;
                let lived = catch_unwind(AssertUnwindSafe(|| {
                    replay.poll(polls, |_| ());
                    replay.step(at, input);
                }));
                broke = lived.err().and_then(|why| why.downcast_ref::<String>().cloned());
            }
            RecordedEvent::Panic { words } => {
                let broke = broke.expect("it breaks down in the replay, too");
                assert!(broke.contains("is open already"), "{broke}");
                assert!(words.ends_with(&broke), "{words} against {broke}");
                assert_eq!(replay.steps(), 201);
                return;
            }
            RecordedEvent::Rest { .. } => panic!("it did not come to rest"),
        }
    }
    panic!("the recording does not tell why it ends");
}

fn stream(path: &Path) -> RecordingStream {
    let bytes = fs::read(path).unwrap_or_else(|why| panic!("{}: {why}", path.display()));
    read(&bytes, parse).unwrap_or_else(|why| panic!("{}: {why}", path.display()))
}

/// Bytes without a meaning.
fn filler(bytes: usize) -> Writer {
    let mut out = Writer::new();
    RecordingWriter::panic(&"x".repeat(bytes), &mut out);
    out
}

#[test]
fn a_thread_that_cannot_follow_costs_a_gap_and_nothing_else() {
    let queue = Queue::new(4 * 1000);
    let put = |bytes| queue.push_inputs(|out| RecordingWriter::panic(&"x".repeat(bytes), out));
    queue.push_state(0, |out| RecordingWriter::panic("state", out));
    put(100);
    assert!(!queue.has_gap());
    // The first call still fits, and the two after it are dropped.
    put(1000);
    assert!(queue.has_gap());
    put(1000);
    put(1000);
    let items = queue.take().expect("there is something");
    let [Item::State { steps: 0, .. }, Item::Inputs(inputs)] = items.as_slice() else {
        panic!("{items:?}");
    };
    assert_eq!(inputs.len(), 100 + 2 + 1000 + 3);
    queue.mark_written();
    queue.request_state();
    assert!(queue.wants_state());
    queue.push_state(9, |out| RecordingWriter::panic("state", out));
    assert!(!queue.wants_state() && !queue.has_gap());
    queue.request_state();
    assert!(!queue.wants_state(), "one waits already");
    put(1);
    let items = queue.take().expect("there is something");
    assert!(matches!(items.as_slice(), [Item::State { steps: 9, .. }, Item::Inputs(_)]));
    queue.abandon();
    put(1);
    queue.close();
    assert!(queue.take().is_none(), "nobody keeps anything any more");
}

fn dir_usage(dir: &Path) -> (u64, Vec<String>) {
    let entries = fs::read_dir(dir).expect("it can be listed");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    let bytes = files.iter().map(|file| fs::metadata(file).expect("it is there").len()).sum();
    let name = |file: &PathBuf| file.file_name().expect("a name").to_string_lossy().into_owned();
    (bytes, files.iter().map(name).collect())
}

#[test]
fn the_oldest_goes_when_its_space_is_needed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let open = || Ring::open(&recorder_config(dir.path(), 100_000), 7, Duration::ZERO);
    let mut ring = open().expect("the directory is there");
    assert!(open().is_err(), "two recorders must not write here");
    for steps in 0..20 {
        ring.state(steps, &filler(10_000)).expect("it fits");
        while !ring.wants_state() {
            ring.inputs(&filler(1000)).expect("it fits");
            assert!(dir_usage(dir.path()).0 <= 100_000);
        }
        let (_, names) = dir_usage(dir.path());
        let kept = names.iter().filter(|name| name.ends_with(".state")).count();
        assert!(steps == 0 || kept >= 2, "the last stretch is there whole: {names:?}");
    }
    // Files that an operator moves away are no error.
    let (_, names) = dir_usage(dir.path());
    fs::remove_file(dir.path().join(&names[0])).expect("it can be removed");
    ring.state(20, &filler(10_000)).expect("it fits");
    drop(ring);
    // The next recorder continues after the existing files, and removes them when it needs the
    // space.
    let mut ring = open().expect("the directory is there");
    ring.state(0, &filler(10_000)).expect("it fits");
    let (_, names) = dir_usage(dir.path());
    assert!(names.contains(&String::from("0000000000000015.state")), "{names:?}");
    assert!(names.contains(&String::from("0000000000000016.inputs")), "{names:?}");
    ring.inputs(&filler(80_000)).expect("it fits");
    let (bytes, names) = dir_usage(dir.path());
    assert!(bytes <= 100_000 && names.len() == 2, "{names:?}");
    // The newest state and its inputs are never removed.
    let full = ring.inputs(&filler(20_000)).expect_err("it does not fit");
    assert!(full.get_ref().is_some_and(|why| why.is::<StateTooLarge>()), "{full}");
}

#[test]
fn a_state_that_leaves_no_room_for_inputs_is_not_written_again_and_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ring = Ring::open(&recorder_config(dir.path(), 100_000), 7, Duration::ZERO);
    let mut ring = ring.expect("the directory is there");
    ring.state(0, &filler(40_000)).expect("it fits");
    let mut inputs = 0;
    let full = loop {
        assert!(!ring.wants_state(), "after {inputs} inputs");
        match ring.inputs(&filler(1000)) {
            Ok(()) => inputs += 1,
            Err(full) => break full,
        }
    };
    assert!(inputs > 50, "they have what is left: {inputs}");
    assert!(full.get_ref().is_some_and(|why| why.is::<StateTooLarge>()), "{full}");
    assert!(dir_usage(dir.path()).0 <= 100_000);
}

#[test]
fn an_automatic_limit_grows_with_the_state_and_survives_a_restart() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let open = || Ring::open(&recorder_config(dir.path(), 0), 7, Duration::ZERO).expect("it opens");
    let mut ring = open();
    for state in [1000, 1000, 1000, 40_000, 300_000, 300_000, 300_000] {
        ring.state(0, &filler(state)).expect("any state fits");
        while !ring.wants_state() {
            ring.inputs(&filler(2000)).expect("inputs fit");
        }
        assert!(dir_usage(dir.path()).0 <= AUTOMATIC_MIN.max(4 * state as u64 + 100));
    }
    drop(ring);
    let mut ring = open();
    ring.state(0, &filler(300_000)).expect("any state fits");
    assert!(dir.path().join("0000000000000007.inputs").exists(), "the last process is kept");
    ring.inputs(&filler(2_000_000)).expect("a snapshot of any size fits");
    ring.state(1, &filler(2_000_000)).expect("so does the state after it");
}

#[test]
fn a_state_that_is_larger_than_the_queue_begins_no_gap() {
    let queue = Queue::new(4 * 1000);
    queue.push_state(0, |out| *out = filler(2000));
    queue.push_inputs(|out| RecordingWriter::panic("input", out));
    assert!(!queue.has_gap());
}
