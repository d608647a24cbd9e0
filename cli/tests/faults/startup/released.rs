//! Files of released versions: every later version reads them completely.
//!
//! Each `released-NAME.tar.gz` is the data directory of a member that was ended by `kill -9`, and the
//! text next to it is the output of the commands below at that time.

use crate::{files_in, on_each_runtime, with_a_key};
use keel_testing::server::Server;
use keel_testing::tool::{Tool, etcdutl};
use keel_testing::{assert_contains, files};
use std::collections::BTreeSet;
use std::path::Path;

/// The flags of a member that the autopilot has bootstrapped.
const AUTOPILOT: &[&str] = &[
    "--autopilot-peers=http://127.0.0.1:30401",
    "--initial-advertise-peer-urls=http://127.0.0.1:30401",
];

/// The directories, named by the commit that wrote them, and the flags that their members need.
const RELEASED: [(&str, &[&str]); 17] = [
    ("5aaa49b", &[]),
    ("9bed8332", &[]),
    ("1740ecb3", &[]),
    // Imported from etcd 3.6.17, and in rollback mode since.
    ("1740ecb3-way-back", &[]),
    ("1740ecb3-autopilot", AUTOPILOT),
    // This one and the following were compacted twice.
    ("56a971e3", &[]),
    // Imported from etcd 3.7.5, and in rollback mode since.
    ("56a971e3-way-back", &[]),
    ("56a971e3-autopilot", AUTOPILOT),
    ("dafef186", &[]),
    ("dafef186-way-back", &[]),
    ("dafef186-autopilot", AUTOPILOT),
    ("2d497166", &[]),
    ("2d497166-way-back", &[]),
    ("2d497166-autopilot", AUTOPILOT),
    ("194aa541", &[]),
    ("194aa541-way-back", &[]),
    ("194aa541-autopilot", AUTOPILOT),
];

/// A command, and a function that removes what was not recorded from its output.
type Asked = (&'static [&'static str], fn(&str) -> String);

const ASKED: [Asked; 8] = [
    (&["get", "", "--from-key", "--write-out=json"], without_header),
    (&["get", "k/1", "--rev=100", "--write-out=json"], without_header),
    (&["lease", "list"], str::to_owned),
    (&["user", "list"], str::to_owned),
    (&["user", "get", "u"], str::to_owned),
    (&["role", "get", "r"], str::to_owned),
    (&["endpoint", "hashkv"], without_endpoint),
    (&["member", "list"], str::to_owned),
];

fn without_header(answer: &str) -> String {
    let (_, rest) = answer.split_once("},").expect("a header");
    format!("{{{rest}")
}

fn without_endpoint(answer: &str) -> String {
    answer.split_once(',').expect("an endpoint").1.to_owned()
}

#[test]
fn a_directory_of_a_released_version_opens_whole() {
    for (name, flags) in RELEASED {
        let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/faults/startup");
        let then = files::read_to_string(here.join(format!("released-{name}.txt")));
        on_each_runtime(async |mut launch| {
            unpack(&here.join(format!("released-{name}.tar.gz")), &launch.data_dir());
            check_tools(&launch.dir, &then);
            // The member had published this URL, wherever it runs here.
            launch.add_flags(&["--advertise-client-urls=http://127.0.0.1:30400"]);
            launch.add_flags(flags);
            launch.cluster.clear();
            let marker = launch.dir.join("data/member/keel.way-back");
            let mut server = Server::launch(launch).await;
            check_answers(&server, &then);
            // Now the log and the checkpoint have parts of both versions.
            server.restart().await;
            check_answers(&server, &then);
            assert_eq!(marker.exists(), name.ends_with("way-back"), "{name}: rollback mode");
        });
    }
}

#[test]
fn another_members_log_is_refused_before_anything_is_converted() {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/faults/startup/released-9bed8332.tar.gz");
    on_each_runtime(async |mut launch| {
        let (data, logs) = (launch.data_dir(), launch.dir.join("logs"));
        launch.extra.push(format!("--wal-dir={}", logs.display()));
        let mut server = with_a_key(launch).await;
        server.kill();
        // Its log gets the names of format 1, and its state is replaced by that of another member.
        name_as_in_format_1(&logs);
        files::remove_dir_all(&data);
        unpack(&archive, &data);
        files::remove_dir_all(data.join("member/log"));
        let contents = || BTreeSet::from_iter(files_in(&data).into_iter().chain(files_in(&logs)));
        let before = contents();
        let error = server.respawn().refusal().await;
        assert_contains(&error, "belongs to another member");
        let changed = (&before ^ &contents()).into_iter().map(|(path, _)| path);
        // The kill has left the lock files, and perhaps a segment half made.
        let changed = changed.filter(|it| !it.ends_with(keel_storage::LOCK_FILE));
        let changed: Vec<_> = changed.filter(|it| it.extension() != Some("tmp".as_ref())).collect();
        assert!(changed.is_empty(), "the refusal has changed {changed:?}");
    });
}

#[test]
fn a_damaged_checkpoint_that_a_start_passes_over_does_not_stop_the_conversion() {
    on_each_runtime(async |launch| {
        let member = launch.dir.join("data/member");
        let mut server = with_a_key(launch).await;
        server.restart().await;
        server.ctl().ok(&["put", "later", "in the newest"]);
        server.stop();
        for (path, mut bytes) in files_in(&member.join("state")) {
            if let Some(at) = bytes.windows(13).position(|it| it == b"in the newest") {
                bytes[at] ^= 1;
                files::write(path, bytes);
            }
        }
        for stand_in in ["snap", "wal"] {
            files::remove_dir_all(member.join(stand_in));
        }
        name_as_in_format_1(&member);
        server.revive().await;
        assert_contains(&server.log(), "using an older one");
        assert_eq!(server.ctl().ok("get later --print-value-only").trim(), "in the newest");
    });
}

fn name_as_in_format_1(dir: &Path) {
    for path in files_in(dir).into_keys() {
        match path.extension().and_then(|it| it.to_str()) {
            Some("segment") => std::fs::rename(&path, path.with_extension("log")),
            Some("id") => std::fs::remove_file(&path),
            _ => Ok(()),
        }
        .expect("the file exists");
    }
}

fn unpack(archive: &Path, data: &Path) {
    files::create_dir_all(data);
    Tool::new("tar")
        .in_dir(data)
        .args("--extract --gzip --strip-components=1 --file")
        .ok(&[archive]);
}

/// The tools read the directory, and leave it in its format.
fn check_tools(dir: &Path, then: &str) {
    let before = files_in(&dir.join("data"));
    etcdutl(dir).ok("inspect verify data");
    etcdutl(dir).ok("snapshot salvage data salvaged.db");
    for source in ["data", "salvaged.db"] {
        let output = etcdutl(dir).ok(&["hashkv", source]);
        let (hash_and_revision, _) = output.rsplit_once(',').expect("three numbers");
        assert!(then.contains(hash_and_revision), "{source}: {output}");
    }
    assert!(files_in(&dir.join("data")) == before, "a tool has changed the directory");
}

fn check_answers(server: &Server, then: &str) {
    let answer = |(words, of): &Asked| of(&server.ctl().ok(*words));
    let shown: String = ASKED.iter().map(answer).collect();
    for (now, then) in shown.lines().zip(then.lines()) {
        assert_eq!(now, then);
    }
    assert_eq!(shown.lines().count(), then.lines().count());
}
