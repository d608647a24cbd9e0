//! A client that leaks locks nobody out, although all clients here have one address.

use crate::{connect, put_sized, with_flags};
use keel_load::http2::ConnectionEvent;
use keel_load::rpc::call_on;
use keel_testing::calls::{KeyWatch, Rpc, put_request, watch_request};
use keel_testing::files::temp_dir;
use keel_testing::http::http_get;
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, alone, free_addr};
use keel_testing::{assert_contains, block_on, ours, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

const FEW_DESCRIPTORS: [&str; 3] = ["sh", "-c", r#"ulimit -n 256 && exec "$0" "$@""#];
const NAMED: &str = "this client holds the most";

#[test]
fn leaked_watches_are_refused_and_named_while_those_of_others_are_served() {
    with_flags(&["--memory-limit-bytes=64Mi", "--log-level=warn"], async |server| {
        let mut leaker = connect(server).await;
        let stream = leaker.open(&pb::WatchRequest::method());
        for nth in 0.. {
            leaker.send(stream, &watch_request(&format!("{nth:050000}")).encode_to_vec());
            let Ok(ConnectionEvent::Message(_, response)) = leaker.next().await else {
                panic!("expected a response to watch {nth}")
            };
            if pb::WatchResponse::decode(response).expect("it is a watch response").canceled {
                break;
            }
            assert!(nth < 1300, "the keys alone exceed the limit");
        }
        server.wait_for_log(NAMED).await;
        let key = "k".repeat(50_000);
        let mut other = KeyWatch::create(server.endpoint(), &key).await;
        put_sized(server, &key, 1).await;
        assert_eq!(other.next_response().await.events.len(), 1);
        assert_eq!(server.log().matches(NAMED).count(), 1);
        let metrics = server.page("/metrics");
        assert_contains(&metrics, r#"keel_held_back_client{outcome="refused",resource="memory"}"#);
        assert!(!metrics.contains("127.0.0.1"), "the metrics name a client");
    });
}

/// Leaks more connections than there are descriptors. A watch from before and one from after get their event.
async fn leak_connections(endpoint: &str, server: &Server) -> Vec<KeyWatch> {
    let mut writer = connect(server).await;
    let (mut established, mut leaked) = (KeyWatch::create(endpoint, "k").await, Vec::new());
    for _ in 0..300 {
        leaked.push(KeyWatch::create(endpoint, "l").await);
    }
    let mut newcomer = KeyWatch::create(endpoint, "k").await;
    call_on(&mut writer, &put_request("k", "v")).await.expect("the idle connection has stayed");
    for watch in [&mut established, &mut newcomer] {
        assert_eq!(watch.next_response().await.events.len(), 1);
    }
    leaked
}

#[test]
fn leaked_connections_make_room_for_others_and_for_probes() {
    for runtime in runtimes() {
        block_on(async {
            let (dir, probes) = (temp_dir(), free_addr());
            let flags =
                [runtime, "--log-level=warn", &format!("--listen-metrics-urls=http://{probes}")];
            let launch = alone(&ours(), dir.path(), &flags).wrapped_in(&FEW_DESCRIPTORS);
            let server = Server::launch(launch).await;
            let _leaked = leak_connections(server.endpoint(), &server).await;
            assert_contains(&http_get(&probes, "/livez").expect("the probe is answered"), "200 OK");
            server.wait_for_log(NAMED).await;
        });
    }
}

#[test]
fn leaked_connections_make_room_at_a_proxy_too() {
    with_flags(&[], async |server| {
        let mut limited = keel_testing::command(FEW_DESCRIPTORS[0]);
        limited.args(&FEW_DESCRIPTORS[1..]).arg(ours());
        let proxy = Proxy::start_with(limited, "grpc-proxy", server.endpoint(), &[]);
        let _leaked = leak_connections(&proxy.endpoint, server).await;
        proxy.wait_for_log(NAMED);
    });
}
