//! Proxies in front of a server: etcd's with keel's server, and keel's with etcd's.

use crate::clients::walk;
use crate::{UNSYNCED, with_pair, with_peers};
use keel_testing::open_calls::{Calls, channel, hold, open_streams, wait_for_keys, waiting_calls};
use keel_testing::ours;
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::Tool;
use std::path::Path;
use tonic::Code;

#[test]
fn a_proxy_of_either_stands_before_a_server_of_either() {
    with_pair(async |peers, pair| {
        let ours = &ours();
        for (program, addr) in [(&peers.etcd, pair.ours.endpoint()), (ours, pair.theirs.endpoint())]
        {
            let proxy = Proxy::start_program(program, "grpc-proxy", addr, &[]);
            let gateway = Proxy::start_program(program, "gateway", &proxy.endpoint, &[]);
            walk(&peers.etcdctl, &gateway.endpoint);
        }
    });
}

#[test]
fn leasing_proxies_of_both_kinds_take_keys_from_each_other() {
    with_peers(async |peers| {
        let server = Server::start_with(&ours(), &UNSYNCED);
        let (addr, flags) = (server.endpoint(), ["--experimental-leasing-prefix=owners/"]);
        let proxies = [&ours(), &peers.etcd]
            .map(|program| Proxy::start_program(program, "grpc-proxy", addr, &flags));
        proxies[0].wait_for_log("began a leasing session");
        let [cluster, ours, theirs] = [addr, &proxies[0].endpoint, &proxies[1].endpoint]
            .map(|addr| Tool::new(&peers.etcdctl).endpoints(addr));
        for (key, owner, writer) in [("a", &ours, &theirs), ("b", &theirs, &ours)] {
            writer.ok(&["put", key, "old"]);
            assert_eq!(owner.ok(&["get", key, "--print-value-only"]), "old\n");
            assert_ne!(cluster.ok(&["get", &format!("owners/{key}")]), "", "{key} has no owner");
            writer.ok(&["put", key, "new"]);
            assert_eq!(owner.ok(&["get", key, "--print-value-only"]), "new\n");
        }
    });
}

/// Calls that a proxy continues at another member, or at the same one after a restart.
const CONTINUED: [&str; 2] = ["a watch", "renewals"];

/// Opens calls through a proxy, and stops the only member behind it.
async fn stop_behind(proxy: &Path, server: &Server) {
    hold(server.endpoint()).await;
    let proxy = Proxy::start_program(proxy, "grpc-proxy", server.endpoint(), &[]);
    let channel = channel(&proxy.endpoint).await;
    let mut calls = open_streams(&channel);
    // etcd has no such service behind its proxy.
    calls.retain(|(name, _)| *name != "a watch of the health");
    calls.extend(waiting_calls(&channel));
    wait_for_keys(server.endpoint(), 6).await;
    server.signal(Signal::TERM);
    let (continued, ending): (Calls, Calls) =
        calls.into_iter().partition(|(name, _)| CONTINUED.contains(name));
    for (name, call) in ending {
        assert_eq!(
            call.await.expect("the call ends with a status").code(),
            Code::Unavailable,
            "{name}"
        );
    }
    for (name, call) in continued {
        assert!(!call.is_finished(), "{name} has ended");
    }
}

#[test]
fn calls_through_a_proxy_end_or_go_on_as_with_etcds_when_a_member_stops() {
    with_pair(async |peers, pair| {
        let ours = ours();
        tokio::join!(stop_behind(&ours, &pair.ours), stop_behind(&peers.etcd, &pair.theirs));
    });
}
