//! Peers over TLS, with members on both runtimes.

use keel_testing::certificates::Authority;
use keel_testing::cluster::{CONNECTED, JoinAs, with_cluster};
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::ours;
use keel_testing::server::Server;

/// Small enough that a new member needs a snapshot.
const SMALL: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

#[test]
fn members_with_certificates_let_nobody_else_in() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let flags = authority.peer_flags(&authority.sign("member", 1));
    let more = ["--peer-cert-allowed-cn=member,other", "--log-level=warn"];
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(more).chain(SMALL).collect();
    with_cluster(3, &flags, async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(400).await;
        history.let_pass(CONNECTED).await;
        cluster.add_member(&ours(), JoinAs::Learner).await;
        history.move_to(cluster.addrs());
        history.wait_for_more(100).await;
        for gone in [0, 2] {
            cluster.members[gone].kill();
            history.wait_for_more(200).await;
            cluster.members[gone].revive().await;
        }
        // From now on the certificate of this member has another name.
        let strange = authority.sign("stranger", 2);
        let mut launch = cluster.members[1].launch.clone();
        cluster.members[1].kill();
        launch.extra.push(format!("--peer-client-cert-file={}", strange[0]));
        launch.extra.push(format!("--peer-client-key-file={}", strange[1]));
        let stranger = Server::spawn(launch);
        history.wait_for_more(200).await;
        cluster.members[0].wait_for_log("rejected connection on peer endpoint").await;
        cluster.members[0].wait_for_log("client certificate authentication failed").await;
        stranger.wait_for_log("prober detected unhealthy status").await;
        drop(stranger);
        cluster.members[1].revive().await;
        history.check(cluster.addr(3)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn members_make_their_own_certificates() {
    with_cluster(3, &["--peer-auto-tls"], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(100).await;
        cluster.members[0].kill();
        history.wait_for_more(100).await;
        cluster.members[0].revive().await;
        history.check(cluster.addr(0)).await;
        cluster.wait_until_equal().await;
    });
}

/// A stolen key is of no use elsewhere.
#[test]
fn a_certificate_is_good_only_where_it_was_made_for() {
    let dir = temp_dir();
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
        cluster.members[0].kill();
        // This member checks where its peers connect from.
        let mut launch = cluster.members[0].launch.clone();
        launch.extra.retain(|flag| !flag.contains("san-verification"));
        let strict = Server::spawn(launch);
        strict.wait_for_log("does not match any of DNSNames").await;
        drop(strict);
        cluster.members[0].revive().await;
        history.wait_for_more(50).await;
    });
}
