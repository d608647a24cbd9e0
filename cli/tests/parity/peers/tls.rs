//! Members and tools of both projects over TLS.

use crate::mixed::{SMALL, each_in_turn};
use crate::with_peers;
use keel_load::cluster::Cluster;
use keel_load::process::{Server, free_addr};
use keel_testing::calls::wait_until_equal;
use keel_testing::certificates::Authority;
use keel_testing::members::mix_runtimes;
use keel_testing::ours;
use std::path::Path;
use std::process::Command;

/// Members of both kinds: each leads, is killed, and returns to receive a snapshot.
async fn live(etcd: &Path, dir: &Path, flags: &[String]) -> Cluster {
    let binaries = [etcd.to_path_buf(), ours(), ours()];
    let flags: Vec<String> =
        SMALL.iter().map(|flag| String::from(*flag)).chain(flags.to_vec()).collect();
    let plan = Cluster::plan(dir, &binaries, None, &flags);
    let mut plan = plan.expect("there are ports");
    mix_runtimes(plan.iter_mut().skip(1));
    each_in_turn(dir, plan).await
}

#[test]
fn members_of_both_kinds_trust_each_others_certificates() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::new(dir.path(), "authority");
        let mut flags = authority.peer_flags(&authority.sign("member", 1)).to_vec();
        flags.push(String::from("--peer-cert-allowed-hostname=localhost"));
        live(&peers.etcd, dir.path(), &flags).await;
    });
}

/// etcd's own certificates are on the curve P-521.
#[test]
fn members_of_both_kinds_make_their_own_certificates() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let flags = [String::from("--peer-auto-tls")];
        let mut cluster = live(&peers.etcd, dir.path(), &flags).await;
        // A keel member continues in a directory of etcd's, which contains such a certificate.
        let mut theirs = cluster.members.remove(0);
        theirs.stop().expect("it stops when it is asked");
        let own = theirs.launched().dir.join("data/fixtures/peer/cert.pem");
        let before = std::fs::read(&own).expect("etcd has made a certificate");
        let mut launch = theirs.launched().clone();
        launch.binary = ours();
        let heir = Server::launch(launch);
        let mut heir = heir.expect("it can be started");
        heir.ready().await.expect("it shows the same certificate");
        assert_eq!(std::fs::read(&own).ok(), Some(before));
        cluster.members.push(heir);
        wait_until_equal(&cluster).await;
    });
}

#[test]
fn etcds_tool_and_ours_speak_tls_with_either_server() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::new(dir.path(), "authority");
        let ([cert, key], [mine, secret]) = (authority.sign("server", 1), authority.sign("me", 2));
        let tools = [peers.etcdctl.clone(), env!("CARGO_BIN_EXE_etcdctl").into()];
        for binary in [ours(), peers.etcd.clone()] {
            let secure = free_addr().expect("there are ports");
            let plain = free_addr().expect("there are ports");
            let extra = [
                format!("--listen-client-urls=https://{secure}"),
                format!("--listen-client-http-urls=http://{plain}"),
                format!("--advertise-client-urls=https://{secure}"),
                format!("--cert-file={cert}"),
                format!("--key-file={key}"),
                format!("--trusted-ca-file={}", authority.file()),
                String::from("--client-cert-auth"),
            ];
            let data = dir.path().join(&plain);
            std::fs::create_dir(&data).expect("it is new");
            let plan = Cluster::plan(&data, &[binary], None, &extra).expect("there are ports");
            let mut launch = plan.into_iter().next().expect("one member");
            std::fs::create_dir(&launch.dir).expect("it is new");
            launch.cluster = format!("{}=http://{}", launch.name, launch.peer);
            launch.client = plain;
            let server = Server::launch(launch);
            let mut server = server.expect("it can be started");
            server.ready().await.expect("it is healthy");
            for tool in &tools {
                let run = |words: &[&str]| {
                    let output = Command::new(tool)
                        .env("ETCDCTL_CACERT", authority.file())
                        .env("ETCDCTL_CERT", &mine)
                        .env("ETCDCTL_KEY", &secret)
                        .env("ETCDCTL_ENDPOINTS", format!("https://{secure}"))
                        .args(words)
                        .output();
                    let output = output.expect("a tool can be run");
                    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
                    assert!(output.status.success(), "{words:?}: {stderr}");
                    String::from_utf8_lossy(&output.stdout).into_owned()
                };
                assert_eq!(run(&["put", "a", "b"]), "OK\n");
                assert_eq!(run(&["get", "a"]), "a\nb\n");
                // This command connects to the URLs in the member list.
                let health = run(&["endpoint", "health", "--cluster"]);
                assert!(health.starts_with(&format!("https://{secure} is healthy")), "{health}");
            }
        }
    });
}
