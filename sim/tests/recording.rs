//! Recordings contain everything that a replay needs.

use keel_core::members::{Cluster, Member};
use keel_core::node::recording::{
    CODE_VERSION, FrameWriter, RecordingHeader, RecordingKind, RecordingWriter, Writer,
};
use keel_core::node::{AutoCompaction, Boot, Config};
use keel_core::{Input, Instant, Node, NodeId, Resources, Ticket};
use keel_sim::Scenario;
use keel_sim::internal::picture::{Incident, IncidentOptions};
use keel_sim::internal::recording::{
    Recording, ReplayEnd, ReplayedMember, Until, replay_recording,
};
use keel_sim::internal::{ProcessRecording, run_recorded};
use keel_sim::scenario::Level;
use keel_wire::messages::bootstrap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

/// Whole clusters with faults: elections, crashes, leases, compactions and snapshots.
#[test]
#[ignore = "slow"]
fn every_life_replays_to_the_same_digests_from_each_of_its_states() {
    let (mut lives, mut states, mut digests) = (0, 0, 0);
    for seed in 1..45 {
        let relived = thread::spawn(move || {
            let (_, tapes) = run_recorded(&Scenario::random(Level::Core, seed));
            let states: usize = tapes.iter().map(ProcessRecording::states).sum();
            let digests: Result<Vec<u64>, String> =
                tapes.iter().map(|tape| tape.replay_all()).collect();
            (tapes.len(), states, digests.map(|digests| digests.iter().sum::<u64>()))
        });
        let (tapes, more, compared) = relived.join().expect("no assertion is broken");
        lives += tapes;
        states += more;
        digests += compared.unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(lives > 300 && states > 2 * lives, "{lives} lives, {states} states");
    assert!(digests > 10_000, "{digests} digests");
}

const ME: NodeId = NodeId(0xa);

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

fn boot() -> Boot {
    let members = [(ME, Member::default())].into();
    bootstrap(&Cluster { id: 0xc, members, ..Cluster::default() })
}

/// A recording that is created step by step, in a directory of its own.
struct Hand {
    dir: PathBuf,
    node: Node,
    scribe: RecordingWriter,
    now: u64,
    code: &'static str,
}

impl Hand {
    /// Starts the recording of a new member.
    fn new(name: &str) -> Hand {
        Hand::of_version(name, CODE_VERSION)
    }

    fn of_version(name: &str, code: &'static str) -> Hand {
        let dir = std::env::temp_dir().join(format!("keel-sim-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a folder can be made");
        let mut state = Writer::new();
        RecordingWriter::birth(&config(), &boot(), 7, Instant(0), Resources::default(), &mut state);
        let node = Node::with_resources(config(), boot(), 7, Instant(0), Resources::default());
        let hand = Hand { dir, node, scribe: RecordingWriter::new(Instant(0)), now: 0, code };
        hand.write(RecordingKind::State, 1, 0, &state);
        hand
    }

    fn write(&self, kind: RecordingKind, number: u64, steps: u64, what: &Writer) {
        let code = self.code.to_owned();
        // 1 January 2026.
        let epoch = 1_767_225_600_000_000;
        let (mut framer, mut file) =
            FrameWriter::begin(&RecordingHeader { kind, code, run: 7, number, steps, epoch });
        let payload = what.to_bytes();
        file.extend_from_slice(&framer.head(&payload));
        file.extend_from_slice(&payload);
        let kind = if kind == RecordingKind::State { "state" } else { "inputs" };
        fs::write(self.dir.join(format!("{number:016x}.{kind}")), file).expect("it is written");
    }

    /// Advances the clock by this many seconds.
    fn live(&mut self, seconds: u64, out: &mut Writer) {
        for _ in 0..seconds {
            self.now += 1;
            while self.node.poll().is_some() {
                self.scribe.poll();
            }
            self.scribe.poll();
            self.take(Input::Tick, out);
        }
    }

    fn take(&mut self, input: Input, out: &mut Writer) {
        let now = Instant(self.now * 1_000_000_000);
        self.scribe.step(&self.node, now, &input, out);
        self.node.step(now, input);
    }

    fn rest(&mut self, out: &mut Writer) {
        while self.node.poll().is_some() {
            self.scribe.poll();
        }
        self.scribe.poll();
        self.scribe.rest(&self.node, out);
    }

    fn relive(&self) -> ReplayedMember {
        let recording = Recording::open(&self.dir).expect("there is one");
        replay_recording(&recording, Until::default(), &mut ()).expect("it can be read")
    }
}

impl Drop for Hand {
    fn drop(&mut self) {
        // A leftover in the temporary directory does no harm.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// The output of `keel-sim replay`, and whether it succeeded.
fn replay(dir: &Path, more: &[&str]) -> (String, bool) {
    let mut program = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
    let output = program.arg("replay").arg(dir).args(more).output().expect("it can be started");
    (String::from_utf8(output.stdout).expect("it prints text"), output.status.success())
}

/// A driver that uses a ticket a second time while the first request is pending, which violates an
/// assertion of the core.
fn broken(name: &str) -> (Hand, Writer) {
    let mut hand = Hand::new(name);
    let mut inputs = Writer::new();
    hand.live(3, &mut inputs);
    let read = || Input::Read { ticket: Ticket(5) };
    hand.take(read(), &mut inputs);
    hand.scribe.step(&hand.node, Instant(3_000_000_000), &read(), &mut inputs);
    (hand, inputs)
}

#[test]
fn a_member_that_broke_down_breaks_down_again() {
    let (hand, mut inputs) = broken("panic");
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let ReplayEnd::Panic { replayed, recorded: None, went_on: false } = hand.relive().end else {
        panic!("it does not break down");
    };
    assert!(replayed.contains("is open already"), "{replayed}");
    RecordingWriter::panic(&replayed, &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let (printed, content) = replay(&hand.dir, &[]);
    assert!(content && printed.contains("the core panics, as recorded"), "{printed}");
}

#[test]
fn a_member_that_breaks_down_in_another_way_is_seen() {
    let (hand, mut inputs) = broken("words");
    RecordingWriter::panic("something else", &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let (printed, content) = replay(&hand.dir, &[]);
    assert!(!content && printed.contains("DIVERGED: recorded was: something else"), "{printed}");

    let (mut hand, mut inputs) = broken("went-on");
    hand.live(1, &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let (printed, content) = replay(&hand.dir, &[]);
    assert!(
        !content && printed.contains("DIVERGED: the core panics, but the member went on"),
        "{printed}"
    );
}

#[test]
fn a_process_that_broke_down_elsewhere_is_told_apart() {
    let mut hand = Hand::new("elsewhere");
    let mut inputs = Writer::new();
    hand.live(3, &mut inputs);
    RecordingWriter::panic("a service broke down", &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let (printed, content) = replay(&hand.dir, &[]);
    assert!(content && printed.contains("outside the core: a service broke down"), "{printed}");
}

#[test]
fn a_gap_is_told_and_the_state_behind_it_goes_on() {
    let mut hand = Hand::new("gap");
    let mut inputs = Writer::new();
    hand.live(5, &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    // These inputs are not recorded.
    hand.live(4, &mut Writer::new());
    hand.rest(&mut Writer::new());
    let mut state = Writer::new();
    let steps = hand.scribe.steps();
    hand.scribe.life(&hand.node, &mut state);
    hand.write(RecordingKind::State, 2, steps, &state);
    let mut inputs = Writer::new();
    hand.live(5, &mut inputs);
    hand.rest(&mut inputs);
    hand.write(RecordingKind::Inputs, 2, steps, &inputs);

    let life = hand.relive();
    assert_eq!((life.end.clone(), life.gaps.clone()), (ReplayEnd::Complete, vec![4]));
    assert_eq!(life.replay.expect("it lives").node().digest(), hand.node.digest());
    let (printed, content) =
        replay(&hand.dir, &["--until-time", "2026-01-01T00:00:12.5Z", "--trace"]);
    assert!(content, "{printed}");
    for line in [
        "gap: 4 steps were not recorded; continues from the next state",
        "stopped: ",
        "2026-01-01T00:00:12.000000Z, 12.000000000 s of its clock",
        "10 11.000000000 <- Tick",
        "knows     a \"\"",
    ] {
        assert!(printed.contains(line), "{line:?} is not in {printed}");
    }
    // Within the gap, after the end, before the start.
    for time in ["7", "15", "2025-12-31T23:59:59Z", "never"] {
        assert!(!replay(&hand.dir, &["--until-time", time]).1, "{time}");
    }
}

/// An influence that is not recorded: here the time of one step.
#[test]
fn another_life_than_the_recorded_one_is_seen() {
    let mut hand = Hand::new("diverged");
    let mut inputs = Writer::new();
    hand.live(5, &mut inputs);
    hand.live(1, &mut Writer::new());
    hand.rest(&mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let (printed, content) = replay(&hand.dir, &[]);
    assert!(!content && printed.contains("DIVERGED: after 5 steps the digest is"), "{printed}");
}

/// Only the code that wrote a recording can replay it.
#[test]
fn the_recording_of_a_released_version_names_that_version() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    for (commit, version) in [("9bed8332", "0.1.0"), ("1740ecb3", "0.2.0")] {
        let printed = result_or_error(&released.join(format!("recording-{commit}")));
        assert!(printed.contains(&format!("recorded by keel {version},")), "{printed}");
        assert!(printed.contains(&format!("use keel-sim of commit {commit}")), "{printed}");
        assert!(!printed.contains("DIVERGED"), "{printed}");
    }
}

#[test]
fn a_difference_from_another_core_of_this_package_version_is_no_divergence() {
    let mut hand = Hand::of_version("other", concat!(env!("CARGO_PKG_VERSION"), "+0123abcd"));
    let mut inputs = Writer::new();
    hand.live(1, &mut Writer::new());
    hand.rest(&mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let printed = result_or_error(&hand.dir);
    assert!(printed.ends_with("--find-object=0123abcd`"), "{printed}");
}

fn result_or_error(dir: &Path) -> String {
    let recording = Recording::open(dir).expect("there is one");
    match replay_recording(&recording, Until::default(), &mut ()) {
        Ok(member) => keel_sim::internal::recording::result_text(&member),
        Err(why) => why,
    }
}

#[test]
fn a_page_counts_all_calls_of_a_long_recording_and_a_window_shows_the_earlier_ones() {
    let mut hand = Hand::new("long");
    let mut inputs = Writer::new();
    for ticket in 1..=20_100 {
        hand.now += u64::from(ticket == 101);
        hand.take(Input::Read { ticket: Ticket(ticket) }, &mut inputs);
        hand.take(Input::Forget { ticket: Ticket(ticket) }, &mut inputs);
    }
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    let shown = |from: &str, until: &str| {
        let mut options = IncidentOptions::default();
        (options.from, options.until) = (from.parse().ok(), until.parse().ok());
        let page = Incident::replay(std::slice::from_ref(&hand.dir), &options).ok()?.page();
        let counted = page.split_once(r#"["calls",""#)?.1.split_once('"')?.0;
        Some(format!("{} of {counted}", page.matches("linearizable reads").count()))
    };
    assert_eq!(shown("", "").as_deref(), Some("20000 of 20,100"));
    assert_eq!(shown("", "2026-01-01T00:00:00.5Z").as_deref(), Some("100 of 100"));
    assert_eq!(shown("2026-01-01T00:00:00.5Z", "").as_deref(), Some("20000 of 20,000"));
    assert_eq!(shown("", "2025-01-01T00:00:00Z"), None);
}

#[test]
fn a_page_shows_a_freeze_also_in_a_window_that_lies_within_it() {
    let mut hand = Hand::new("freeze");
    let mut inputs = Writer::new();
    hand.live(3, &mut inputs);
    hand.now += 9;
    hand.live(1, &mut inputs);
    hand.write(RecordingKind::Inputs, 1, 0, &inputs);
    for (from, until) in [("", ""), ("2026-01-01T00:00:06Z", "2026-01-01T00:00:07Z")] {
        let mut options = IncidentOptions::default();
        (options.from, options.until) = (from.parse().ok(), until.parse().ok());
        let incident = Incident::replay(std::slice::from_ref(&hand.dir), &options);
        let page = incident.expect("it replays").page();
        // The freeze is known only from the node's deadline on.
        assert!(page.contains(" stood still for 9.") && page.contains(r#","suspended","#));
    }
}
