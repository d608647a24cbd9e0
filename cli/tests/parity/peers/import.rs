//! A single member is migrated: keel takes over etcd's data directory, and etcd takes it back.

use crate::pages::ask;
use crate::snapshot::hash;
use crate::takeover::take_home;
use crate::{start, switch, with_peers, with_release};
use keel_testing::calls::{self, call, put};
use keel_testing::files::{self, temp_dir};
use keel_testing::releases::Release;
use keel_testing::server::Server;
use keel_testing::tool::{Tool, etcdutl};
use keel_testing::{ours, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::Path;

/// Small enough that logs contain snapshots and lose their first files.
const FLAGS: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

async fn puts(addr: &str, count: u32) -> i64 {
    let mut revision = 0;
    for n in 0..count {
        revision = put(addr, &format!("key{}", n % 97), &format!("value{n}")).await;
    }
    revision
}

#[test]
fn an_etcd_that_was_killed_goes_on_as_ours_and_as_etcd_again() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut theirs = start("member", &peers.etcd, dir.path(), &FLAGS).await;
        let revision = fill(&theirs).await;
        theirs.kill();
        // How etcd itself reads these files.
        let data = dir.path().join("member/data");
        files::copy_dir(&data, &dir.path().join("copy/data"));
        let copied = start("copy", &peers.etcd, dir.path(), &FLAGS).await;
        let expected = hash(copied.endpoint()).await;
        assert_eq!(expected.1, revision);

        // On io_uring, if it is available; the members below use the other runtime.
        let extra: Vec<_> = FLAGS.into_iter().chain(runtimes().pop()).collect();
        let mut taken = start("member", &ours(), dir.path(), &extra).await;
        assert_eq!(hash(taken.endpoint()).await, expected);
        let leases = pb::LeaseTimeToLiveRequest { id: 77, keys: false };
        let lease = calls::ask(taken.endpoint(), &leases).await;
        assert_eq!(lease.granted_ttl, 10_000);
        puts(taken.endpoint(), 250).await;
        let expected = hash(taken.endpoint()).await;
        taken.kill();
        take_home(&data, "3.7");
        let back = start("member", &peers.etcd, dir.path(), &FLAGS).await;
        assert_eq!(hash(back.endpoint()).await, expected);
        assert_eq!(puts(back.endpoint(), 1).await, expected.1 + 1);
    });
}

/// Grants lease 77, and writes before and after a compaction. Returns the revision.
async fn fill(theirs: &Server) -> i64 {
    let request = pb::LeaseGrantRequest { ttl: 10_000, id: 77 };
    calls::ask(theirs.endpoint(), &request).await;
    let revision = puts(theirs.endpoint(), 450).await;
    let request = pb::CompactionRequest { revision: revision - 200, physical: true };
    calls::ask(theirs.endpoint(), &request).await;
    puts(theirs.endpoint(), 30).await
}

#[test]
fn a_member_that_etcd_has_refused_to_add_does_not_vote() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut theirs = start("member", &peers.etcd, dir.path(), &[]).await;
        let peer_ur_ls = vec![theirs.launch.peer_url()];
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
        let added = call(theirs.endpoint(), &add).await;
        added.expect_err("a peer URL that is in use is refused");
        let revision = puts(theirs.endpoint(), 1).await;
        theirs.stop();
        let taken = start("member", &ours(), dir.path(), &[]).await;
        assert_eq!(puts(taken.endpoint(), 1).await, revision + 1);
    });
}

#[test]
fn a_directory_with_v2_keys_is_refused_until_they_are_deleted_or_given_up() {
    with_release("v3.5.37", async |release| {
        let (dir, etcd) = (temp_dir(), &release.etcd);
        let member = &mut start("member", etcd, dir.path(), &quick("--enable-v2")).await;
        put_v2_key_and_stop(member).await;
        assert_v2_key_is_refused(member, "in the log").await;
        start_and_stop(member, etcd, TAKE_SNAPSHOT).await;
        assert_v2_key_is_refused(member, "in the snapshot").await;
        assert_has_no_own_files(member);

        switch(member, etcd, &quick("--enable-v2")).ready().await;
        change_v2_key(member, "DELETE");
        member.stop();
        start_and_stop(member, etcd, TAKE_SNAPSHOT).await;
        start_and_stop(member, &ours(), "--way-back=3.5").await;

        switch(member, etcd, &quick("--enable-v2")).ready().await;
        put_v2_key_and_stop(member).await;
        assert_v2_key_is_refused(member, "after a rollback").await;
        start_and_stop(member, &ours(), "--way-back=off").await;
    });
}

const TAKE_SNAPSHOT: &str = "--snapshot-count=1";

/// A flag, after those for a quick election.
fn quick(flag: &str) -> [&str; 3] {
    ["--heartbeat-interval=10", "--election-timeout=100", flag]
}

async fn start_and_stop(member: &mut Server, binary: &Path, flag: &str) {
    switch(member, binary, &quick(flag)).ready().await;
    member.stop();
}

fn change_v2_key(member: &Server, method: &str) {
    let (status, _) = ask(member.endpoint(), method, "/v2/keys/a?value=b", "");
    assert!(status.contains("200") || status.contains("201"), "{method}: {status}");
}

async fn put_v2_key_and_stop(member: &mut Server) {
    change_v2_key(member, "PUT");
    // The database is ahead of that entry then, so an import does not come across it.
    puts(member.endpoint(), 1).await;
    member.stop();
}

async fn assert_v2_key_is_refused(member: &mut Server, case: &str) {
    let log = switch(member, &ours(), &quick("--self-repair")).refusal().await;
    let line = log.lines().last().unwrap_or_default();
    assert!(line.contains("/v2/keys/a"), "expected that the key {case} is named: {log}");
}

fn assert_has_no_own_files(member: &Server) {
    let dir = member.data_dir().join("member");
    let own_files =
        ["log", "state"].into_iter().flat_map(|it| fs::read_dir(dir.join(it))).flatten();
    assert!(
        own_files.count() == 0 && !dir.join("keel.way-back").exists(),
        "keel has written files"
    );
}

/// Restarts keel with few segments kept, so that the log loses its first entries.
async fn lose_the_beginning(server: &mut Server) {
    for _ in 0..4 {
        puts(server.endpoint(), 130).await;
        server.restart().await;
    }
}

/// etcd's own reader accepts the log that keel still holds, from its first entry on: a server
/// without a database replays all of it, and a tool reads what is left of a longer one.
#[test]
fn an_exported_log_is_read_by_etcds_own_programs() {
    with_peers(async |peers| {
        etcd_replays_a_whole_log(peers).await;

        etcd_reads_the_rest_of_a_log(peers).await;
    });
}

async fn etcd_replays_a_whole_log(peers: &Release) {
    let dir = temp_dir();
    let mut first = start("whole", &ours(), dir.path(), &[]).await;
    puts(first.endpoint(), 40).await;
    let request = pb::CompactionRequest { revision: 20, physical: true };
    calls::ask(first.endpoint(), &request).await;
    let expected = hash(first.endpoint()).await;
    first.stop();

    files::create_dir_all(dir.path().join("played"));
    let output = etcdutl(dir.path()).ok("inspect export whole/data --output-dir played/data");
    assert!(output.starts_with("entries 1 to "), "{output}");
    let played = start("played", &peers.etcd, dir.path(), &[]).await;
    assert_eq!(hash(played.endpoint()).await, expected);
}

async fn etcd_reads_the_rest_of_a_log(peers: &Release) {
    let dir = temp_dir();
    let extra = [&FLAGS[..], &["--max-wals=1"]].concat();
    let mut second = start("part", &ours(), dir.path(), &extra).await;
    lose_the_beginning(&mut second).await;
    let expected = hash(second.endpoint()).await;
    second.stop();
    files::create_dir_all(dir.path().join("rest"));
    let output = etcdutl(dir.path()).ok("inspect export part/data --output-dir rest/data");
    assert!(!output.starts_with("entries 1 to "), "the log lost its beginning: {output}");
    // With a database it is a complete member.
    etcdutl(dir.path())
        .ok("migrate --target-version=3.7 --data-dir part/data --output-dir part/home");
    let [from, to] =
        ["part/home", "rest/data"].map(|it| dir.path().join(it).join("member/snap/db"));
    fs::copy(from, to).expect("the file can be copied");
    let utl = Tool::new(&peers.etcdutl).in_dir(dir.path());
    for version in ["3.6", "3.7"] {
        utl.ok(&format!("migrate --data-dir rest/data --target-version {version}"));
    }
    let rest = start("rest", &peers.etcd, dir.path(), &[]).await;
    assert_eq!(hash(rest.endpoint()).await, expected);
}
