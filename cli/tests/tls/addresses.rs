//! All kinds of addresses at which a member can be reached: a port with and without TLS, Unix
//! sockets, and WebSockets on them.

use crate::{ctl, dir};
use futures_util::SinkExt;
use keel_testing::certificates::Authority;
use keel_testing::server::{Server, free_addr};
use keel_testing::{block_on, ours, runtimes};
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
        let home = dir();
        let authority = Authority::new(home.path(), "authority");
        let port = free_addr();
        let flags = flags(home.path(), &port, &authority.sign("server", 1));
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain([runtime]).collect();
        let mut server = Server::start_at(&ours(), &flags, &port, "");
        server.wait_until_healthy().expect("it serves");
        let sockets = ["plain", "localhost", "metrics", "peer"].map(|name| home.path().join(name));
        let put_everywhere = || {
            let dir = home.path().display();
            for endpoint in [
                format!("http://{port}"),
                format!("https://{port}"),
                format!("unix://{dir}/plain"),
                format!("unix:{dir}/plain"),
                format!("unixs://{dir}/localhost"),
            ] {
                let endpoints = format!("--endpoints={endpoint}");
                let trust = format!("--cacert={}", authority.file());
                // A certificate would make a plain socket secure, as in etcd.
                let trust = (!endpoint.starts_with("unix:")).then_some(trust.as_str());
                let words = [endpoints.as_str(), "put", "a", "b"];
                let done = ctl(&words.into_iter().chain(trust).collect::<Vec<_>>());
                assert_eq!(done.stdout, b"OK\n", "{endpoint}: {done:?} {}", server.log());
            }
        };
        put_everywhere();
        assert!(page(&sockets[2], "/metrics").contains("etcd_server_has_leader 1"));
        assert!(page(&sockets[3], "/members").contains("/peer\""));

        // The files of a killed server stay, and do not prevent the next start.
        server.kill();
        assert!(sockets.iter().all(|path| path.exists()));
        server.restart();
        let page = page(&sockets[0], "/health");
        assert!(page.contains(r#""health":"true""#), "{page}");
        assert!(server.stop(), "{}", server.log());
        assert!(!sockets.iter().any(|path| path.exists()));
    }
}

fn page(socket: &Path, path: &str) -> String {
    let mut stream = UnixStream::connect(socket).expect("it listens");
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("it reads");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("it answers, and closes in order");
    page
}

/// A WebSocket for the call of a path.
async fn websocket(port: &str, path: &str) -> WebSocketStream<TcpStream> {
    let mut stream = TcpStream::connect(port).await.expect("it listens");
    // The key and its answer are those of RFC 6455.
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: {port}\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.expect("it answers"));
    }
    let answer = String::from_utf8_lossy(&answer).to_lowercase();
    assert!(answer.starts_with("http/1.1 101 "), "{answer}");
    assert!(answer.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"), "{answer}");
    WebSocketStream::from_raw_socket(stream, Role::Client, None).await
}

async fn say(socket: &mut WebSocketStream<TcpStream>, request: &str) {
    socket.send(Message::text(request)).await.expect("it is open");
}

async fn receive(socket: &mut WebSocketStream<TcpStream>) -> String {
    let message = socket.next().await.expect("it is open").expect("it is a message");
    message.to_text().expect("it is text").to_owned()
}

#[test]
fn a_websocket_has_one_json_value_a_frame() {
    for runtime in runtimes() {
        let server = Server::start_with(&ours(), &[runtime]);
        let port = server.endpoint();
        block_on(async {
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
            assert!(receive(&mut put).await.contains(r#""revision":"2""#));
            assert!(matches!(put.next().await, Some(Ok(Message::Close(Some(_))))));
            let event = receive(&mut watch).await;
            assert!(event.contains(r#""events":[{"kv":{"key":"Yg==""#), "{event}");

            let mut leases = websocket(port, "/v3/lease/keepalive").await;
            for id in ["5", "6"] {
                say(&mut leases, &format!(r#"{{"ID":"{id}"}}"#)).await;
                let kept = receive(&mut leases).await;
                assert!(kept.ends_with(&format!(r#""ID":"{id}"}}}}"#)), "{kept}");
            }
            // The server does not wait for the rest of a request that is too large.
            let _ = leases.send(Message::text("x".repeat(8 << 20))).await;
            assert!(!matches!(leases.next().await, Some(Ok(Message::Text(_)))));

            let mut nothing = websocket(port, "/v3/nothing").await;
            say(&mut nothing, "{}").await;
            assert_eq!(receive(&mut nothing).await, r#"{"code":5,"message":"Not Found"}"#);
        });
    }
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
                    serde_json::from_str(&receive(socket).await).expect("one value");
                assert!(json.pointer(path).is_some_and(|found| found == value), "{path}");
            }
        }
    });
}
