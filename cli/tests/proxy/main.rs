//! Proxies in front of a cluster: `etcd gateway` and `etcd grpc-proxy`.

mod backpressure;
mod client;
mod gateway;
mod grpc;
mod leasing;
mod memory;
mod refused;
mod upstream;
mod watches;

use keel_testing::proxy::Proxy;
use std::process::{Command, Output};

mod transcripts {
    keel_testing::transcripts!(super::play);
}

/// Through a proxy a server responds as without one. Clients see the cluster's members, and the
/// server's own limits.
fn play(transcript: &str) {
    let transparent = ["--advertise-client-url=", "--max-send-bytes=16777216"];
    keel_testing::transcripts::play(transcript, &[], |server| {
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &transparent);
        (proxy.endpoint.clone(), proxy)
    });
}

/// The result of an etcdctl command at an endpoint.
fn ctl(endpoint: &str, words: &str) -> Output {
    let mut ctl = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    ctl.args(["--endpoints", endpoint]).args(words.split_whitespace());
    ctl.output().expect("our own tool can be run")
}

/// The output of an etcdctl command that must succeed.
fn ctl_stdout(endpoint: &str, words: &str) -> String {
    let Output { status, stdout, stderr } = ctl(endpoint, words);
    assert!(status.success(), "{words}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).expect("it is text")
}
