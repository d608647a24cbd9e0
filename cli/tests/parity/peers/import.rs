//! A single member is migrated: keel takes over etcd's data directory, and etcd takes it back.

use crate::pages::ask;
use crate::snapshot::{hash, run};
use crate::takeover::take_home;
use crate::{start, with_peers, with_release};
use keel_load::process::{Launch, Server};
use keel_testing::calls::{call, put_request, retry};
use keel_testing::runtimes;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::Path;

/// Small enough that logs contain snapshots and lose their first files.
const FLAGS: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

fn flags() -> Vec<String> {
    FLAGS.map(String::from).to_vec()
}

fn ours() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_etcd"))
}

async fn puts(addr: &str, count: u32) -> i64 {
    let mut revision = 0;
    for n in 0..count {
        let request = put_request(&format!("key{}", n % 97), &format!("value{n}"));
        let put: pb::PutResponse = retry(addr, "/etcdserverpb.KV/Put", &request).await;
        revision = put.header.expect("a header").revision;
    }
    revision
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a readable directory") {
        let path = entry.expect("an entry").path();
        let to = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy(&path, &to);
        } else {
            fs::copy(&path, &to).expect("a file can be copied");
        }
    }
}

#[test]
fn an_etcd_that_was_killed_goes_on_as_ours_and_as_etcd_again() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut theirs = start("member", &peers.etcd, dir.path(), &flags()).await;
        let request = pb::LeaseGrantRequest { ttl: 10_000, id: 77 };
        let _: pb::LeaseGrantResponse =
            retry(&theirs.addr, "/etcdserverpb.Lease/LeaseGrant", &request).await;
        let revision = puts(&theirs.addr, 450).await;
        let request = pb::CompactionRequest { revision: revision - 200, physical: true };
        let _: pb::CompactionResponse =
            retry(&theirs.addr, "/etcdserverpb.KV/Compact", &request).await;
        let revision = puts(&theirs.addr, 30).await;
        theirs.kill().expect("it runs");
        // How etcd itself reads these files.
        let data = dir.path().join("member/data");
        copy(&data, &dir.path().join("copy/data"));
        let copied = start("copy", &peers.etcd, dir.path(), &flags()).await;
        let expected = hash(&copied.addr).await;
        assert_eq!(expected.1, revision);

        // On io_uring, if it is available; the members below use the other runtime.
        let runtime = runtimes().last().map(|flag| String::from(*flag));
        let extra = flags().into_iter().chain(runtime).collect::<Vec<String>>();
        let mut taken = start("member", ours(), dir.path(), &extra).await;
        assert_eq!(hash(&taken.addr).await, expected);
        let leases = pb::LeaseTimeToLiveRequest { id: 77, keys: false };
        let lease: pb::LeaseTimeToLiveResponse =
            retry(&taken.addr, "/etcdserverpb.Lease/LeaseTimeToLive", &leases).await;
        assert_eq!(lease.granted_ttl, 10_000);
        puts(&taken.addr, 250).await;
        let expected = hash(&taken.addr).await;
        taken.kill().expect("it runs");
        take_home(&data, "3.7");
        let back = start("member", &peers.etcd, dir.path(), &flags()).await;
        assert_eq!(hash(&back.addr).await, expected);
        assert_eq!(puts(&back.addr, 1).await, expected.1 + 1);
    });
}

#[test]
fn a_member_that_etcd_has_refused_to_add_does_not_vote() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut theirs = start("member", &peers.etcd, dir.path(), &[]).await;
        let peer_ur_ls = vec![theirs.launched().peer_url()];
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
        let added: Result<pb::MemberAddResponse, _> =
            call(&theirs.addr, "/etcdserverpb.Cluster/MemberAdd", &add).await;
        added.expect_err("its peer URL exists");
        let revision = puts(&theirs.addr, 1).await;
        theirs.stop().expect("it stops");
        let taken = start("member", ours(), dir.path(), &[]).await;
        assert_eq!(puts(&taken.addr, 1).await, revision + 1);
    });
}

#[test]
fn a_directory_with_v2_keys_is_refused_until_they_are_deleted_or_given_up() {
    with_release("v3.5.37", async |release| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let flags =
            ["--heartbeat-interval=10", "--election-timeout=100", "--enable-v2"].map(String::from);
        let mut etcd = start("member", &release.etcd, dir.path(), &flags).await;
        let (launch, addr) = (etcd.launched().clone(), etcd.addr.clone());
        let v2 = |method| {
            let (status, _) = ask(&addr, method, "/v2/keys/a?value=b", "");
            assert!(status.contains("200") || status.contains("201"), "{method}: {status}");
        };
        let start_and_stop = async |binary: &Path, flag: &str| {
            let extra = [&flags[..2], &[flag.to_owned()]].concat();
            let mut server =
                Server::launch(Launch { binary: binary.into(), extra, ..launch.clone() })?;
            server.ready().await?;
            server.stop()
        };
        let assert_refused = async |case| {
            let error = start_and_stop(ours(), "--self-repair").await.expect_err(case).to_string();
            let line = error.lines().last().unwrap_or_default();
            assert!(line.contains("/v2/keys/a"), "{case}: {error}");
        };
        let take_snapshot = async || {
            start_and_stop(&release.etcd, "--snapshot-count=1").await.expect("etcd starts")
        };

        v2("PUT");
        // The database is ahead of that entry then, so an import does not come across it.
        puts(&addr, 1).await;
        etcd.stop().expect("it stops");
        assert_refused("in the log").await;
        take_snapshot().await;
        assert_refused("in the snapshot").await;
        let member = launch.dir.join("data/member");
        let own_files =
            ["log", "state"].into_iter().flat_map(|it| fs::read_dir(member.join(it))).flatten();
        assert!(own_files.count() == 0 && !member.join("keel.way-back").exists(), "it has written");

        etcd.revive().await.expect("etcd starts");
        v2("DELETE");
        etcd.stop().expect("it stops");
        take_snapshot().await;
        start_and_stop(ours(), "--way-back=3.5").await.expect("no key is left");

        etcd.revive().await.expect("etcd starts");
        v2("PUT");
        puts(&addr, 1).await;
        etcd.stop().expect("it stops");
        assert_refused("after a rollback").await;
        start_and_stop(ours(), "--way-back=off").await.expect("the key is given up");
    });
}

/// Restarts keel with few segments kept, so that the log loses its first entries.
async fn lose_the_beginning(server: &mut Server) {
    for _ in 0..4 {
        puts(&server.addr, 130).await;
        server.restart().await.expect("it starts again");
    }
}

/// etcd's own reader accepts the log that keel still holds, from its first entry on: a server
/// without a database replays all of it, and a tool reads what is left of a longer one.
#[test]
fn an_exported_log_is_read_by_etcds_own_programs() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let utl = Path::new(env!("CARGO_BIN_EXE_etcdutl"));
        let mut first = start("whole", ours(), dir.path(), &[]).await;
        puts(&first.addr, 40).await;
        let request = pb::CompactionRequest { revision: 20, physical: true };
        let _: pb::CompactionResponse =
            retry(&first.addr, "/etcdserverpb.KV/Compact", &request).await;
        let expected = hash(&first.addr).await;
        first.stop().expect("it stops");
        let path = |name: &str| dir.path().join(name).to_str().expect("a path").to_owned();
        fs::create_dir(dir.path().join("played")).expect("a directory");
        let (from, to) = (path("whole/data"), path("played/data"));
        let output = run(utl, &["inspect", "export", &from, "--output-dir", &to]);
        assert!(output.starts_with("entries 1 to "), "{output}");
        let played = start("played", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(&played.addr).await, expected);

        let extra = [flags(), vec![String::from("--max-wals=1")]].concat();
        let mut second = start("part", ours(), dir.path(), &extra).await;
        lose_the_beginning(&mut second).await;
        let expected = hash(&second.addr).await;
        second.stop().expect("it stops");
        fs::create_dir(dir.path().join("rest")).expect("a directory");
        let (from, to) = (path("part/data"), path("rest/data"));
        let output = run(utl, &["inspect", "export", &from, "--output-dir", &to]);
        assert!(!output.starts_with("entries 1 to "), "the log lost its beginning: {output}");
        // With a database it is a complete member.
        let home = path("part/home");
        let words = ["migrate", "--target-version=3.7", "--data-dir", &from, "--output-dir", &home];
        run(utl, &words);
        let db = "member/snap/db";
        fs::copy(Path::new(&home).join(db), Path::new(&to).join(db)).expect("a copy");
        for version in ["3.6", "3.7"] {
            let words = ["migrate", "--data-dir", &to, "--target-version", version];
            run(&peers.etcdutl, &words);
        }
        let rest = start("rest", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(&rest.addr).await, expected);
    });
}
