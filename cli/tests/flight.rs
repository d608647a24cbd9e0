//! The flight recorder of a server under load: its recording replays to the same state and stays
//! within its size, and a failure of its disk does not affect clients.

use keel_core::node::recording::{RecordedEvent, Replay};
use keel_core::{Input, Mark, Output};
use keel_load::http2::{Conn, ConnectionEvent};
use keel_sim::internal::picture::{Incident, IncidentOptions};
use keel_sim::internal::recording::{
    Recording, ReplayEnd, ReplayObserver, ReplayedMember, Until, locate, replay_recording,
};
use keel_testing::calls::{Rpc, ask, sized_put_request};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, alone};
use keel_testing::tool::{Tool, ToolOutput};
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on, cannot_run, ours, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

/// Number of concurrent puts.
const AT_ONCE: usize = 50;
/// Minimum size of a recording, in bytes.
const SIZE: u64 = 8 << 20;

fn recorded(dir: &Path, more: &[&str]) -> Server {
    let dir = format!("--recorder-dir={}", dir.display());
    let flags = [&[dir.as_str(), "--recorder-size=8388608"], more].concat();
    Server::start_with(&ours(), &flags)
}

/// Makes a number of puts to a hundred keys, some at a time; all must succeed.
async fn push(server: &Server, count: usize) {
    load(server, count).await.expect("puts are answered");
}

/// Makes such puts until the server stops responding.
async fn load(server: &Server, count: usize) -> io::Result<()> {
    let method = pb::PutRequest::method();
    let mut conn = Conn::connect(server.endpoint()).await?;
    let (mut sent, mut ended, mut answers) = (0, 0, 0);
    while ended < count {
        while sent < count && sent - ended < AT_ONCE {
            let put = sized_put_request(&format!("key{:02}", sent % 100), 500);
            conn.call(&method, &put.encode_to_vec());
            sent += 1;
        }
        match conn.next().await? {
            ConnectionEvent::Message(..) => answers += 1,
            ConnectionEvent::End(_) => ended += 1,
        }
    }
    if answers == count { Ok(()) } else { Err(io::Error::other("a put was refused")) }
}

/// The server's revision and hash.
async fn hash(server: &Server) -> (i64, u32) {
    let request = pb::HashKvRequest { revision: 0 };
    let hash = ask(server.endpoint(), &request).await;
    (hash.hash_revision, hash.hash)
}

async fn compact(server: &Server) {
    let (revision, _) = hash(server).await;
    let request = pb::CompactionRequest { revision, physical: true };
    ask(server.endpoint(), &request).await;
}

fn relived(dir: &Path, until: Until) -> ReplayedMember {
    let recording = Recording::open(dir).expect("there is a recording");
    replay_recording(&recording, until, &mut ()).expect("it can be read")
}

/// The replay's revision and hash.
fn stands(life: &ReplayedMember) -> (i64, u32) {
    let view = life.replay.as_ref().expect("the replay has a member").node().view();
    (view.kv.revision(), view.kv.hash(0).expect("the newest revision is there").hash)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("the directory can be listed");
    let mut names: Vec<String> = entries
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn bytes(dir: &Path) -> u64 {
    // A file may be removed between the two calls.
    let len = |name: &String| fs::metadata(dir.join(name)).map_or(0, |file| file.len());
    names(dir).iter().map(len).sum()
}

#[test]
fn what_a_server_took_in_under_load_replays_to_its_state() {
    block_on(async {
        for runtime in runtimes() {
            replays_to_its_state(runtime).await;
        }
    });
}

async fn replays_to_its_state(runtime: &str) {
    let dir = temp_dir();
    let mut server = recorded(dir.path(), &[runtime]);
    push(&server, 3000).await;
    compact(&server).await;
    let (revision, hash) = hash(&server).await;
    server.stop_cleanly();

    let life = relived(dir.path(), Until::default());
    assert_eq!((&life.end, life.torn, life.gaps.len()), (&ReplayEnd::Complete, 0, 0));
    assert_eq!(stands(&life), (revision, hash));
    assert!(life.compared > 10, "{} digests", life.compared);

    let index = life.replay.as_ref().expect("the replay has a member").node().view().index;
    let half = Until { revision: Some(revision / 2), ..Until::default() };
    let life = relived(dir.path(), half);
    assert_eq!(life.end, ReplayEnd::Reached);
    let (reached, _) = stands(&life);
    assert!((revision / 2..revision).contains(&reached), "{reached} of {revision}");
    let half = Until { index: Some(index.0 / 2), ..Until::default() };
    let life = relived(dir.path(), half);
    let view = life.replay.as_ref().expect("the replay has a member").node().view();
    assert!((index.0 / 2..index.0).contains(&view.index.0), "{:?} of {index:?}", view.index);
    let time = life.replay.as_ref().expect("the replay has a member").now();
    let life = relived(dir.path(), Until { time: Some(time), ..Until::default() });
    assert_eq!(life.end, ReplayEnd::Reached);
    assert!(life.replay.expect("the replay has a member").now() <= time);
}

/// What a killed process has written is in the kernel; only its last write may be cut short.
#[test]
fn what_is_left_of_a_killed_server_replays() {
    block_on(async {
        let dir = temp_dir();
        let mut server = recorded(dir.path(), &[]);
        push(&server, 3000).await;
        server.kill();
        let life = relived(dir.path(), Until::default());
        assert_eq!(life.end, ReplayEnd::Complete);
        let (whole, _) = stands(&life);
        assert!(whole > 10, "revision {whole}");

        let newest = dir.path().join(names(dir.path()).remove(0));
        let inputs = newest.with_extension("inputs");
        let mut bytes = files::read(&inputs);
        bytes.truncate(bytes.len() * 2 / 3);
        files::write(&inputs, &bytes);
        let life = relived(dir.path(), Until::default());
        assert_eq!(life.end, ReplayEnd::Complete);
        assert!(life.torn > 0, "what is torn is told");
        assert!((1..whole).contains(&stands(&life).0));

        // The next run keeps the recording of the killed one, for as long as it fits.
        server.respawn().ready_blocking();
        let number = format!("{:016x}.state", 2);
        until("a second recording begins", async || dir.path().join(&number).exists()).await;
        let revision = hash(&server).await;
        server.stop_cleanly();
        assert!(inputs.exists(), "{:?}", names(dir.path()));
        let life = relived(dir.path(), Until::default());
        assert_eq!((&life.end, stands(&life)), (&ReplayEnd::Complete, revision));
        let first = dir.path().join(format!("{:016x}.state", 1));
        assert_eq!(relived(&first, Until::default()).header.number, 1);
    });
}

/// Records two processes of a member: the first writes the revisions 2 to 4, the second 5 to 7.
async fn record_two_processes(dir: &Path) {
    let mut server = recorded(dir, &["--bcrypt-cost=4"]);
    for name in ["first", "second"] {
        let (key, value) = (format!("</script>{name}").into(), "a-secret-value".into());
        let put = pb::PutRequest { key, value, ..Default::default() };
        for _ in 0..3 {
            ask(server.endpoint(), &put).await;
        }
        let password = String::from("a-password");
        let user = pb::AuthUserAddRequest { name: name.into(), password, ..Default::default() };
        ask(server.endpoint(), &user).await;
        server.stop_cleanly();
        if name == "first" {
            server.respawn().ready_blocking();
        }
    }
}

#[test]
fn a_replay_takes_the_process_that_had_the_revision() {
    let dir = temp_dir();
    block_on(record_two_processes(dir.path()));
    let processes = Recording::processes(dir.path()).expect("there are recordings");
    for (revision, number) in [(2, 1), (4, 1), (5, 2), (7, 2)] {
        let (process, until) = locate(&processes, None, Some(revision), None).expect("one had it");
        let member = replay_recording(process, until, &mut ()).expect("it can be read");
        assert_eq!((stands(&member).0, member.header.number), (revision, number));
    }
    let why = locate(&processes, None, Some(8), None).expect_err("it lies ahead");
    assert!(why.contains("02.state ends at") && why.contains("revision 7"), "{why}");
    let why = locate(&processes[1..], None, Some(2), None).expect_err("its process is gone");
    assert_contains(&why, "02.state goes on at");
}

/// Otherwise a page takes the time until the next write for a wait for the disk.
#[test]
fn a_replay_shows_each_write_before_its_completion() {
    #[derive(Default)]
    struct WriteOrder {
        completed: Option<Mark>,
    }
    impl ReplayObserver for WriteOrder {
        fn event(&mut self, _: &Replay, event: &RecordedEvent) {
            if let RecordedEvent::Step { input: Input::Persisted { mark }, .. } = event {
                self.completed = Some(*mark);
            }
        }

        fn output(&mut self, output: &Output) {
            if let Output::Persist { mark, .. } = output {
                assert!(self.completed < Some(*mark), "{mark:?} is complete already");
            }
        }
    }
    let dir = temp_dir();
    block_on(record_two_processes(dir.path()));
    let processes = Recording::processes(dir.path()).expect("there are recordings");
    let mut order = WriteOrder::default();
    let member =
        replay_recording(&processes[0], Until::default(), &mut order).expect("it can be read");
    assert_eq!((member.end, order.completed.is_some()), (ReplayEnd::Complete, true));
}

#[test]
fn a_page_shows_all_processes_and_values_only_on_request() {
    let dir = temp_dir();
    block_on(record_two_processes(dir.path()));
    let mut options = IncidentOptions::default();
    for show_values in [false, true] {
        options.show_values = show_values;
        let page = Incident::replay(&[dir.path().into()], &options).expect("it replays").page();
        let count = |text| page.matches(text).count();
        assert_eq!(["\"default starts\"", "down: it stopped\"", "\"AddUser\""].map(count), [2; 3]);
        assert_eq!([">first = ", ">second = ", "</script>"].map(count), [3, 3, 2]);
        assert_eq!((count("a-secret-value") > 0, count("a-password")), (show_values, 0));
    }
}

#[test]
fn a_recording_stays_within_its_size_and_goes_on() {
    block_on(async {
        let dir = temp_dir();
        // A short log, so that a recorded state is small: it contains the log, too.
        let flags = ["--snapshot-count=200", "--snapshot-catchup-entries=50"];
        let mut server = recorded(dir.path(), &flags);
        while !dir.path().join(format!("{:016x}.state", 6)).exists() {
            push(&server, 1000).await;
            compact(&server).await;
            assert!(bytes(dir.path()) <= SIZE, "{:?}", names(dir.path()));
        }
        let expected = hash(&server).await;
        server.stop_cleanly();
        assert!(bytes(dir.path()) <= SIZE);
        assert!(!dir.path().join(format!("{:016x}.state", 1)).exists(), "the oldest went");
        let life = relived(dir.path(), Until::default());
        assert_eq!((&life.end, life.gaps.len()), (&ReplayEnd::Complete, 0));
        assert!(life.header.number > 1 && life.header.steps > 0, "it began in the middle");
        assert_eq!(stands(&life), expected);
    });
}

/// The recorder's disk is smaller than its configured size. It is mounted in a namespace of the
/// server, which ends with it.
#[test]
fn a_full_recorder_disk_is_the_recorders_own_affair() {
    let may = keel_testing::command("unshare")
        .args(["-m", "mount", "-t", "tmpfs", "none", "/mnt"])
        .output();
    if !may.is_ok_and(|may| may.status.success()) {
        cannot_run("no mount namespace can be made here");
    }
    block_on(async {
        let dir = temp_dir();
        let mount =
            ["unshare", "-m", "sh", "-c", r#"mount -t tmpfs -o size=2m none "$0" && exec "$@""#];
        let small = dir.path().join("small").display().to_string();
        files::create_dir_all(&small);
        let launch =
            alone(&ours(), dir.path(), &[&format!("--recorder-dir={small}"), "--log-level=info"]);
        let mut server = Server::launch(launch.wrapped_in(&mount).wrapped_in(&[small])).await;
        let stops = "the flight recorder has stopped; the server continues";
        while !server.log().contains(stops) {
            push(&server, 500).await;
        }
        assert_contains(&server.log(), "No space left on device");
        push(&server, 500).await;
        server.stop_cleanly();
    });
}

#[test]
fn a_full_recorder_disk_that_holds_the_data_too_stops_no_write() {
    block_on(async {
        let (dir, script) = (temp_dir(), r#"mount -t tmpfs -o size=64m none "$0" && exec "$@""#);
        let small = dir.path().join("small").display().to_string();
        files::create_dir_all(&small);
        let flags =
            [format!("--recorder-dir={small}/recording"), format!("--data-dir={small}/data")];
        let launch = alone(&ours(), dir.path(), &[&flags[0], &flags[1], "--log-level=info"]);
        let mut server =
            Server::launch(launch.wrapped_in(&["unshare", "-m", "sh", "-c", script, &small])).await;
        for revision in 2..1000 {
            keel_testing::calls::put(server.endpoint(), "key", &"v".repeat(100_000)).await;
            if revision % 20 == 0 {
                server.ctl().ok(&["compact", &revision.to_string()]);
            }
        }
        assert_contains(&server.log(), "deleted the flight recording");
        server.stop_cleanly();
    });
}

#[test]
fn what_cannot_be_recorded_is_reported_at_the_start() {
    let refused = |args: &[&str]| {
        let ports = ["client", "peer"].map(|it| format!("--listen-{it}-urls=http://127.0.0.1:0"));
        Tool::ours("etcd")
            .args(&ports)
            .args("--advertise-client-urls=http://127.0.0.1:0")
            .fails(args)
    };
    let line = refused(&["--recorder-size=100000000"]);
    assert_contains(&line, "--recorder-size requires --recorder-dir");
    let dir = temp_dir();
    let recorder = format!("--recorder-dir={}", dir.path().display());
    let line = refused(&[&recorder, "--recorder-size=5"]);
    assert_contains(&line, "at least 8388608 bytes");
    let line =
        refused(&["--recorder-dir=/dev/null/x", &format!("--data-dir={}/d", dir.path().display())]);
    assert_contains(&line, "--recorder-dir: cannot make /dev/null/x");
}

/// A machine whose clock goes back once a file exists, by more than a starved server may pause.
const BACK: &str = r"
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_MONOTONIC && access(FROM, F_OK) == 0) now->tv_sec -= 20;
    return result;
}
";

/// The server is the released one; only its machine is faulty, and the core asserts that time never
/// goes back.
#[test]
fn a_server_that_breaks_an_assertion_under_load_breaks_it_again_in_the_replay() {
    block_on(async {
        let dir = temp_dir();
        let (source, library) = (dir.path().join("back.c"), dir.path().join("back.so"));
        let (from, script) = (dir.path().join("from"), dir.path().join("etcd"));
        files::write(&source, BACK);
        // Rust uses it as its linker, so it is installed.
        let mut compiler = keel_testing::command("cc");
        compiler.arg(format!("-DFROM=\"{}\"", from.display())).args(["-shared", "-fPIC", "-o"]);
        ToolOutput::of(compiler.arg(&library).arg(&source)).ok();
        let (etcd, library) = (ours(), library.display());
        let text = format!("#!/bin/sh\nLD_PRELOAD={library} exec {} \"$@\"\n", etcd.display());
        files::write(&script, text);
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("it can be run");

        // The thread that reads the clock next notices it. If that is not the driver, whose inputs
        // are recorded, the test starts again.
        let mut lives = 0;
        let life = loop {
            lives += 1;
            let recorder = temp_dir();
            let life = broken(&script, recorder.path(), &from).await;
            let words = match &life.end {
                ReplayEnd::Panic { recorded: Some(words), .. }
                | ReplayEnd::Elsewhere { recorded: words } => words,
                end => panic!("{end:?}"),
            };
            if words.contains("time goes back from") {
                break life;
            }
            assert!(words.contains("time never goes back") && lives < 20, "{words}");
        };
        let ReplayEnd::Panic { replayed, recorded, went_on: false } = &life.end else {
            panic!("{:?}", life.end);
        };
        assert_contains(replayed, "time goes back from");
        assert_eq!(recorded.as_ref(), Some(replayed));
        assert!(life.is_true() && stands(&life).0 >= 1000);
    });
}

/// Runs a server under load whose clock goes back.
async fn broken(script: &Path, recorder: &Path, from: &Path) -> ReplayedMember {
    let flag = format!("--recorder-dir={}", recorder.display());
    let mut server = Server::start_with(script, &[&flag]);
    let fall = async {
        let mut revision = 0;
        while revision < 1000 {
            (revision, _) = hash(&server).await;
        }
        files::write(from, "");
    };
    let (cut_off, ()) = tokio::join!(load(&server, usize::MAX), fall);
    assert!(cut_off.is_err() && !server.ended().await.success(), "expected a crash");
    files::remove_file(from);
    relived(recorder, Until::default())
}
