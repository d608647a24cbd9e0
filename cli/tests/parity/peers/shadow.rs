//! keel as a shadow of etcd: what it finds, and that etcd does not notice.

use crate::takeover::small;
use crate::{start, with_each_release, with_peers, with_release};
use keel_testing::calls::{UNTIL_CAUGHT_UP, ask, call, get, get_request, put};
use keel_testing::certificates::Authority;
use keel_testing::files::{self, temp_dir};
use keel_testing::http::{http_exchange, http_get};
use keel_testing::server::{Launch, Server, Signal, alone, free_addr};
use keel_testing::tool::Tool;
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, ours, strs};
use keel_wire::messages::pb::{etcdserverpb as pb, raftpb};
use keel_wire::messages::shadow::{REPORT_PATH, ShadowReport, ShadowVerdict};
use prost::Message;
use std::fs;
use std::path::Path;

fn shadow_of(etcd: &Server, dir: &Path) -> Launch {
    let of = format!("--shadow-of={}", etcd.endpoint());
    Launch::at("shadow", &ours(), &dir.join("shadow"), &free_addr(), &free_addr()).with_flags(&[
        &of,
        "--shadow-interval=200ms",
        "--log-level=info",
    ])
}

async fn report(
    shadow: &Server,
    what: &str,
    holds: impl Fn(&ShadowReport) -> bool,
) -> ShadowReport {
    until(what, async || {
        let page = http_get(shadow.endpoint(), REPORT_PATH).ok_or("no response")?;
        let (_, body) = page.split_once("\r\n\r\n").ok_or("no body")?;
        such_that(serde_json::from_str(body).map_err(|_| body)?, &holds)
    })
    .await
}

/// The verdict needs a write that no snapshot has covered.
async fn ready(etcd: &Server, shadow: &Server) -> ShadowReport {
    report(shadow, "it has compared all keys", |it| it.counts.passes > 0).await;
    put(etcd.endpoint(), "applied", "value").await;
    report(shadow, "the verdict is ready", |it| it.verdict == ShadowVerdict::Ready).await
}

/// Writes so much that a new member needs a snapshot.
async fn outrun_log(etcd: &Server) {
    for nth in 0..110 {
        put(etcd.endpoint(), &format!("key{nth}"), "value").await;
    }
}

/// Compacts until a counter of hashes has risen.
async fn compact_until(etcd: &Server, shadow: &Server, count: fn(&ShadowReport) -> u64) {
    until("hashes are compared", async || {
        let revision = put(etcd.endpoint(), "counter", "value").await;
        let compacted =
            call(etcd.endpoint(), &pb::CompactionRequest { revision, physical: true }).await;
        let report = report(shadow, "it has caught up", |it| it.waiting_for.is_empty()).await;
        compacted.is_ok() && count(&report) > 0
    })
    .await;
}

/// Changes a value in the database that rollback mode keeps, which has no checksums. The next start imports it.
fn plant_difference(shadow: &mut Server) {
    shadow.stop_cleanly();
    let member = shadow.data_dir().join("member");
    let mut database = fs::read(member.join("snap/db")).expect("a clean stop writes it");
    let at = database.windows(8).position(|it| it == b"original").expect("it has the value");
    database[at] = b'O';
    fs::write(member.join("snap/db"), database).expect("there is room");
    files::remove_dir_all(member.join("state"));
    files::remove_dir_all(member.join("log"));
    shadow.respawn();
}

async fn peer_headers(etcd: &Server) -> String {
    let header = ask(etcd.endpoint(), &pb::StatusRequest {}).await.header.expect("it has one");
    format!(
        "X-Etcd-Cluster-ID: {:x}\r\nX-Server-Version: 3.7.0\r\nX-Min-Cluster-Version: 3.0.0\r\n",
        header.cluster_id
    )
}

fn post(addr: &str, path: &str, headers: &str, body: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n{headers}");
    http_exchange(addr, &format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()))
        .expect("it responds")
}

#[test]
fn a_shadow_reports_a_difference_of_which_etcd_never_hears() {
    with_each_release(async |release, minor| {
        let dir = temp_dir();
        let checks: &[&str] = match minor {
            "3.5" => &[
                "--experimental-corrupt-check-time=1s",
                "--experimental-compact-hash-check-time=1s",
                "--experimental-compact-hash-check-enabled",
                "--experimental-initial-corrupt-check",
            ],
            _ => &[
                "--corrupt-check-time=1s",
                "--compact-hash-check-time=1s",
                "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true",
            ],
        };
        let flags = [checks, &small(minor), &["--log-level=info"]].concat();
        let mut etcd = start("etcd", &release.etcd, dir.path(), &flags).await;
        outrun_log(&etcd).await;
        let revision = put(etcd.endpoint(), "planted", "original").await;
        let rollback = format!("--etcd-rollback={minor}");
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()).with_flags(&[rollback]));
        let id = ready(&etcd, &shadow).await.member_id;
        compact_until(&etcd, &shadow, |it| it.counts.hashes_compared).await;
        etcd.wait_for_log("successfully checked hash on whole cluster").await;
        ready(&etcd, &shadow).await;
        let read = pb::RangeRequest { serializable: true, ..get_request("planted") };
        assert!(call(shadow.endpoint(), &read).await.is_err(), "it serves no application");
        assert!(shadow.page("/health").contains("SHADOW"));

        plant_difference(&mut shadow);
        report(&shadow, "it finds the key", |it| it.first_difference.is_some()).await;
        compact_until(&etcd, &shadow, |it| it.counts.hashes_different).await;
        let rounds = || etcd.log().matches("finished compaction hash check").count();
        let before = rounds();
        until("etcd has checked the last compaction", async || rounds() > before + 1).await;
        shadow.respawn().wait_for_page("/metrics", "keel_shadow_blockers 2").await;
        let screen = shadow.ctl().run("shadow status --dial-timeout=60s --command-timeout=60s");
        let line = format!("planted, written at revision {revision}: its value differs");
        assert!(screen.exits_with(11).stdout.contains(&line), "{}", screen.stdout);

        etcd.revive().await;
        let refusals = || etcd.log().matches("this member is a shadow").count();
        until("etcd has finished a periodic check", async || refusals() > 2).await;
        assert_eq!(ask(etcd.endpoint(), &pb::AlarmRequest::default()).await.alarms, []);
        etcd.wait_for_page("/version", &format!(r#""etcdcluster":"{minor}.0""#)).await;
        etcd.ctl().ok(&["member", "remove", &id]);
        shadow.ended().await;
        files::remove_dir_all(shadow.data_dir().join("member"));
        assert_contains(&shadow.respawn().refusal().await, "was removed");
    });
}

#[test]
fn a_shadow_makes_no_voter_hash_and_becomes_a_member_in_place() {
    with_peers(async |release| {
        let dir = temp_dir();
        let mut etcd = start("etcd", &release.etcd, dir.path(), &[]).await;
        let endpoint = etcd.endpoint().to_owned();
        let members = async || ask(&endpoint, &pb::MemberListRequest::default()).await.members;
        let launch = shadow_of(&etcd, dir.path());
        let alias = etcd.peer().replace("127.0.0.1", "http://localhost");
        for (flag, line) in [
            (String::from("--shadow-dry-run"), "a shadow can join. A shadow takes a learner slot"),
            (String::from("--wal-dir=/dev/null/log"), "--wal-dir"),
            (String::from("--self-repair"), "cannot be used with --shadow-of"),
            (format!("--data-dir={}", etcd.data_dir().display()), "belongs to a member"),
            (format!("--initial-advertise-peer-urls={alias}"), "would not lead the voters"),
        ] {
            let log = Server::spawn(launch.clone().with_flags(&[flag])).refusal().await;
            assert!(log.contains(line), "{log}");
        }
        put(etcd.endpoint(), "k3s/apiaddresses", "").await;
        assert_contains(&Server::spawn(launch.clone()).refusal().await, "would promote");
        etcd.ctl().ok("del k3s/apiaddresses");
        assert_eq!(members().await.len(), 1);

        // More than a page.
        for key in ["a", "b", "c"] {
            put(etcd.endpoint(), key, &"v".repeat(500_000)).await;
        }
        let mut shadow = Server::spawn(launch.clone());
        let id = ready(&etcd, &shadow).await.member_id;
        compact_until(&etcd, &shadow, |it| it.counts.hashes_compared).await;
        assert!(etcd.page("/metrics").contains("etcd_mvcc_hash_rev_duration_seconds_count 0"));
        assert_eq!(members().await.iter().flat_map(|it| &it.client_ur_ls).count(), 1);
        shadow.launch.extra.clear();
        assert!(shadow.respawn().refusal().await.contains("belongs to a shadow"));
        shadow.launch = launch.clone();
        ready(&etcd, shadow.respawn()).await;

        etcd.ctl().retry(&["member", "promote", &id], UNTIL_CAUGHT_UP);
        shadow.wait_for_log("the shadow was promoted").await;
        put(shadow.endpoint(), "after", "promotion").await;
        until("it is listed", async || members().await.iter().any(|it| it.name == "shadow")).await;
        shadow.launch.extra.clear();
        shadow.launch.add_flags(&["--log-level=debug"]);
        // etcd forgets the hashes that it has stored.
        shadow.kill();
        assert!(!etcd.page("/metrics").contains("etcd_network_snapshot_send_success{"));
        etcd.respawn();
        shadow.revive().await;
        etcd.ready().await;
        shadow.wait_for_log("asked the peers what they have applied").await;
        assert!(etcd.page("/metrics").contains("etcd_mvcc_hash_rev_duration_seconds_count 0"));
        assert_eq!(get(shadow.endpoint(), "after").await.as_deref(), Some("promotion"));
        assert!(!etcd.page("/metrics").contains("etcd_network_snapshot_send_success{"));

        shadow.kill();
        files::remove_dir_all(shadow.data_dir().join("member"));
        assert!(Server::spawn(launch).refusal().await.contains("has no data"));
    });
}

#[test]
fn a_shadow_disowns_no_voter_and_limits_snapshots_across_restarts() {
    with_peers(async |release| {
        let dir = temp_dir();
        let etcd = start("etcd", &release.etcd, dir.path(), &[]).await;
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()));
        ready(&etcd, &shadow).await;
        let headers = peer_headers(&etcd).await;
        let stray = raftpb::Message { to: Some(1), ..Default::default() }.encode_to_vec();
        let response = post(shadow.peer(), "/raft", &headers, &String::from_utf8_lossy(&stray));
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");

        // As on a full disk, it cannot write its record. The snapshot that it refuses then does not count.
        let draft = shadow.data_dir().join("shadow.tmp");
        until("no draft is in the way", async || fs::create_dir(&draft).is_ok()).await;
        assert!(post(shadow.peer(), "/raft/snapshot", &headers, "").starts_with("HTTP/1.1 503"));
        files::remove_dir_all(draft);
        let passes = ready(&etcd, &shadow).await.counts.passes;
        let later = report(&shadow, "it goes on", |it| it.counts.passes > passes).await;
        assert_eq!(later.counts.snapshots, 0);

        for status in ["400", "400", "400", "503"] {
            ready(&etcd, shadow.respawn()).await;
            let response = post(shadow.peer(), "/raft/snapshot", &headers, "");
            assert_eq!(response.split(' ').nth(1), Some(status), "{response}");
        }
        shadow.wait_for_page(REPORT_PATH, "3 snapshots in an hour").await;
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_shadow_that_freezes_during_a_snapshot_is_killed() {
    use std::io::Write;
    use std::net::TcpStream;
    use std::os::unix::process::ExitStatusExt;

    with_peers(async |release| {
        let dir = temp_dir();
        let etcd = start("etcd", &release.etcd, dir.path(), &[]).await;
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()));
        ready(&etcd, &shadow).await;
        let headers = peer_headers(&etcd).await + "Host: shadow\r\nContent-Length: 1000\r\n";
        let mut transfer = TcpStream::connect(shadow.peer()).expect("it listens");
        write!(transfer, "POST /raft/snapshot HTTP/1.1\r\n{headers}\r\n").expect("it reads");
        report(&shadow, "the snapshot has begun", |it| it.counts.snapshots > 0).await;
        shadow.signal(Signal::STOP);
        assert_eq!(shadow.ended().await.signal(), Some(libc::SIGKILL));
    });
}

#[test]
fn a_shadow_is_silent_while_the_leader_cannot_dial_it() {
    with_peers(async |release| {
        let dir = temp_dir();
        let etcd = start("etcd", &release.etcd, dir.path(), &small("3.7")).await;
        outrun_log(&etcd).await;
        let elsewhere = format!("--listen-peer-urls=http://{}", free_addr());
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()).with_flags(&[elsewhere]));
        let found = report(&shadow, "it has asked the voter", |it| !it.members.is_empty()).await;
        assert!(found.waiting_for[0].starts_with("a leader to connect"), "{found:?}");
        assert!(!etcd.page("/metrics").contains("etcd_network_snapshot_send_failures{"));
        shadow.launch.extra.pop();
        ready(&etcd, shadow.respawn()).await;
    });
}

#[test]
fn a_shadow_takes_no_snapshot_from_a_leader_near_its_quota() {
    with_peers(async |release| {
        let dir = temp_dir();
        let mut etcd = start("etcd", &release.etcd, dir.path(), &small("3.7")).await;
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()));
        ready(&etcd, &shadow).await;
        shadow.kill();
        outrun_log(&etcd).await;
        outrun_log(&etcd).await;
        etcd.launch.add_flags(&["--quota-backend-bytes=10000"]);
        etcd.restart().await;
        shadow.respawn().wait_for_page(REPORT_PATH, "over 80% of its quota").await;
        etcd.launch.extra.pop();
        etcd.restart().await;
        assert!(ready(&etcd, &shadow).await.counts.snapshots > 0);
    });
}

#[test]
fn a_shadow_joins_with_tls_and_a_password_but_is_not_ready_with_an_open_port() {
    with_peers(async |release| {
        let (dir, secure) = (temp_dir(), format!("https://{}", free_addr()));
        let authority = Authority::new(dir.path(), "authority");
        let (pair, ca) = (authority.sign("member", 1), authority.file());
        let (peer_flags, [cert, key]) = (authority.peer_flags(&pair), &pair);
        let mut launch = alone(&release.etcd, &dir.path().join("etcd"), &strs(&peer_flags));
        launch.add_flags(&[
            format!("--listen-client-urls={secure},http://{}", launch.client),
            format!("--cert-file={cert}"),
            format!("--key-file={key}"),
            format!("--trusted-ca-file={ca}"),
            String::from("--bcrypt-cost=4"),
        ]);
        let etcd = Server::launch(launch).await;
        for command in ["put key value", "user add root:secret", "auth enable"] {
            etcd.ctl().args("--command-timeout=60s").ok(command);
        }
        let mut launch = shadow_of(&etcd, dir.path())
            .with_flags(&peer_flags)
            .with_flags(&[format!("--shadow-of={secure}"), format!("--shadow-cacert={ca}")]);
        assert_contains(&Server::spawn(launch.clone()).refusal().await, "certificate");
        launch.add_flags(&[format!("--shadow-cert={cert}"), format!("--shadow-key={key}")]);
        assert!(Server::spawn(launch.clone()).refusal().await.contains("root's access"));
        let password = dir.path().join("password");
        launch.add_flags(&[format!("--shadow-password-file={}", password.display())]);
        fs::write(&password, "secret \n").expect("there is room");
        assert_contains(&Server::spawn(launch.clone()).refusal().await, "invisible character");
        fs::write(&password, "secret\n").expect("there is room");
        let shadow = Server::spawn(launch);
        let found = report(&shadow, "it compares keys", |it| it.counts.keys_compared > 0).await;
        assert!(matches!(&found.blockers[..], [only] if only.contains("more open")), "{found:?}");
    });
}

#[test]
fn a_shadow_reports_v2_data_and_outlives_a_v2_write() {
    with_release("v3.5.37", async |release| {
        let dir = temp_dir();
        let flags = [&small("3.5")[..], &["--enable-v2", "--log-level=info"]].concat();
        let etcd = start("etcd", &release.etcd, dir.path(), &flags).await;
        post(etcd.endpoint(), "/v2/keys/old?value=1", "", "");
        outrun_log(&etcd).await;
        etcd.wait_for_log("compacted Raft logs").await;
        let shadow = Server::spawn(shadow_of(&etcd, dir.path()));
        shadow.wait_for_page(REPORT_PATH, "the cluster has v2 data").await;
        report(&shadow, "it has caught up", |it| it.counts.passes > 0).await;
        post(etcd.endpoint(), "/v2/keys/new?value=1", "", "");
        shadow.wait_for_page(REPORT_PATH, "the log has a v2 write").await;
        // It would miss a downgrade now, and must not hold back its end.
        until("it reports the voter's version", async || {
            http_get(shadow.peer(), "/version").is_some_and(|it| it.contains(r#"server":"3.5."#))
        })
        .await;
    });
}

#[test]
fn a_shadow_falls_silent_for_good_beside_a_restored_voter() {
    with_each_release(async |release, _| {
        let dir = temp_dir();
        let mut etcd = start("etcd", &release.etcd, dir.path(), &[]).await;
        let mut shadow = Server::spawn(shadow_of(&etcd, dir.path()));
        ready(&etcd, &shadow).await;
        let copy = dir.path().join("copy");
        etcd.signal(Signal::STOP);
        Tool::new("cp").args("-R").ok(&[etcd.data_dir(), copy.clone()]);
        etcd.signal(Signal::CONT);
        outrun_log(&etcd).await;
        report(&shadow, "it has the writes", |it| it.entries_applied > 100).await;
        etcd.kill();
        files::remove_dir_all(etcd.data_dir());
        fs::rename(copy, etcd.data_dir()).expect("its place is free");
        etcd.revive().await;
        for _ in 0..2 {
            shadow.wait_for_page(REPORT_PATH, "the voters lack entries").await;
            outrun_log(&etcd).await;
            shadow.respawn();
        }
    });
}
