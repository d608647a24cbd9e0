//! What a trace collector receives about calls (`--enable-distributed-tracing`): the same from both
//! servers.

use crate::{start, with_peers};
use keel_testing::calls::put_request;
use keel_testing::collector::{Collector, describe};
use keel_testing::files::temp_dir;
use keel_testing::open_calls::channel;
use keel_testing::ours;
use keel_testing::wait::{such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use opentelemetry_proto::tonic::trace::v1::Span;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::request_op::Request as Op;
use pb::watch_client::WatchClient;
use std::path::Path;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Number of spans of the calls below.
const SPANS: usize = 25;

/// A request that belongs to an existing trace.
fn traced<T>(number: u8, message: T) -> Request<T> {
    let [trace, span] = [16, 8].map(|len| format!("{number:02x}").repeat(len));
    let parent = format!("00-{trace}-{span}-01");
    let mut request = Request::new(message);
    request.metadata_mut().insert("traceparent", parent.parse().expect("a trace parent is ASCII"));
    request
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Makes each call whose span has attributes of its own, and one whose span has none.
async fn call_all(channel: &Channel) -> Result<(), Status> {
    let mut kv = KvClient::new(channel.clone());
    let range =
        pb::RangeRequest { key: "a".into(), range_end: "b".into(), limit: 3, ..Default::default() };
    kv.put(traced(1, put_request("a", "1"))).await?;
    kv.range(traced(2, range.clone())).await?;
    let early = pb::RangeRequest { revision: 99, ..range.clone() };
    let refused = kv.range(traced(3, early)).await.expect_err("a future revision is refused");
    assert_eq!(refused.code(), Code::OutOfRange);
    kv.range_stream(traced(4, range.clone())).await?.into_inner().message().await?;
    let put = |key| op(Op::RequestPut(put_request(key, "2")));
    let write = pb::TxnRequest {
        compare: vec![pb::Compare { key: "a".into(), ..Default::default() }],
        success: vec![put("c")],
        failure: vec![put("d"), put("e")],
    };
    kv.txn(traced(5, write)).await?;
    let read = pb::TxnRequest { success: vec![op(Op::RequestRange(range))], ..Default::default() };
    kv.txn(traced(6, read)).await?;
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    kv.delete_range(traced(7, delete)).await?;
    kv.compact(traced(8, pb::CompactionRequest { revision: 2, physical: true })).await?;

    let mut lease = LeaseClient::new(channel.clone());
    lease.lease_grant(traced(9, pb::LeaseGrantRequest { id: 7, ttl: 60 })).await?;
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let mut renewed = lease.lease_keep_alive(traced(10, renewal)).await?.into_inner();
    while renewed.message().await?.is_some() {}
    lease.lease_leases(traced(11, pb::LeaseLeasesRequest {})).await?;
    lease.lease_revoke(traced(12, pb::LeaseRevokeRequest { id: 7 })).await?;

    let create = pb::WatchCreateRequest {
        key: "w".into(),
        start_revision: 5,
        prev_kv: true,
        ..Default::default()
    };
    let create = pb::watch_request::RequestUnion::CreateRequest(create);
    let create = tokio_stream::once(pb::WatchRequest { request_union: Some(create) });
    let mut watch = WatchClient::new(channel.clone());
    watch.watch(traced(13, create)).await?.into_inner().message().await?;
    Ok(())
}

/// Spans in readable form, one per line, each after the name of its parent.
fn picture(spans: &[(String, Span)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (sender, span) in spans {
        let above = spans.iter().find(|(_, one)| one.span_id == span.parent_span_id);
        let above = above.map_or("somebody's", |(_, one)| one.name.as_str());
        let (trace, name, kind) = (span.trace_id[0], &span.name, span.kind);
        let events: Vec<_> = span.events.iter().map(|event| event.name.as_str()).collect();
        let status = span.status.as_ref().map_or(0, |status| status.code);
        let about = describe(&span.attributes);
        // The port differs each time.
        let about: Vec<_> =
            about.split(' ').filter(|word| !word.starts_with("server.port=")).collect();
        let about = about.join(" ");
        lines.push(format!(
            "{trace} {sender}: {above} {name}, kind {kind}, status {status}: {about} {events:?}"
        ));
    }
    lines.sort();
    lines
}

async fn spans_of(name: &str, binary: &Path) -> Vec<String> {
    let dir = temp_dir();
    let collector = Collector::start().await;
    let flags = [
        "--enable-distributed-tracing",
        &format!("--distributed-tracing-address={}", collector.addr),
        "--distributed-tracing-instance-id=one",
    ];
    let server = start(name, binary, dir.path(), &flags).await;
    let channel = channel(server.endpoint()).await;
    call_all(&channel).await.expect("every call is answered");
    drop(channel);
    let has_all = async || such_that(picture(&collector.spans()), |spans| spans.len() >= SPANS);
    until(&format!("{name} sends {SPANS} spans"), has_all).await
}

#[test]
fn a_collector_receives_the_same_from_both() {
    with_peers(async |peers| {
        let keel = ours();
        let (theirs, ours) = tokio::join!(spans_of("etcd", &peers.etcd), spans_of("keel", &keel));
        assert_eq!(theirs.len(), SPANS, "{theirs:#?}");
        for (ours, theirs) in ours.iter().zip(&theirs) {
            assert_eq!(ours, theirs);
        }
        assert_eq!(ours.len(), theirs.len());
    });
}
