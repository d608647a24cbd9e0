//! Members and tools of both projects over TLS.

use crate::mixed::{SMALL, each_in_turn};
use crate::with_peers;
use keel_testing::certificates::Authority;
use keel_testing::cluster::{Cluster, mix_runtimes};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::Tool;
use keel_testing::{ours, program, strs};
use std::path::Path;

/// Members of both kinds: each leads, is killed, and returns to receive a snapshot.
async fn live(etcd: &Path, dir: &Path, flags: &[&str]) -> Cluster {
    let binaries = [etcd.to_path_buf(), ours(), ours()];
    let flags = [&SMALL, flags].concat();
    let mut plan = Cluster::plan(dir, &binaries, &flags);
    mix_runtimes(plan.iter_mut().skip(1));
    each_in_turn(dir, plan).await
}

#[test]
fn members_of_both_kinds_trust_each_others_certificates() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let mut flags = authority.peer_flags(&authority.sign("member", 1)).to_vec();
        flags.push(String::from("--peer-cert-allowed-hostname=localhost"));
        live(&peers.etcd, dir.path(), &strs(&flags)).await;
    });
}

/// etcd's own certificates are on the curve P-521.
#[test]
fn members_of_both_kinds_make_their_own_certificates() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let flags = ["--peer-auto-tls"];
        let mut cluster = live(&peers.etcd, dir.path(), &flags).await;
        // A keel member continues in a directory of etcd's, which contains such a certificate.
        let member = &mut cluster.members[0];
        member.stop();
        let own = member.data_dir().join("fixtures/peer/cert.pem");
        let before = files::read(&own);
        member.launch.binary = ours();
        member.revive().await;
        assert_eq!(files::read(&own), before, "keel keeps etcd's certificate");
        cluster.wait_until_equal().await;
    });
}

#[test]
fn etcds_tool_and_ours_speak_tls_with_either_server() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let [cert, key] = authority.sign("me", 2);
        for binary in [ours(), peers.etcd.clone()] {
            let (_server, secure) = start_secured(&binary, &authority);
            for tool in [&peers.etcdctl, &program("etcdctl")] {
                let ctl = Tool::new(tool)
                    .env("ETCDCTL_CACERT", authority.file())
                    .env("ETCDCTL_CERT", &cert)
                    .env("ETCDCTL_KEY", &key)
                    .env("ETCDCTL_ENDPOINTS", format!("https://{secure}"));
                assert_eq!(ctl.ok("put a b"), "OK\n");
                assert_eq!(ctl.ok("get a"), "a\nb\n");
                // This command connects to the URLs in the member list.
                let health = ctl.ok("endpoint health --cluster");
                assert!(health.starts_with(&format!("https://{secure} is healthy")), "{health}");
            }
        }
    });
}

/// Starts a server that asks its gRPC clients for certificates. Returns their address, too.
fn start_secured(binary: &Path, authority: &Authority) -> (Server, String) {
    let [cert, key] = authority.sign("server", 1);
    let secure = free_addr();
    let plain = free_addr();
    let extra = [
        format!("--listen-client-urls=https://{secure}"),
        format!("--listen-client-http-urls=http://{plain}"),
        format!("--advertise-client-urls=https://{secure}"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={}", authority.file()),
        String::from("--client-cert-auth"),
    ];
    let mut server = Server::spawn_at(binary, &strs(&extra), &plain, &free_addr());
    server.ready_blocking();
    (server, secure)
}
