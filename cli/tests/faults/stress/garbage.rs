//! Whatever bytes arrive on the client port, each call gets a response and the server continues;
//! whatever a configuration file contains, it is accepted, or rejected in one line.
//!
//! The seed is fixed, so that a failure can be reproduced.

use crate::{connect, with_server};
use keel_core::basics::Rng;
use keel_load::http2::{ConnectionEvent, Method};
use keel_process::parser::flags::flags;
use keel_process::parser::{Invocation, Settings, config};
use keel_sim::internal::decoders::{changed, requests};
use keel_sim::internal::random::Random;
use keel_testing::calls::Rpc;
use keel_testing::files::{self, temp_dir};
use keel_wire::messages::pb::etcdserverpb as pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Number of mutations of each request.
const MUTATIONS: usize = 300;
/// Number of connections that send garbage.
const NONSENSE: usize = 400;
/// Number of changed configuration files.
const FILES: usize = 3_000;
const SEED: u64 = 7;
/// Calls that end only when the client ends them, or that could leave the member without a
/// majority.
const LEFT_OUT: [&str; 4] = ["Health/Watch", "Election/", "Lock/", "Cluster/Member"];

#[test]
fn every_mutated_request_is_answered() {
    with_server(async |server| {
        let mut random = Random::stream(SEED, "changes");
        let stays = |path: &str| !LEFT_OUT.iter().any(|left_out| path.contains(left_out));
        for (path, sample) in requests().into_iter().filter(|(path, _)| stays(path)) {
            let method = Method::new(path);
            let mut conn = connect(server).await;
            for _ in 0..MUTATIONS {
                let bytes = changed(&sample, &mut random);
                let mut stream = conn.call(&method, &bytes);
                if path.ends_with("/Watch") {
                    // A watch continues: another call shows that its request was handled.
                    stream = conn.call(&pb::RangeRequest::method(), &[]);
                }
                loop {
                    let event = conn.next().await.expect("the connection stays open");
                    if matches!(event, ConnectionEvent::End(ended) if ended == stream) {
                        break;
                    }
                }
            }
        }
    });
}

#[test]
fn nonsense_on_a_connection_harms_nobody_else() {
    with_server(async |server| {
        let mut rng = Rng::new(SEED);
        for _ in 0..NONSENSE {
            let mut socket = TcpStream::connect(server.endpoint())
                .await
                .expect("the server accepts connections");
            // The server may close the connection before everything is written.
            let _ = socket.write_all(&nonsense(&mut rng)).await;
            let _ = socket.shutdown().await;
            // It may respond and close, or reset the connection; what it sends does not matter.
            let _ = socket.read_to_end(&mut Vec::new()).await;
        }
    });
}

#[test]
fn a_changed_configuration_file_is_followed_or_refused_in_one_line() {
    let dir = temp_dir();
    let path = dir.path().join("etcd.yaml");
    let argument = format!("--config-file={}", path.display());
    // The other flags of an archive need its URL, and a changed one could name any directory.
    let lines =
        flags().filter(|flag| !flag.default.is_empty() && !flag.name.starts_with("archive-"));
    let mut whole: String =
        lines.map(|flag| format!("{}: {:?}\n", flag.name, flag.default)).collect();
    // A recorder size without a directory would be rejected.
    whole.push_str("recorder-dir: recording\n");
    let mut random = Random::stream(SEED, "changes");
    let mut followed = 0;
    for _ in 0..FILES {
        files::write(&path, changed(whole.as_bytes(), &mut random));
        let read = Settings::read([&argument], []);
        match read.and_then(|wanted| match wanted {
            Invocation::Serve(settings) => config(&settings),
            other => panic!("a file asks for {other:?}"),
        }) {
            Ok(_) => followed += 1,
            Err(refused) => assert_eq!(refused.line.lines().count(), 1, "{}", refused.line),
        }
    }
    assert!((FILES / 20..FILES).contains(&followed), "{followed} of {FILES} were followed");
}

/// The bytes for a connection: frames of any kind with any flags, wrong lengths, or noise.
fn nonsense(rng: &mut Rng) -> Vec<u8> {
    let mut out = match rng.below(4) {
        0 => Vec::new(),
        1 => b"GET /health HTTP/1.1\r\n".to_vec(),
        _ => b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec(),
    };
    for _ in 0..rng.below(20) {
        let len = rng.below(40) as usize;
        let declared_len = if rng.below(8) == 0 { rng.below(1 << 24) as usize } else { len };
        out.extend(&(declared_len as u32).to_be_bytes()[1..]);
        out.push(rng.below(11) as u8);
        out.push(rng.below(256) as u8);
        out.extend((rng.below(6) as u32).to_be_bytes());
        out.extend((0..len).map(|_| rng.below(256) as u8));
    }
    out
}
