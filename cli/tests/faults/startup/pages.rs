//! Health pages and metrics while a member starts, and the clients that come meanwhile.

use crate::{on_each_runtime, waiting};
use keel_storage::DataDir;
use keel_testing::certificates::Authority;
use keel_testing::http::http_get;
use keel_testing::server::{Launch, Server, free_addr};
use keel_testing::tool::Tool;
use keel_testing::wait::TIMEOUT;
use keel_testing::{assert_contains, files};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

const DIRECTORY: &str = "another process uses the data directory";
const PUT: &str = "POST /v3/kv/put HTTP/1.0\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}";

/// How long a client listens to be sure that it hears nothing.
const SILENCE: Duration = Duration::from_millis(100);

fn send<S: Write>(mut stream: S, request: &str) -> S {
    stream.write_all(request.as_bytes()).and_then(|()| stream.flush()).expect("the socket is open");
    stream
}

fn response(mut stream: impl Read) -> String {
    let mut bytes = Vec::new();
    // The text shows whether it has ended too early.
    let _ = stream.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn connect(addr: &str) -> TcpStream {
    let stream = TcpStream::connect(addr).expect("the port accepts connections");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
    stream
}

fn connect_tls(
    addr: &str,
    authority: &Authority,
    protocols: &[&str],
) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority.file()).expect("PEM")).expect("a CA");
    #[expect(deprecated, reason = "it has no post-quantum key exchange")]
    let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    let name = ServerName::try_from("localhost").expect("a name");
    StreamOwned::new(ClientConnection::new(Arc::new(config), name).expect("valid"), connect(addr))
}

fn is_silent(stream: &TcpStream) -> bool {
    stream.set_read_timeout(Some(SILENCE)).expect("the socket is open");
    let silent = stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    stream.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
    silent
}

#[track_caller]
fn assert_alive_and_not_ready<S: Read + Write>(connect: impl Fn() -> S) {
    for (path, status, words) in [
        ("/livez", 200, "ok\n"),
        ("/health?exclude=NOSPACE&serializable=true", 200, "\"health\":\"true\""),
        ("/metrics", 200, "\netcd_server_has_leader 0\n"),
        ("/metrics", 200, ",state=\"unavailable\"} 1\n"),
        ("/readyz", 503, "[-]linearizable_read failed: the member is starting"),
        ("/health", 503, "\"health\":\"false\""),
    ] {
        let page = response(send(connect(), &format!("GET {path} HTTP/1.0\r\n\r\n")));
        assert!(page.starts_with(&format!("HTTP/1.0 {status}")) && page.contains(words), "{page}");
    }
}

#[test]
fn a_member_that_waits_for_its_directory_is_alive_and_serves_its_first_clients_later() {
    on_each_runtime(async |mut launch| {
        let [secure, metrics] = [free_addr(), free_addr()];
        let authority = Authority::new(&launch.dir, "ca");
        let [cert, key] = authority.sign_for("server", 1, &["localhost"]);
        launch.extra.extend([
            format!("--listen-client-urls=http://{},https://{secure}", launch.client),
            format!("--listen-metrics-urls=http://{metrics}"),
            format!("--cert-file={cert}"),
            format!("--key-file={key}"),
        ]);
        let held = DataDir::lock(&launch.data_dir()).expect("nobody has it");
        let mut server = waiting(launch, DIRECTORY).await;
        assert_alive_and_not_ready(|| connect(server.endpoint()));
        assert_alive_and_not_ready(|| connect(&metrics));
        assert_alive_and_not_ready(|| connect_tls(&secure, &authority, &["http/1.1"]));

        let put = send(connect(server.endpoint()), PUT);
        let secure_put = send(connect_tls(&secure, &authority, &[]), PUT);
        let mut grpc = connect_tls(&secure, &authority, &["h2"]);
        grpc.conn.write_tls(&mut grpc.sock).expect("the socket is open");
        let late = connect(server.endpoint());
        assert!(is_silent(&put) && is_silent(&grpc.sock));

        drop(held);
        server.ready().await;
        for answer in [response(put), response(secure_put), response(send(late, PUT))] {
            assert_contains(&answer, "\"revision\"");
        }
        grpc.conn.complete_io(&mut grpc.sock).expect("the handshake goes on");
        assert_eq!(grpc.conn.alpn_protocol(), Some(&b"h2"[..]));
        assert!(http_get(&metrics, "/readyz").is_some_and(|page| page.ends_with("ok\n")));
    });
}

#[test]
fn a_member_without_a_quorum_is_alive_and_scripts_see_when_it_reaches_a_peer() {
    on_each_runtime(async |mut first| {
        let [client, peer] = [free_addr(), free_addr()];
        first.cluster = format!("{},s=http://{peer}", first.cluster);
        let (name, dir) = (String::from("s"), first.dir.join("s"));
        files::create_dir_all(&dir);
        let second = Launch { name, dir, client, peer, ..first.clone() };
        let first = waiting(first, "serving peer traffic").await;
        assert_alive_and_not_ready(|| connect(first.endpoint()));
        let preface = send(connect(first.endpoint()), "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        assert!(is_silent(&preface), "a gRPC client would send it calls");

        let _second =
            waiting(second, "established TCP streaming connection with remote peer").await;
        assert_eq!(preface.peek(&mut [0]).expect("its settings arrive"), 1);
    });
}

/// A Kubernetes Service leads to a pod for some seconds after its member was removed and has started again.
#[test]
fn a_member_that_its_own_list_of_peers_leaves_out_keeps_no_client_waiting() {
    on_each_runtime(async |mut launch| {
        launch.extra.push(format!("--autopilot-peers=http://{}", free_addr()));
        let server = waiting(launch, "is not in --autopilot-peers").await;
        let preface = send(connect(server.endpoint()), "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        let heard = preface.peek(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(heard, Ok(0) | Err(ErrorKind::ConnectionReset)), "{heard:?}");
        assert!(http_get(server.endpoint(), "/livez").is_some_and(|page| page.ends_with("ok\n")));
    });
}

#[test]
fn a_declared_member_keeps_its_clients_while_it_waits_for_its_peers() {
    on_each_runtime(async |mut launch| {
        let peers = format!("--autopilot-peers=http://{},http://{}", launch.peer, free_addr());
        launch.extra.push(peers);
        let server = waiting(launch, "to answer").await;
        let preface = send(connect(server.endpoint()), "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        // Twice as long as a member that is not declared would keep it.
        assert!((0..10).all(|_| is_silent(&preface)), "the client would have to back off");
    });
}

#[test]
fn the_configured_log_has_the_reason_of_each_end() {
    on_each_runtime(async |mut launch| {
        let (data, log) = (launch.data_dir(), launch.dir.join("etcd.log"));
        let last_line = || {
            let text = files::read_to_string(&log);
            text.lines().last().unwrap_or_default().to_owned()
        };
        let outputs = format!("--log-outputs={},stderr", log.display());
        launch.extra.push(outputs.clone());

        Tool::ours("etcd").in_dir(&launch.dir).fails(&[outputs.as_str(), "--runtime=x"]);
        assert!(last_line().contains("unknown runtime"), "{}", last_line());

        let held = DataDir::lock(&data).expect("nobody has it");
        let mut server = waiting(launch.clone(), DIRECTORY).await;
        server.terminate().await;
        assert!(last_line().contains(r#""signal":"terminated""#), "{}", last_line());
        drop(held);

        std::fs::remove_dir_all(&data).and_then(|()| std::fs::write(&data, "")).expect("a file");
        Server::spawn(launch).ended().await;
        let line = last_line();
        assert!(line.contains(r#""level":"fatal""#) && line.contains("/data"), "{line}");
    });
}
