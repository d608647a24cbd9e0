//! The revisions from which clients resume their watches.

use super::with_both;
use keel_testing::calls::{ask, put};
use keel_testing::proxy::Proxy;
use keel_testing::server::Signal;
use keel_testing::wait::TIMEOUT;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use tokio_stream::StreamExt;
use tonic::Streaming;
use tonic::transport::Endpoint;

fn create(start_revision: i64, progress_notify: bool) -> RequestUnion {
    let key = "key".into();
    RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key,
        start_revision,
        progress_notify,
        ..Default::default()
    })
}

async fn open(
    addr: &str,
    agent: &str,
    requests: Vec<RequestUnion>,
) -> Streaming<pb::WatchResponse> {
    let endpoint =
        Endpoint::from_shared(format!("http://{addr}")).and_then(|it| it.user_agent(agent));
    let requests =
        tokio_stream::iter(requests).map(|it| pb::WatchRequest { request_union: Some(it) });
    let mut client = WatchClient::new(endpoint.expect("it is a URL").connect_lazy());
    client.watch(requests.chain(tokio_stream::pending())).await.expect("it opens").into_inner()
}

/// The watch id and the header's revision of the next response.
async fn next(stream: &mut Streaming<pb::WatchResponse>) -> (i64, i64) {
    let response = tokio::time::timeout(TIMEOUT, stream.message()).await;
    let Ok(Ok(Some(response))) = response else { panic!("expected a response: {response:?}") };
    (response.watch_id, response.header.unwrap_or_default().revision)
}

#[test]
fn a_client_that_resumes_from_the_created_response_skips_nothing() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        put(server.endpoint(), "key", "1").await;
        let now = put(server.endpoint(), "key", "2").await;
        for (agent, start, expected) in [
            ("grpc-node-js/1.14", 2, it.either(1, now)),
            ("grpc-java-netty/1.70", 2, it.either(1, now)),
            ("grpc-node-js/1.14", 0, now),
            ("grpc-node-js/1.14", 99, now),
            ("grpc-go/1.70", 2, now),
        ] {
            let mut stream = open(server.endpoint(), agent, vec![create(start, false)]).await;
            assert_eq!(next(&mut stream).await, (0, expected), "{agent} from {start}");
        }
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        let mut stream = open(&proxy.endpoint, "grpc-node-js/1.14", vec![create(2, false)]).await;
        assert_eq!(next(&mut stream).await, (0, 1), "keel's proxy, in front of either");
    });
}

#[test]
fn a_quiet_watch_is_told_its_progress_at_a_compaction() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        let mut asking = open(addr, "test", vec![create(0, true)]).await;
        let mut plain = open(addr, "test", vec![create(0, false)]).await;
        assert_eq!([next(&mut asking).await, next(&mut plain).await], [(0, 1); 2]);
        put(addr, "other", "1").await;
        let revision = put(addr, "other", "2").await;
        ask(addr, &pb::CompactionRequest { revision, physical: true }).await;
        if it.are_ours() {
            assert_eq!(next(&mut asking).await, (0, revision));
        }
        let event = put(addr, "key", "1").await;
        assert_eq!([next(&mut asking).await, next(&mut plain).await], [(0, event); 2]);
    });
}

#[test]
fn a_watch_from_the_next_revision_gets_an_answer_about_progress() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let requests = vec![create(2, false), progress, create(0, false)];
        let mut stream = open(server.endpoint(), "test", requests).await;
        assert_eq!(next(&mut stream).await, (0, 1));
        assert_eq!(next(&mut stream).await, (it.either(-1, 1), 1));
    });
}

#[test]
fn a_stop_tells_a_quiet_watch_whose_start_is_compacted_where_to_resume() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        let mut old = open(addr, "test", vec![create(0, false)]).await;
        assert_eq!(next(&mut old).await, (0, 1));
        put(addr, "other", "1").await;
        let revision = put(addr, "other", "2").await;
        ask(addr, &pb::CompactionRequest { revision, physical: true }).await;
        let mut new = open(addr, "test", vec![create(0, false)]).await;
        assert_eq!(next(&mut new).await, (0, revision));
        server.signal(Signal::TERM);
        if it.are_ours() {
            assert_eq!(next(&mut old).await, (0, revision));
        }
        assert!(old.message().await.is_err() && new.message().await.is_err());
    });
}
