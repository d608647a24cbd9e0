//! What decoders and transports hold is bounded, and unread responses hold up only their own streams.

use crate::neighbours::{FLAGS, metric, txn};
use crate::{connect_with_window, put_sized, with_flags};
use keel_load::http2::dial;
use keel_testing::assert_contains;
use keel_testing::calls::{Rpc, get_request};
use keel_testing::server::Server;
use keel_testing::wait::{TIMEOUT, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::request_op::Request;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Streaming;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};

/// A connection with the windows of the proxy's.
async fn channel(server: &Server) -> Channel {
    let endpoint = Endpoint::new(format!("http://{}", server.endpoint()))
        .expect("the address makes a valid URL");
    let endpoint =
        endpoint.initial_stream_window_size(32 << 10).initial_connection_window_size(1 << 30);
    endpoint.connect().await.expect("the server accepts connections")
}

fn watch(range_end: Vec<u8>) -> impl Stream<Item = pb::WatchRequest> {
    let (key, range_end) = ("w".into(), range_end.into());
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let request_union = Some(RequestUnion::CreateRequest(create));
    tokio_stream::once(pb::WatchRequest { request_union }).chain(tokio_stream::pending())
}

async fn next(stream: &mut Streaming<pb::WatchResponse>) -> pb::WatchResponse {
    match tokio::time::timeout(TIMEOUT, stream.message()).await {
        Ok(Ok(Some(response))) => response,
        other => panic!("expected a response of the watch, but got {other:?}"),
    }
}

/// Makes a JSON call that must have this status, and returns its open connection.
async fn post(server: &Server, path: &str, body: &str, status: &str) -> TcpStream {
    let (mut socket, len) =
        (dial(server.endpoint()).await.expect("the server accepts connections"), body.len());
    let request =
        format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).await.expect("the server takes the request");
    let mut line = String::new();
    BufReader::new(&mut socket).read_line(&mut line).await.expect("a response arrives");
    assert_contains(&line, status);
    socket
}

#[test]
fn idle_http_connections_do_not_keep_the_buffers_of_their_uploads() {
    with_flags(&FLAGS, async |server| {
        let heap = || server.usage().anonymous;
        let (before, no_json, mut idle) = (heap(), "x".repeat(500_000), Vec::new());
        for _ in 0..150 {
            idle.push(post(server, "/v3/kv/put", &no_json, "400").await);
        }
        until("the heap is small", async || heap() < before + (16 << 20)).await;
    });
}

#[test]
fn a_transaction_that_would_outgrow_the_limit_is_not_decoded() {
    with_flags(&FLAGS, async |server| {
        let txn =
            pb::TxnRequest { success: vec![Default::default(); 70_000], ..Default::default() };
        let refusal = KvClient::new(channel(server).await)
            .txn(txn)
            .await
            .expect_err("the request is refused as too large");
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
            WatchClient::new(channel(server).await).send_compressed(Gzip).accept_compressed(Gzip);
        let mut stream =
            client.watch(watch(vec![b'a'; 500_000])).await.expect("the watch stream opens");
        // The range is empty, so no watch counts.
        assert!(next(stream.get_mut()).await.canceled);
        assert!(metric(server, "keel_client_state_bytes", "") > 500_000);
    });
}

#[test]
fn long_headers_count_while_their_call_is_open() {
    with_flags(&FLAGS, async |server| {
        let mut request = tonic::Request::new(watch(Vec::new()));
        request
            .metadata_mut()
            .insert("token", "a".repeat(200_000).parse().expect("the token is ASCII"));
        let _open = WatchClient::new(channel(server).await)
            .watch(request)
            .await
            .expect("the watch stream opens");
        assert!(metric(server, "keel_client_state_bytes", "") > 200_000);
    });
}

#[test]
fn a_watch_goes_on_beside_the_unread_lists_of_its_connection() {
    with_flags(&FLAGS, async |server| {
        put_sized(server, "large", 1_000_000).await;
        let channel = channel(server).await;
        let events = WatchClient::new(channel.clone()).watch(watch(Vec::new())).await;
        let mut events = events.expect("the stream stays open").into_inner();
        assert!(next(&mut events).await.created);
        let mut unread = Vec::new();
        while metric(server, "keel_client_memory_bytes", "") < 12 << 20 {
            assert!(unread.len() < 1000, "the lists do not count");
            let list = get_request("large");
            unread.push(
                KvClient::new(channel.clone())
                    .range_stream(list)
                    .await
                    .expect("the stream of keys opens"),
            );
        }
        put_sized(server, "w", 1).await;
        assert_eq!(next(&mut events).await.events.len(), 1);
    });
}

#[test]
fn a_put_does_not_wait_until_unread_transactions_are_reset() {
    with_flags(&["--memory-limit-bytes=67108864"], async |server| {
        put_sized(server, "k", 25_000).await;
        let get = Request::RequestRange(get_request("k"));
        let (gets, mut unread) = (txn(vec![get; 128]).encode_to_vec(), Vec::new());
        for _ in 0..150 {
            let mut conn = connect_with_window(server, 1024).await;
            conn.call(&pb::TxnRequest::method(), &gets);
            conn.flush().await.expect("the server takes the request");
            unread.push(conn);
        }
        let held_back = |labels| metric(server, "keel_held_back_total{", labels);
        until("they wait", async || held_back(r#"outcome="waited",resource="memory""#) > 30).await;
        put_sized(server, "polite", 200_000).await;
        assert_eq!(held_back("refused"), 0);
    });
}
