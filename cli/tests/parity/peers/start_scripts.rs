//! Start scripts choose between a bootstrap, a join and a restore by what they find in the data directory. They must
//! find the same after keel as after etcd, and the next start must do the same.

use crate::{UNSYNCED, with_peers};
use keel_testing::calls::{get, put};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Launch, Server, alone, free_addr};
use keel_testing::tool::Tool;
use keel_testing::{block_on, in_parallel, ours};
use std::fmt::Write;
use std::path::Path;

/// What scripts ask. `$WAL` is the log's directory.
const QUESTIONS: [&str; 9] = [
    "[ -d data ]",
    r#"[ -n "$(ls -A data)" ]"#,
    "[ -d data/member ]",
    "[ -d data/member/snap ]",
    "[ -f data/member/snap/db ]",
    "[ -d data/member/wal ]",
    "[ -d $WAL ]",
    r#"[ -n "$(ls -A $WAL)" ]"#,
    "ls $WAL/*.wal",
];

/// How a member's process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Stopped,
    Killed,
    /// Its first start has found no member of the cluster that it was to join.
    NotJoined,
    /// Its first start has refused a flag.
    Misconfigured,
    /// The operator has removed `member` while it ran, and has then stopped it.
    WipedAlive,
}

/// An end, whether there is a `--wal-dir`, and what operators do next.
const STORIES: [(End, bool, &[&str]); 8] = [
    (
        End::Stopped,
        false,
        &[
            "true",
            "rm -r data/member",
            "rm -r data/*",
            "mv data/member data/member.bak",
            "mv data/member .",
            "rm -r data; mkdir -p data/lost+found",
        ],
    ),
    (
        End::Stopped,
        true,
        &["true", "rm -r data/member logs", "rm -r data/* logs/*", "rm -r data/member"],
    ),
    (End::Killed, false, &["true", "rm -r data/*", "mv data/member data/member.bak"]),
    (End::Killed, true, &["rm -r data/* logs/*", "rm -r data"]),
    (End::NotJoined, false, &["true", "rm -r data/member"]),
    (End::NotJoined, true, &["true"]),
    (End::Misconfigured, false, &["true"]),
    (End::WipedAlive, false, &["true"]),
];

/// A cluster of one. Like any etcd in production, it soon has a snapshot, and so cannot replay its whole log.
fn member(binary: &Path, dir: &Path, has_wal_dir: bool) -> Launch {
    let logs = has_wal_dir.then(|| format!("--wal-dir={}/logs", dir.display()));
    let flags = ["--snapshot-count=3", "--heartbeat-interval=20", "--election-timeout=200"];
    alone(binary, dir, &flags).with_flags(&UNSYNCED).with_flags(logs.as_slice())
}

async fn run_until(end: End, launch: Launch) {
    let absent = Launch::at("absent", &launch.binary, &launch.dir, &free_addr(), &free_addr());
    let mut server = Server::spawn(match end {
        End::NotJoined => launch.joining(&[&absent]),
        End::Misconfigured => launch.with_flags(&["--election-timeout=1"]),
        End::Stopped | End::Killed | End::WipedAlive => launch,
    });
    if matches!(end, End::NotJoined | End::Misconfigured) {
        return drop(server.refusal().await);
    }
    server.ready().await;
    for _ in 0..10 {
        put(server.endpoint(), "key", "value").await;
    }
    if end == End::WipedAlive {
        files::remove_dir_all(server.data_dir().join("member"));
    }
    if end != End::Killed {
        server.stop();
    }
    server.kill();
}

/// The answers to all questions, and what a start does then.
async fn observe(launch: Launch, wipe: &str, has_wal_dir: bool) -> String {
    let wal = if has_wal_dir { "logs" } else { "data/member/wal" };
    let shell = Tool::new("sh").args("-c").in_dir(&launch.dir).env("WAL", wal);
    shell.ok(&[wipe]);
    let mut seen = String::new();
    for question in QUESTIONS {
        let _ = writeln!(seen, "{question}: {}", shell.run(&[question]).status.success());
    }
    let mut server = Server::spawn(launch);
    seen + match server.try_ready().await {
        Ok(()) if get(server.endpoint(), "key").await.is_some() => "goes on",
        Ok(()) => "begins empty",
        Err(_) if server.has_ended() => "refuses",
        Err(_) => "hangs",
    }
}

#[test]
fn scripts_find_what_they_find_after_etcd_and_the_next_start_does_the_same() {
    with_peers(async |peers| {
        for (end, has_wal_dir, wipes) in STORIES {
            let dir = temp_dir();
            let ended = |binary: &Path, name| member(binary, &dir.path().join(name), has_wal_dir);
            let (etcd, keel) = (ended(&peers.etcd, "etcd"), ended(&ours(), "keel"));
            in_parallel(&[&etcd, &keel], |launch| block_on(run_until(end, Launch::clone(launch))));
            for wipe in wipes {
                let next = async |before: &Launch, binary: &Path| {
                    let copy = temp_dir();
                    files::copy_dir(&before.dir, copy.path());
                    observe(member(binary, copy.path(), has_wal_dir), wipe, has_wal_dir).await
                };
                let story = format!("{end:?}, --wal-dir {has_wal_dir}, {wipe}");
                let (expected, seen, migrated) = tokio::join!(
                    next(&etcd, &etcd.binary),
                    next(&keel, &keel.binary),
                    next(&etcd, &keel.binary)
                );
                assert_eq!(seen, expected, "keel after keel: {story}");
                assert_eq!(migrated, expected, "keel after etcd: {story}");
                if end == End::NotJoined {
                    assert_eq!(
                        next(&keel, &etcd.binary).await,
                        expected,
                        "etcd after keel: {story}"
                    );
                }
            }
        }
    });
}
