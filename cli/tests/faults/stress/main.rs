//! A server that clients treat badly continues to serve.

mod buffers;
mod garbage;
mod limit;
mod load;
mod neighbours;
mod ordinary;
mod watches;

use keel_load::http2::{Method, once};
use keel_load::process::Server;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// Runs a test on a server of its own, which must still work afterwards.
fn with_server<F: AsyncFnOnce(&Server)>(test: F) {
    with_flags(&[], test);
}

fn with_flags<F: AsyncFnOnce(&Server)>(flags: &[&str], test: F) {
    let flags: Vec<String> = flags.iter().map(|flag| flag.to_string()).collect();
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let server = Server::start("keel", &ours(), dir.path(), None, &flags).await;
        let server = server.expect("the server starts");
        test(&server).await;
        let all = pb::RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            count_only: true,
            ..Default::default()
        };
        let response = once(&server.addr, &Method::new(RANGE), &all.encode_to_vec()).await;
        pb::RangeResponse::decode(response.expect("it serves")).expect("a range's response");
    });
}
