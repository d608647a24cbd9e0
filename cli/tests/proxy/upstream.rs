//! Connections to a member that break or hang.

use crate::client::{MB, Watches, connect, prefix, put};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use keel_testing::calls::{Rpc, ask, range_request};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::wait::TIMEOUT;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use std::future::poll_fn;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Code, Status};

/// A member with eight keys of a megabyte that begin with `a`, and a proxy.
async fn filled() -> (Server, Proxy) {
    let server = Server::start(&ours());
    for nth in 0..8 {
        put(server.endpoint(), &format!("a{nth}"), MB).await;
    }
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    (server, proxy)
}

/// Makes a call, and returns the response once it has begun.
async fn begin<R: Rpc>(proxy: &Proxy, message: R) -> Body {
    let len = u8::try_from(message.encoded_len()).expect("the number fits its type");
    let framed = Bytes::from([vec![0, 0, 0, 0, len], message.encode_to_vec()].concat());
    let request = http::Request::post(R::PATH)
        .header("content-type", "application/grpc")
        .body(Body::new(Full::new(framed)));
    let mut channel = connect(&proxy.endpoint).await;
    poll_fn(|cx| channel.poll_ready(cx)).await.expect("the connection stays open");
    channel
        .call(request.expect("the request is valid"))
        .await
        .expect("a response arrives")
        .into_body()
}

/// Clients repeat any call whose stream is refused.
#[test]
fn a_cut_list_is_refused_and_a_cut_response_to_a_write_is_not() {
    block_on(async {
        let (mut server, proxy) = filled().await;
        let range = range_request("a", "b");
        let list = begin(&proxy, range).await;
        let delete =
            pb::DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: true };
        let deleted = begin(&proxy, delete).await;
        server.kill();
        let reset = list.collect().await.map(drop).expect_err("the stream is reset");
        assert!(format!("{reset:?}").contains("REFUSED_STREAM"), "{reset:?}");
        let deleted = deleted.collect().await.expect("the stream is not reset");
        let status = deleted.trailers().and_then(Status::from_header_map);
        assert_eq!(status.map(|status| status.code()), Some(Code::Unavailable));
    });
}

#[test]
fn a_stream_that_breaks_between_fragments_ends_and_repeats_none() {
    block_on(async {
        let (mut server, proxy) = filled().await;
        let request = pb::WatchCreateRequest { fragment: true, prev_kv: true, ..prefix("a") };
        let mut client = Watches::of(&proxy.endpoint, request).await;
        server.ctl().ok("del a b");
        let mut next = client.next().await;
        server.revive().await;
        let mut keys = Vec::new();
        while let Ok(response) = next {
            assert!(response.fragment);
            keys.extend(response.events.into_iter().flat_map(|it| it.kv).map(|kv| kv.key));
            next = client.next().await;
        }
        assert!(!keys.is_empty() && keys.is_sorted_by(|a, b| a < b), "{keys:?}");
        assert_eq!(next.map_err(|status| status.code()), Err(Code::Unavailable));
    });
}

#[test]
fn watches_resume_after_their_last_event_or_progress_and_tell_progress_without_a_write() {
    block_on(async {
        let (mut server, proxy) = filled().await;
        let mut idle = Watches::of(&proxy.endpoint, prefix("idle")).await;
        let mut progress = async || {
            idle.request_progress();
            let response = idle.next().await.expect("the watch stream stays open");
            (response.watch_id, response.header.expect("a response has a header").revision)
        };
        let history = pb::WatchCreateRequest { start_revision: 2, ..prefix("a") };
        let mut slow = Watches::of(&proxy.endpoint, history).await;
        let mut revisions = slow.revisions(1).await;
        server.revive().await;
        revisions.extend(slow.revisions(8 - revisions.len()).await);
        assert_eq!(revisions, Vec::from_iter(2..10));

        for words in ["put b 1", "put b 2"] {
            server.ctl().ok(words);
        }
        assert_eq!(progress().await, (-1, 11));
        server.ctl().ok("compact 11");
        server.revive().await;
        assert_eq!(progress().await, (-1, 11));
    });
}

#[test]
fn renewals_and_watches_go_on_while_the_connection_for_calls_hangs() {
    block_on(async {
        let server = Server::start(&ours());
        let relay = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let proxy = Proxy::start(
            "grpc-proxy",
            &relay.local_addr().expect("the socket has an address").to_string(),
            &[],
        );
        let mut leases = LeaseClient::new(connect(&proxy.endpoint).await);
        let mut hanging = Vec::new();
        let grant = leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 });
        relaying(&relay, &server, &mut hanging, grant).await.expect("the lease is granted");
        let _watch =
            relaying(&relay, &server, &mut hanging, Watches::of(&proxy.endpoint, prefix("a")))
                .await;
        let renewal = async {
            let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
            leases.lease_keep_alive(request).await?.into_inner().message().await
        };
        let renewed =
            relaying(&relay, &server, &mut hanging, renewal).await.expect("the lease is renewed");
        assert_eq!(renewed.map(|it| it.ttl), Some(600));
    });
}

/// Forwards one new connection until a call is done, and then leaves it hanging.
async fn relaying<T>(
    relay: &TcpListener,
    server: &Server,
    hanging: &mut Vec<[TcpStream; 2]>,
    call: impl Future<Output = T>,
) -> T {
    let forward = async {
        hanging.push([relay.accept().await?.0, TcpStream::connect(server.endpoint()).await?]);
        let [proxy, member] = hanging.last_mut().expect("the connection was just added");
        copy_bidirectional(proxy, member).await
    };
    tokio::select! {
        result = call => result,
        end = tokio::time::timeout(TIMEOUT, forward) => panic!("the call has no connection of its own: {end:?}"),
    }
}

#[test]
fn a_watch_whose_token_a_restart_has_ended_is_told_to_reconnect() {
    block_on(async {
        let mut server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        for words in ["user add root:p", "user grant-role root root", "auth enable"] {
            server.ctl().ok(words);
        }
        let root = pb::AuthenticateRequest { name: "root".into(), password: "p".into() };
        let token = ask(server.endpoint(), &root).await.token;
        let mut watches = Watches::open(&proxy.endpoint, Some(&token)).await;
        watches.create(prefix("a")).await.expect("the watch is accepted");
        server.restart().await;
        let end = watches.next().await.expect_err("the stream ends, and cancels no watch");
        assert_eq!(end.code(), Code::Unavailable);
    });
}
