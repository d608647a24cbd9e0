//! What decoders and transports hold is bounded, and unread responses hold up only their own streams.

use crate::neighbours::{FLAGS, PUT, TXN, call, metric, put, txn};
use crate::with_flags;
use keel_load::http2::{Conn, Method, dial};
use keel_load::process::Server;
use keel_testing::calls::{TIMEOUT, wait_until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::request_op::Request;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_stream::{Stream, StreamExt};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};

/// A connection with the windows of the proxy's.
async fn connect(server: &Server) -> Channel {
    let endpoint = Endpoint::new(format!("http://{}", server.addr)).expect("a URL");
    let endpoint =
        endpoint.initial_stream_window_size(32 << 10).initial_connection_window_size(1 << 30);
    endpoint.connect().await.expect("a connection")
}

fn watch(range_end: Vec<u8>) -> impl Stream<Item = pb::WatchRequest> {
    let (key, range_end) = ("w".into(), range_end.into());
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let request_union = Some(RequestUnion::CreateRequest(create));
    tokio_stream::once(pb::WatchRequest { request_union }).chain(tokio_stream::pending())
}

/// Makes a JSON call that must have this status, and returns its open connection.
async fn post(server: &Server, path: &str, body: &str, status: &str) -> TcpStream {
    let (mut socket, len) = (dial(&server.addr).await.expect("a connection"), body.len());
    let request =
        format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).await.expect("it is open");
    let mut line = String::new();
    BufReader::new(&mut socket).read_line(&mut line).await.expect("a response");
    assert!(line.contains(status), "{line}");
    socket
}

#[test]
fn idle_http_connections_do_not_keep_the_buffers_of_their_uploads() {
    with_flags(&FLAGS, async |server| {
        let heap = || server.usage().expect("it lives").anonymous;
        let (before, no_json, mut idle) = (heap(), "x".repeat(500_000), Vec::new());
        for _ in 0..150 {
            idle.push(post(server, "/v3/kv/put", &no_json, "400").await);
        }
        wait_until("the heap is small", || heap() < before + (16 << 20)).await;
    });
}

#[test]
fn a_transaction_that_would_outgrow_the_limit_is_not_decoded() {
    with_flags(&FLAGS, async |server| {
        let txn =
            pb::TxnRequest { success: vec![Default::default(); 70_000], ..Default::default() };
        let refusal = KvClient::new(connect(server).await).txn(txn).await.expect_err("too large");
        assert!(
            refusal.message().contains("too many operations for the memory limit"),
            "{refusal}"
        );
        let json = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(140_000));
        post(server, "/v3/kv/txn", &json, "429").await;
    });
}

#[test]
fn a_compressed_request_of_a_stream_counts_as_inflated() {
    with_flags(&FLAGS, async |server| {
        let mut client =
            WatchClient::new(connect(server).await).send_compressed(Gzip).accept_compressed(Gzip);
        let mut stream = client.watch(watch(vec![b'a'; 500_000])).await.expect("it is open");
        // The range is empty, so no watch counts.
        assert!(
            stream.get_mut().message().await.expect("it is open").expect("a response").canceled
        );
        assert!(metric(server, "keel_client_state_bytes", "") > 500_000);
    });
}

#[test]
fn long_headers_count_while_their_call_is_open() {
    with_flags(&FLAGS, async |server| {
        let mut request = tonic::Request::new(watch(Vec::new()));
        request.metadata_mut().insert("token", "a".repeat(200_000).parse().expect("it is ASCII"));
        let _open =
            WatchClient::new(connect(server).await).watch(request).await.expect("it begins");
        assert!(metric(server, "keel_client_state_bytes", "") > 200_000);
    });
}

#[test]
fn a_watch_goes_on_beside_the_unread_lists_of_its_connection() {
    with_flags(&FLAGS, async |server| {
        call(server, PUT, &put("large".into(), 1_000_000)).await;
        let channel = connect(server).await;
        let events = WatchClient::new(channel.clone()).watch(watch(Vec::new())).await;
        let mut events = events.expect("it is open").into_inner();
        assert!(events.message().await.expect("it is open").expect("a response").created);
        let mut unread = Vec::new();
        while metric(server, "keel_client_memory_bytes", "") < 12 << 20 {
            assert!(unread.len() < 1000, "the lists do not count");
            let list = pb::RangeRequest { key: "large".into(), ..Default::default() };
            unread
                .push(KvClient::new(channel.clone()).range_stream(list).await.expect("it begins"));
        }
        call(server, PUT, &put("w".into(), 1)).await;
        let response = tokio::time::timeout(TIMEOUT, events.message()).await.expect("it arrives");
        assert_eq!(response.expect("it is open").expect("a response").events.len(), 1);
    });
}

#[test]
fn a_put_does_not_wait_until_unread_transactions_are_reset() {
    with_flags(&["--memory-limit-bytes=67108864"], async |server| {
        call(server, PUT, &put("k".into(), 25_000)).await;
        let get = Request::RequestRange(pb::RangeRequest { key: "k".into(), ..Default::default() });
        let (gets, mut unread) = (txn(vec![get; 128]).encode_to_vec(), Vec::new());
        for _ in 0..150 {
            let mut conn = Conn::with_receive_window(&server.addr, 1024).await.expect("it serves");
            conn.call(&Method::new(TXN), &gets);
            conn.flush().await.expect("it is open");
            unread.push(conn);
        }
        let held_back = |labels| metric(server, "keel_held_back_total{", labels);
        wait_until("they wait", || held_back(r#"outcome="waited",resource="memory""#) > 30).await;
        call(server, PUT, &put("polite".into(), 200_000)).await;
        assert_eq!(held_back("refused"), 0);
    });
}
