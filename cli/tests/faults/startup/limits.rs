//! Limits of the process that a server is started in.

use crate::on_each_runtime;
use keel_load::http2::Conn;
use keel_load::rpc::call_on;
use keel_testing::calls::sized_put_request;
use keel_testing::server::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// More than the soft limit below, which systemd and container engines set to 1024.
const CLIENTS: usize = 600;

/// Connects, and stays connected once the server has answered.
async fn answered(addr: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr).await.expect("the server listens");
    stream
        .write_all(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n")
        .await
        .expect("the request can be sent");
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.expect("a response arrives");
    assert_eq!(start, *b"HTTP/1.1 200");
    stream
}

#[test]
fn a_low_soft_limit_of_descriptors_leaves_no_client_without_an_answer() {
    keel_process::use_all_descriptors();
    on_each_runtime(async |mut launch| {
        let limited = ["sh", "-c", r#"ulimit -Sn 512 && exec "$0" "$@""#];
        launch.under = limited.map(String::from).to_vec();
        let addr = launch.client.clone();
        let mut server = Server::launch(launch).await;
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(answered(&addr).await);
        }
        server.stop();
    });
}

#[test]
fn leaked_connections_leave_a_member_with_many_shards_the_descriptors_for_its_files() {
    keel_process::use_all_descriptors();
    on_each_runtime(async |launch| {
        let limited = ["sh", "-c", r#"ulimit -n 640 && exec env GOMAXPROCS=127 "$0" "$@""#];
        let server = Server::launch(launch.wrapped_in(&limited)).await;
        let mut writer = Conn::connect(server.endpoint()).await.expect("the server listens");
        let put = sized_put_request("key", 1_000_000);
        call_on(&mut writer, &put).await.expect("the writer is served");
        let mut leaked = Vec::new();
        for _ in 0..CLIENTS {
            leaked.push(TcpStream::connect(server.endpoint()).await.expect("the backlog has room"));
        }
        // These need new segments of the log.
        for _ in 0..32 {
            call_on(&mut writer, &put).await.expect("the writer is still served");
        }
    });
}
