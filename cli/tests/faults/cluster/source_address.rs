//! The address from which a member connects to its peers, on a machine that has several.

use crate::net::Net;
use crate::wire::address;
use keel_load::process::{Launch, Server};
use keel_testing::calls::TIMEOUT;
use keel_testing::{block_on, ours, runtimes};
use std::process::Command;
use tokio::net::TcpListener;

/// Connections that are looked at: the questions of a start, then streams.
const CONNECTIONS: usize = 4;

#[test]
fn a_gate_makes_it_the_advertised_one() {
    let Some(net) = Net::enter(0, 0) else { return };
    // The peer is on the same machine, so the kernel would choose the peer's own address.
    let (usual, advertised) = (address(0), address(1));
    let added =
        Command::new("ip").args(["addr", "add", &advertised.to_string(), "dev", "lo"]).status();
    assert!(added.expect("it has made the network").success());
    for runtime in runtimes() {
        for (gate, expected) in [(false, usual), (true, advertised)] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            block_on(async {
                let peer = TcpListener::bind((usual, 0)).await.expect("there are ports");
                let port = peer.local_addr().expect("it listens").port();
                let launch = Launch {
                    dir: dir.path().to_owned(),
                    peer: format!("{advertised}:2380"),
                    cluster: format!("m1=http://{advertised}:2380,m2=http://{usual}:{port}"),
                    extra: vec![
                        runtime.into(),
                        format!("--feature-gates=SetMemberLocalAddr={gate}"),
                    ],
                    ..net.launch(0, &ours(), dir.path())
                };
                let server = Server::launch(launch).expect("it can be started");
                for _ in 0..CONNECTIONS {
                    let accepted = tokio::time::timeout(TIMEOUT, peer.accept()).await;
                    let accepted = accepted.unwrap_or_else(|_| panic!("{}", server.last_words()));
                    let (_, from) = accepted.expect("it listens");
                    assert_eq!(from.ip(), expected, "{runtime}, with the gate {gate}");
                }
            });
        }
    }
}
