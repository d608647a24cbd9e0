//! Proxies in front of a cluster: `etcd gateway` and `etcd grpc-proxy`.

mod backpressure;
mod client;
mod gateway;
mod grpc;
mod leasing;
mod memory;
mod polling;
mod refused;
mod upstream;
mod watches;

use keel_testing::proxy::Proxy;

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
