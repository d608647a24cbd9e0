//! What etcd serves within 128 MB is served, and at a cap only the largest holder is refused.

use crate::neighbours::{FLAGS, metric, responses, txn};
use crate::{connect, put_sized, with_flags};
use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use keel_load::http2::{Conn, ConnectionEvent, dial};
use keel_testing::assert_contains;
use keel_testing::calls::{Rpc, ask, sized_put_request, watch_request};
use keel_testing::cluster::with_cluster;
use keel_testing::open_calls::channel;
use keel_testing::server::Server;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;
use tonic::codec::CompressionEncoding::Gzip;

async fn next<M: Message + Default>(conn: &mut Conn) -> M {
    match conn.next().await.expect("the connection stays open") {
        ConnectionEvent::Message(_, bytes) => {
            M::decode(bytes).expect("the response has the type of its method")
        }
        ConnectionEvent::End(stream) => panic!("stream {stream} has ended"),
    }
}

fn create(key: String) -> Vec<u8> {
    watch_request(&key).encode_to_vec()
}

fn refusals(server: &Server) -> u64 {
    metric(server, "keel_held_back_total{", r#"outcome="refused",resource="memory""#)
}

#[test]
fn idle_watches_up_to_their_cap_take_nothing_from_their_client() {
    with_flags(&FLAGS, async |server| {
        ask(server.endpoint(), &pb::LeaseGrantRequest { id: 7, ttl: 900 }).await;
        let (mut conn, renew) = (connect(server).await, pb::LeaseKeepAliveRequest::method());
        let (renewals, watches) = (conn.open(&renew), conn.open(&pb::WatchRequest::method()));
        watch_up_to_the_cap(&mut conn, watches).await;
        assert!(metric(server, "keel_client_state_bytes", "") > 64 << 20);
        for stream in [renewals, conn.open(&renew)] {
            conn.send(stream, &pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec());
            assert_eq!(next::<pb::LeaseKeepAliveResponse>(&mut conn).await.ttl, 900);
        }
        put_sized(server, &long_key(0), 1_000_000).await;
        assert_eq!(next::<pb::WatchResponse>(&mut conn).await.events.len(), 1);
        let get = pb::RangeRequest { key: long_key(0).into(), ..Default::default() };
        conn.ask(&pb::RangeRequest::method(), &get.encode_to_vec())
            .await
            .expect("the call is served");
    });
}

/// Long keys reach the cap soon.
fn long_key(nth: usize) -> String {
    format!("{nth:010000}")
}

async fn watch_up_to_the_cap(conn: &mut Conn, watches: u32) {
    for nth in 0.. {
        conn.send(watches, &create(long_key(nth)));
        let reason = next::<pb::WatchResponse>(conn).await.cancel_reason;
        if !reason.is_empty() {
            assert_contains(&reason, "too many watches for the memory limit of 128 MiB");
            break;
        }
        assert!(nth < 10_000, "there is no cap");
    }
}

#[test]
fn a_burst_of_transactions_waits_and_leaves_the_watch_stream_alone() {
    with_flags(&FLAGS, async |server| {
        let mut conn = connect(server).await;
        let watches = conn.open(&pb::WatchRequest::method());
        let batch =
            txn((0..100).map(|nth| Request::RequestPut(sized_put_request(&format!("k{nth}"), 1))));
        for nth in 0..400 {
            conn.call(&pb::TxnRequest::method(), &batch.encode_to_vec());
            conn.send(watches, &create(format!("/config/{nth}")));
        }
        let (mut created, mut answered) = (0, 0);
        while created + answered < 800 {
            match conn.next().await.expect("the connection stays open") {
                ConnectionEvent::Message(stream, _) if stream == watches => created += 1,
                ConnectionEvent::Message(..) => {}
                ConnectionEvent::End(stream) if stream == watches => panic!("it is reset"),
                ConnectionEvent::End(_) => answered += 1,
            }
        }
        server.wait_for_page("/metrics", "\netcd_mvcc_put_total 40000\n").await;
        assert_eq!(refusals(server), 0);
    });
}

/// A put of three quarters of so many bytes.
fn json_put(bytes: usize) -> String {
    format!(r#"{{"key":"aw==","value":"{}"}}"#, "A".repeat(bytes))
}

fn http_put(bytes: usize) -> Vec<u8> {
    let (head, body) =
        ("POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nConnection: close", json_put(bytes));
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
}

async fn finish_http(mut socket: TcpStream, rest: &[u8]) {
    socket.write_all(rest).await.expect("the server takes the request");
    let mut response = String::new();
    socket
        .read_to_string(&mut response)
        .await
        .expect("the server responds and closes the connection");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn slow_uploads_neither_delay_a_fast_one_nor_fail() {
    with_flags(&FLAGS, async |server| {
        let (grpc, json) = (sized_put_request("k", 1_000_000), http_put(1_000_000));
        let mut slow = Vec::new();
        for _ in 0..16 {
            // It sends its first window, and the rest when it is read from.
            let mut conn = connect(server).await;
            conn.call(&pb::PutRequest::method(), &grpc.encode_to_vec());
            conn.flush().await.expect("the server takes the request");
            let mut socket = dial(server.endpoint()).await.expect("the server accepts connections");
            socket.write_all(&json[..50_000]).await.expect("the server takes the request");
            slow.push((conn, socket));
        }
        ask(server.endpoint(), &grpc).await;
        assert_eq!(metric(server, "keel_held_back_total{", "memory"), 0);
        for (mut conn, socket) in slow {
            assert_eq!(responses(&mut conn, 1).await.len(), 1);
            finish_http(socket, &json[50_000..]).await;
        }
    });
}

async fn websocket_for_put(mut socket: TcpStream) -> WebSocketStream<TcpStream> {
    let head = "GET /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.write_all(head.as_bytes()).await.expect("the server takes the request");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(socket.read_u8().await.expect("the server responds to the upgrade"));
    }
    WebSocketStream::from_raw_socket(socket, Role::Client, None).await
}

#[test]
fn json_and_websocket_puts_beyond_the_budget_are_all_served() {
    with_flags(&["--memory-limit-bytes=67108864"], async |server| {
        let request = http_put(600_000);
        let socket =
            async || dial(server.endpoint()).await.expect("the server accepts connections");
        let over_http = async |_| finish_http(socket().await, &request).await;
        let over_websocket = async |_| {
            let mut socket = websocket_for_put(socket().await).await;
            socket.send(json_put(600_000).into()).await.expect("the server takes the request");
            let response =
                socket.next().await.expect("a response arrives").expect("the stream stays open");
            assert!(response.to_string().contains("revision"), "{response}");
        };
        tokio::join!(join_all((0..20).map(over_http)), join_all((0..10).map(over_websocket)));
        assert_eq!(refusals(server), 0);
    });
}

#[test]
fn a_deletion_is_answered_although_its_response_is_too_large_to_compress() {
    with_flags(&FLAGS, async |server| {
        for nth in 0..20 {
            put_sized(server, &format!("a/{nth}"), 1_000_000).await;
        }
        let channel = channel(server.endpoint()).await;
        let client = pb::kv_client::KvClient::new(channel).max_decoding_message_size(usize::MAX);
        let all =
            pb::DeleteRangeRequest { key: "a/".into(), range_end: "a0".into(), prev_kv: true };
        let deleted = client.send_compressed(Gzip).accept_compressed(Gzip).delete_range(all).await;
        assert_eq!(deleted.expect("the deletion is answered").into_inner().prev_kvs.len(), 20);
    });
}

#[test]
fn a_follower_lists_all_keys_of_a_large_lease() {
    with_cluster(2, &[], async |cluster| {
        ask(cluster.addr(0), &pb::LeaseGrantRequest { id: 7, ttl: 900 }).await;
        for nth in 0..17 {
            let key = format!("{nth}{}", "k".repeat(1 << 20));
            ask(cluster.addr(0), &pb::PutRequest { lease: 7, ..sized_put_request(&key, 0) }).await;
        }
        let follower = cluster.addr(1 - cluster.leader().await);
        let life = ask(follower, &pb::LeaseTimeToLiveRequest { id: 7, keys: true }).await;
        assert_eq!(life.keys.len(), 17);
    });
}
