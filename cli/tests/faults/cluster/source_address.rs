//! The address from which a member connects to its peers, on a machine that has several.

use keel_testing::files::temp_dir;
use keel_testing::net::{Net, address};
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::TIMEOUT;
use keel_testing::{block_on, ours, runtimes};
use tokio::net::TcpListener;

/// Connections that are looked at: the questions of a start, then streams.
const CONNECTIONS: usize = 4;

#[test]
fn a_gate_makes_it_the_advertised_one() {
    let net = Net::enter(0, 0);
    // The peer is on the same machine, so the kernel would choose the peer's own address.
    let (usual, advertised) = (address(0), address(1));
    Tool::new("ip").ok(&format!("addr add {advertised} dev lo"));
    for runtime in runtimes() {
        for (gate, expected) in [(false, usual), (true, advertised)] {
            let dir = temp_dir();
            block_on(async {
                let peer = TcpListener::bind((usual, 0)).await.expect("there are ports");
                let port = peer.local_addr().expect("the listener has an address").port();
                let mut launch = net.launch(0, &ours(), dir.path());
                launch.peer = format!("{advertised}:2380");
                launch.cluster = format!("m1=http://{advertised}:2380,m2=http://{usual}:{port}");
                launch.add_flags(&[runtime, &format!("--feature-gates=SetMemberLocalAddr={gate}")]);
                let _server = Server::spawn(launch);
                for _ in 0..CONNECTIONS {
                    let accepted = tokio::time::timeout(TIMEOUT, peer.accept()).await;
                    let accepted = accepted.expect("the member connects to its peer");
                    let (_, from) = accepted.expect("the port accepts connections");
                    assert_eq!(from.ip(), expected, "{runtime}, with the gate {gate}");
                }
            });
        }
    }
}
