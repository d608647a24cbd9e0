//! What a member with default flags refuses to callers that have only reached its ports.

use crate::{assert_has_key, on_each_runtime, with_a_key};
use keel_testing::assert_contains;
use keel_testing::calls::status;
use keel_testing::http::{http_exchange, http_response};

const PAGE: &str = "Origin: http://page.test\r\nUser-Agent: Mozilla/5.0\r\n";
/// Deletes the key `kept`.
const DELETE: &str = r#"{"key":"a2VwdA=="}"#;

fn post(endpoint: &str, path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    let request =
        format!("POST {path} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    http_exchange(endpoint, &request).expect("the member answers with text")
}

#[test]
fn the_peer_port_hands_the_state_to_nobody() {
    on_each_runtime(async |launch| {
        let server = with_a_key(launch).await;
        let ids = status(server.endpoint()).await.header.expect("a header");
        let as_member = format!(
            "X-Etcd-Cluster-ID: {:x}\r\nX-Server-From: {:x}\r\nX-Server-Version: 3.7.5\r\n",
            ids.cluster_id, ids.member_id
        );
        let version = keel_core::storage::state::TRANSFER_VERSION;
        for path in [format!("/keel/state/{version}"), format!("/keel/state/{version}/applied")] {
            assert_contains(&post(server.peer(), &path, &as_member, ""), "404 page not found");
        }
    });
}

#[test]
fn a_web_page_changes_nothing_unless_it_is_listed() {
    on_each_runtime(async |launch| {
        let mut server = with_a_key(launch).await;
        for (endpoint, path) in
            [(server.endpoint(), "/v3/kv/deleterange"), (server.peer(), "/members/promote/1")]
        {
            assert_contains(&post(endpoint, path, PAGE, DELETE), "403 Forbidden");
        }
        let upgrade = format!(
            "GET /v3/kv/deleterange HTTP/1.1\r\nHost: localhost\r\n{PAGE}Connection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        );
        let refusal = http_response(server.endpoint(), &upgrade).expect("the member answers");
        assert_contains(&refusal, "list their origin in --cors");
        assert_has_key(&server);

        server.launch.add_flags(&["--cors=http://page.test:80"]);
        server.restart().await;
        let response = post(server.endpoint(), "/v3/kv/deleterange", PAGE, DELETE);
        assert_contains(&response, r#""deleted":"1""#);
        assert_contains(&response, "access-control-allow-origin: http://page.test\r\n");
    });
}
