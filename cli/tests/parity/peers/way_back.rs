//! The way back: a real etcd starts on the directory of a member of ours, with the same flags, whenever that has
//! ended, and ours after it.

use crate::beside::Beside;
use crate::snapshot::hash;
use crate::takeover::{begin, small};
use crate::workload::Random;
use crate::{start, with_peers, with_release};
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_testing::calls::{call, put_request, retry, wait_until, wait_until_equal};
use keel_testing::history::History;
use keel_testing::members::{member_id, mix_runtimes};
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

pub(crate) const RELEASES: [(&str, &str); 3] =
    [("v3.5.37", "3.5"), ("v3.6.18", "3.6"), ("v3.7.5", "3.7")];

/// How many kills each release gets, unless `KEEL_KILLS` asks for more.
const KILLS: u64 = 6;

/// Kills a member, and starts a program on its directory.
pub(crate) async fn replace(member: &mut Server, binary: &Path, extra: &[&str]) {
    member.kill().expect("it runs");
    let extra = extra.iter().map(|flag| String::from(*flag)).collect();
    begin(member, Launch { binary: binary.into(), extra, ..member.launched().clone() }).await;
}

/// Puts keys. Returns the hash of the store then.
pub(crate) async fn write(member: &Server, count: u32) -> (u32, i64) {
    for nth in 0..count {
        let request = put_request(&format!("key{}", nth % 7), "value");
        let _: pb::PutResponse = retry(&member.addr, "/etcdserverpb.KV/Put", &request).await;
    }
    hash(&member.addr).await
}

fn page_has(member: &Server, path: &str, text: &str) -> bool {
    let mut socket = TcpStream::connect(&member.addr).expect("it listens");
    write!(socket, "GET {path} HTTP/1.0\r\n\r\n").expect("it reads");
    io::read_to_string(socket).expect("it answers with text").contains(text)
}

/// The error of a program that must not start on a stopped member's directory.
async fn refusal(member: &Server, binary: &Path, extra: &[&str]) -> String {
    let extra = extra.iter().map(|flag| String::from(*flag)).collect();
    let launch = Launch { binary: binary.into(), extra, ..member.launched().clone() };
    let mut refused = Server::launch(launch).expect("it can be started");
    refused.ready().await.expect_err("it must not serve").to_string()
}

#[test]
fn three_members_change_between_etcd_and_ours_by_kills() {
    let kills = std::env::var("KEEL_KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
    for (seed, (version, release)) in (1..).zip(RELEASES) {
        with_release(version, async |etcd| {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let (binaries, flags) = (vec![etcd.etcd.clone(); 3], small(release));
            let cluster = Cluster::start(dir.path(), &binaries, None, &flags).await;
            let mut cluster = cluster.expect("three members of etcd's start");
            let (history, beside) =
                (History::begin(cluster.addrs(), 4), Beside::begin(cluster.addrs()).await);
            let mut random = Random::new(seed);
            for kill in 0..kills + 3 {
                history.wait_for_more(30).await;
                // First all become ours, which would raise the cluster's version. At last all are etcd again.
                let is_random = (3..kills).contains(&kill);
                let nth = if is_random { random.below(3) } else { kill % 3 };
                let becomes_ours = if is_random { random.chance(50) } else { kill < 3 };
                let member = &mut cluster.members[nth as usize];
                member.kill().expect("it runs");
                if kill % 2 == 1 {
                    // More than the log keeps, so that it needs a snapshot.
                    history.wait_for_more(300).await;
                }
                let binary = if becomes_ours { ours() } else { etcd.etcd.clone() };
                let mut launch =
                    Launch { binary, extra: flags.clone(), ..member.launched().clone() };
                mix_runtimes([&mut launch].into_iter().filter(|_| becomes_ours));
                begin(member, launch).await;
                assert!(page_has(member, "/version", &format!("\"etcdcluster\":\"{release}.0\"")));
            }
            beside.finish().await;
            history.check(&cluster.addrs()[0].clone()).await;
            wait_until_equal(&cluster).await;
        });
    }
}

#[test]
fn it_opens_for_any_member_and_closes_for_good() {
    for (version, release) in RELEASES {
        with_release(version, async |etcd| {
            let (dir, open) =
                (tempfile::tempdir().expect("a directory"), format!("--way-back={release}"));
            let apart = format!("--wal-dir={}", dir.path().join("logs").display());
            let mut member = start("member", &ours(), dir.path(), &[open, apart.clone()]).await;
            assert!(page_has(
                &member,
                "/metrics",
                &format!("keel_way_back_open{{etcd_version=\"{release}\"}} 1")
            ));
            for binary in [etcd.etcd.clone(), ours(), ours(), etcd.etcd.clone(), ours()] {
                let written = write(&member, 10).await;
                replace(&mut member, &binary, &[&apart]).await;
                assert_eq!(hash(&member.addr).await, written, "{}", binary.display());
            }
            let written = write(&member, 10).await;
            replace(&mut member, &ours(), &[&apart, "--way-back=off"]).await;
            replace(&mut member, &ours(), &[&apart]).await;
            assert!(!page_has(&member, "/metrics", "keel_way_back_open"));
            // The cluster's version rises a moment after the start.
            let has_risen = || page_has(&member, "/version", "\"etcdcluster\":\"3.7.0\"");
            wait_until("the version is 3.7", has_risen).await;
            member.kill().expect("it runs");
            refusal(&member, &etcd.etcd, &[&apart]).await;
            let error = refusal(&member, &ours(), &[&apart, "--way-back=3.6"]).await;
            assert!(error.contains("the cluster runs at version 3.7"), "{error}");
            member.revive().await.expect("nothing has changed");
            assert_eq!(hash(&member.addr).await, written);
        });
    }
}

#[test]
fn no_etcd_executes_a_transaction_that_was_refused_for_its_range() {
    use pb::request_op::Request::{RequestPut, RequestRange};
    let future = pb::RangeRequest { key: "key".into(), revision: 999, ..Default::default() };
    let ops = [RequestPut(put_request("refused", "")), RequestRange(future)];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
    let txn = pb::TxnRequest { success, ..Default::default() };
    for (version, release) in RELEASES {
        with_release(version, async |etcd| {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let open = [format!("--way-back={release}")];
            let mut member = start("member", &ours(), dir.path(), &open).await;
            write(&member, 3).await;
            let refused = call::<pb::TxnResponse>(&member.addr, "/etcdserverpb.KV/Txn", &txn).await;
            assert!(refused.is_err(), "{refused:?}");
            let written = write(&member, 3).await;
            replace(&mut member, &etcd.etcd, &[]).await;
            assert_eq!(hash(&member.addr).await, written, "{version}");
        });
    }
}

#[test]
fn salvage_has_what_etcd_has_written() {
    with_peers(async |etcd| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut member = start("member", &ours(), dir.path(), &["--way-back=3.7".into()]).await;
        write(&member, 3).await;
        replace(&mut member, &etcd.etcd, &[]).await;
        let (_, revision) = write(&member, 3).await;
        member.stop().expect("it stops");
        let mut salvage = Command::new(ours().with_file_name("etcdutl"));
        salvage.args(["snapshot", "salvage", "data", "saved"]).current_dir(&member.launched().dir);
        let said = salvage.output().expect("it can be started");
        let text = String::from_utf8_lossy(&said.stdout);
        assert!(text.contains(&format!("up to revision {revision} ")), "{said:?}");
    });
}

#[test]
fn it_stays_open_through_a_repair_and_a_forced_cluster() {
    with_peers(async |etcd| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster =
            Cluster::start(dir.path(), &[etcd.etcd.clone(), ours(), ours()], None, &[]).await;
        let mut cluster = cluster.expect("three members start");
        let member = &mut cluster.members[0];
        let (id, written) = (member_id(member).await, write(member, 30).await);
        member.stop().expect("it stops");
        let log =
            member.launched().dir.join("data/member/wal/0000000000000000-0000000000000000.wal");
        let mut bytes = fs::read(&log).expect("it has a log");
        // In the first value: no checksum covers the padding of a record.
        let value = bytes.windows(5).position(|it| it == b"value").expect("with records");
        bytes[value] ^= 1;
        fs::write(&log, bytes).expect("it can be written");
        let error = refusal(member, &ours(), &[]).await;
        assert!(error.contains("--self-repair"), "{error}");
        let launch = Launch {
            binary: ours(),
            extra: vec!["--self-repair".into()],
            ..member.launched().clone()
        };
        begin(member, launch).await;
        replace(member, &etcd.etcd, &[]).await;
        assert_eq!((member_id(member).await, hash(&member.addr).await), (id, written));

        replace(member, &ours(), &[]).await;
        let written = write(member, 5).await;
        cluster.members.truncate(1);
        let member = &mut cluster.members[0];
        replace(member, &ours(), &["--force-new-cluster"]).await;
        replace(member, &etcd.etcd, &[]).await;
        assert_eq!(write(member, 1).await.1, written.1 + 1, "it is a majority by itself");
    });
}
