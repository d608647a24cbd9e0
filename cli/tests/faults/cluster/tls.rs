//! Peers over TLS, with members on both runtimes.

use crate::with_cluster;
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, wait_until_equal};
use keel_testing::certificates::Authority;
use keel_testing::history::History;
use keel_testing::members::{CONNECTED, JoinAs, add_member};
use keel_testing::ours;
use std::time::Instant;

/// Small enough that a new member needs a snapshot.
const SMALL: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

#[test]
fn members_with_certificates_let_nobody_else_in() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let authority = Authority::new(dir.path(), "authority");
    let flags = authority.peer_flags(&authority.sign("member", 1));
    let more = ["--peer-cert-allowed-cn=member,other", "--log-level=warn"];
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(more).chain(SMALL).collect();
    with_cluster(3, &flags, async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(400).await;
        history.let_pass(CONNECTED).await;
        add_member(cluster, &ours(), JoinAs::Learner).await;
        history.move_to(cluster.addrs());
        history.wait_for_more(100).await;
        for gone in [0, 2] {
            cluster.members[gone].kill().expect("it lives");
            history.wait_for_more(200).await;
            cluster.members[gone].revive().await.expect("it starts again");
        }
        // From now on the certificate of this member has another name.
        let strange = authority.sign("stranger", 2);
        let mut launch = cluster.members[1].launched().clone();
        cluster.members[1].kill().expect("it lives");
        launch.extra.push(format!("--peer-client-cert-file={}", strange[0]));
        launch.extra.push(format!("--peer-client-key-file={}", strange[1]));
        let stranger = Server::launch(launch).expect("it can be started");
        history.wait_for_more(200).await;
        let log = cluster.members[0].last_words();
        assert!(log.contains("rejected connection on peer endpoint"), "{log}");
        assert!(log.contains("client certificate authentication failed"), "{log}");
        let log = stranger.last_words();
        assert!(log.contains("prober detected unhealthy status"), "{log}");
        drop(stranger);
        cluster.members[1].revive().await.expect("its own certificate is good");
        let addr = cluster.addrs()[3].clone();
        history.check(&addr).await;
        wait_until_equal(cluster).await;
    });
}

#[test]
fn members_make_their_own_certificates() {
    with_cluster(3, &["--peer-auto-tls"], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(100).await;
        cluster.members[0].kill().expect("it lives");
        history.wait_for_more(100).await;
        cluster.members[0].revive().await.expect("it starts again");
        let addr = cluster.addrs()[0].clone();
        history.check(&addr).await;
        wait_until_equal(cluster).await;
    });
}

/// A stolen key is of no use elsewhere.
#[test]
fn a_certificate_is_good_only_where_it_was_made_for() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = authority.sign("member", 1);
    let elsewhere = authority.sign_for("elsewhere", 2, &["192.0.2.1", "host.invalid"]);
    let flags = [
        format!("--peer-cert-file={cert}"),
        format!("--peer-key-file={key}"),
        format!("--peer-client-cert-file={}", elsewhere[0]),
        format!("--peer-client-key-file={}", elsewhere[1]),
        format!("--peer-trusted-ca-file={}", authority.file()),
        String::from("--log-level=warn"),
        String::from("--peer-skip-client-san-verification"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    with_cluster(2, &flags, async |cluster| {
        let history = History::begin(cluster.addrs(), 2);
        history.wait_for_more(50).await;
        cluster.members[0].kill().expect("it lives");
        // This member checks where its peers connect from.
        let mut launch = cluster.members[0].launched().clone();
        launch.extra.retain(|flag| !flag.contains("san-verification"));
        let strict = Server::launch(launch).expect("it can be started");
        let refused = "does not match any of DNSNames";
        let begun = Instant::now();
        while !strict.last_words().contains(refused) {
            assert!(begun.elapsed() < TIMEOUT, "{}", strict.last_words());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        drop(strict);
        cluster.members[0].revive().await.expect("it starts again");
        history.wait_for_more(50).await;
    });
}
