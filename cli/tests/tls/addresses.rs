//! All kinds of addresses at which a member can be reached: a port with and without TLS, Unix
//! sockets, and WebSockets on them.

use futures_util::SinkExt;
use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::etcdctl;
use keel_testing::{assert_contains, block_on, ours, runtimes};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_stream::StreamExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// The flags of a server that uses each kind of address.
fn flags(dir: &Path, port: &str, [cert, key]: &[String; 2]) -> Vec<String> {
    let dir = dir.display();
    vec![
        // The certificate of a socket is for the name of its file.
        format!(
            "--listen-client-urls=http://{port},https://{port},unix:{dir}/plain,unixs://{dir}/localhost"
        ),
        format!("--advertise-client-urls=unix://{dir}/plain"),
        format!("--listen-metrics-urls=unix://{dir}/metrics"),
        format!("--listen-peer-urls=unix://{dir}/peer"),
        format!("--initial-advertise-peer-urls=unix://{dir}/peer"),
        format!("--initial-cluster=default=unix://{dir}/peer"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
    ]
}

#[test]
fn a_member_serves_ports_with_and_without_tls_and_sockets() {
    for runtime in runtimes() {
        let home = temp_dir();
        let authority = Authority::new(home.path(), "authority");
        let port = free_addr();
        let flags = flags(home.path(), &port, &authority.sign("server", 1));
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain([runtime]).collect();
        let mut server = Server::spawn_at(&ours(), &flags, &port, "");
        server.ready_blocking();
        let sockets = ["plain", "localhost", "metrics", "peer"].map(|name| home.path().join(name));

        put_at_each_address(home.path(), &port, &authority);

        assert_contains(&page(&sockets[2], "/metrics"), "etcd_server_has_leader 1");
        assert_contains(&page(&sockets[3], "/members"), "/peer\"");

        // The files of a killed server stay, and do not prevent the next start.
        server.kill();
        assert!(sockets.iter().all(|path| path.exists()));
        server.respawn().ready_blocking();
        let page = page(&sockets[0], "/health");
        assert_contains(&page, r#""health":"true""#);
        server.stop_cleanly();
        assert!(!sockets.iter().any(|path| path.exists()));
    }
}

fn put_at_each_address(dir: &Path, port: &str, authority: &Authority) {
    let dir = dir.display();
    for endpoint in [
        format!("http://{port}"),
        format!("https://{port}"),
        format!("unix://{dir}/plain"),
        format!("unix:{dir}/plain"),
        format!("unixs://{dir}/localhost"),
    ] {
        let trust = format!("--cacert={}", authority.file());
        // A certificate would make a plain socket secure, as in etcd.
        let trust = (!endpoint.starts_with("unix:")).then_some(trust.as_str());
        assert_eq!(etcdctl(&endpoint).args("put a b").ok(trust.as_slice()), "OK\n", "{endpoint}");
    }
}

fn page(socket: &Path, path: &str) -> String {
    let mut stream = UnixStream::connect(socket).expect("the server accepts connections");
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the server takes the request");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("the server responds and closes the connection");
    page
}

/// A WebSocket for the call of a path.
async fn websocket(port: &str, path: &str) -> WebSocketStream<TcpStream> {
    let mut stream = TcpStream::connect(port).await.expect("the server accepts connections");
    // The key and its answer are those of RFC 6455.
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: {port}\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.expect("the server takes the request");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.expect("the server responds to the upgrade"));
    }
    let answer = String::from_utf8_lossy(&answer).to_lowercase();
    assert!(answer.starts_with("http/1.1 101 "), "{answer}");
    assert_contains(&answer, "sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n");
    WebSocketStream::from_raw_socket(stream, Role::Client, None).await
}

async fn say(socket: &mut WebSocketStream<TcpStream>, request: &str) {
    socket.send(Message::text(request)).await.expect("the server takes the request");
}

async fn receive(socket: &mut WebSocketStream<TcpStream>) -> String {
    let message = socket.next().await.expect("the stream stays open").expect("the frame is valid");
    message.to_text().expect("the message is text").to_owned()
}

#[test]
fn a_websocket_has_one_json_value_a_frame() {
    for runtime in runtimes() {
        let server = Server::start_with(&ours(), &[runtime]);
        let port = server.endpoint();
        block_on(async {
            watch_a_put(port).await;

            renew_until_a_request_is_too_large(port).await;

            let mut nothing = websocket(port, "/v3/nothing").await;
            say(&mut nothing, "{}").await;
            assert_eq!(receive(&mut nothing).await, r#"{"code":5,"message":"Not Found"}"#);
        });
    }
}

async fn watch_a_put(port: &str) {
    let mut watch = websocket(port, "/v3/watch").await;
    for (key, id) in [("YQ==", None), ("Yg==", Some("1"))] {
        say(&mut watch, &format!(r#"{{"create_request":{{"key":"{key}"}}}}"#)).await;
        let created = receive(&mut watch).await;
        assert!(created.starts_with(r#"{"result":{"header":"#), "{created}");
        assert!(created.ends_with(r#""created":true}}"#), "{created}");
        assert!(id.is_none_or(|_| created.contains(r#""watch_id":"1""#)), "{created}");
    }
    // etcd's proxy never answers calls that do not stream.
    let mut put = websocket(port, "/v3/kv/put").await;
    say(&mut put, r#"{"key":"Yg==","value":"Yw=="}"#).await;
    assert_contains(&receive(&mut put).await, r#""revision":"2""#);
    assert!(matches!(put.next().await, Some(Ok(Message::Close(Some(_))))));
    let event = receive(&mut watch).await;
    assert_contains(&event, r#""events":[{"kv":{"key":"Yg==""#);
}

async fn renew_until_a_request_is_too_large(port: &str) {
    let mut leases = websocket(port, "/v3/lease/keepalive").await;
    for id in ["5", "6"] {
        say(&mut leases, &format!(r#"{{"ID":"{id}"}}"#)).await;
        let kept = receive(&mut leases).await;
        assert!(kept.ends_with(&format!(r#""ID":"{id}"}}}}"#)), "{kept}");
    }
    // The server does not wait for the rest of a request that is too large.
    let _ = leases.send(Message::text("x".repeat(8 << 20))).await;
    assert!(!matches!(leases.next().await, Some(Ok(Message::Text(_)))));
}

#[test]
fn a_large_response_is_one_message_of_a_websocket() {
    let server = Server::start(&ours());
    let (port, value) = (server.endpoint(), "dnZ2".repeat(100_000));
    block_on(async {
        let mut watch = websocket(port, "/v3/watch").await;
        say(&mut watch, r#"{"create_request":{"key":"YQ=="}}"#).await;
        receive(&mut watch).await;
        for value in [&value[..], "dg==", &value[..]] {
            let mut put = websocket(port, "/v3/kv/put").await;
            say(&mut put, &format!(r#"{{"key":"YQ==","value":"{value}"}}"#)).await;
            receive(&mut put).await;
            let mut get = websocket(port, "/v3/kv/range").await;
            say(&mut get, r#"{"key":"YQ=="}"#).await;
            for (socket, path) in
                [(&mut get, "/kvs/0/value"), (&mut watch, "/result/events/0/kv/value")]
            {
                let json: serde_json::Value =
                    serde_json::from_str(&receive(socket).await).expect("the output is JSON");
                assert!(json.pointer(path).is_some_and(|found| found == value), "{path}");
            }
        }
    });
}
