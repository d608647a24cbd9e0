//! Clients that ask for a stream, and stop reading it.

use super::net::WorldNet;
use crate::clients::grpc::Connection;
use crate::machine::random::Random;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use keel_wire::messages::pb::{etcdserverpb as pb, v3electionpb, v3lockpb};
use pb::watch_request::RequestUnion;
use prost::Message;
use std::future::pending;
use tonic::body::Body;
use tonic::codegen::Service;

/// The name of the lock and the election whose queue the stored keys are.
pub(super) const QUEUE: &str = "k";

/// The keep-alives whose responses exceed a small window.
const KEEP_ALIVES: usize = 400;

/// What a member may have to keep for somebody.
#[derive(Clone, Copy, Debug)]
pub(super) enum StreamKind {
    Snapshot,
    List,
    ListInMessages,
    /// Its response has so few keys that it is read at once.
    SmallList,
    Watch,
    WatchWithPrevious,
    /// It begins in the history.
    WatchFromPast,
    KeepAlive,
    Observation,
    /// It waits for the keys before its own.
    Lock,
}

impl StreamKind {
    pub(super) const ALL: [StreamKind; 10] = [
        StreamKind::Snapshot,
        StreamKind::List,
        StreamKind::ListInMessages,
        StreamKind::SmallList,
        StreamKind::Watch,
        StreamKind::WatchWithPrevious,
        StreamKind::WatchFromPast,
        StreamKind::KeepAlive,
        StreamKind::Observation,
        StreamKind::Lock,
    ];

    /// Its method and its framed requests.
    fn call(self, compacted: i64) -> (&'static str, Vec<u8>) {
        let all = Bytes::from_static(&[0]);
        let list = pb::RangeRequest { key: all.clone(), range_end: all.clone(), ..<_>::default() };
        let watch = |start_revision, prev_kv| {
            let (key, range_end) = (all.clone(), all.clone());
            let create = pb::WatchCreateRequest {
                key,
                range_end,
                start_revision,
                prev_kv,
                ..<_>::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            ("etcdserverpb.Watch/Watch", framed(&pb::WatchRequest { request_union }))
        };
        match self {
            StreamKind::Snapshot => {
                ("etcdserverpb.Maintenance/Snapshot", framed(&pb::SnapshotRequest {}))
            }
            StreamKind::List => {
                // Only a list at a named revision is read in steps however small the store is.
                ("etcdserverpb.KV/Range", framed(&pb::RangeRequest { revision: compacted, ..list }))
            }
            StreamKind::ListInMessages => ("etcdserverpb.KV/RangeStream", framed(&list)),
            StreamKind::SmallList => {
                ("etcdserverpb.KV/Range", framed(&pb::RangeRequest { limit: 32, ..list }))
            }
            StreamKind::Watch => watch(0, false),
            StreamKind::WatchWithPrevious => watch(0, true),
            StreamKind::WatchFromPast => watch(compacted, true),
            StreamKind::KeepAlive => {
                let request = framed(&pb::LeaseKeepAliveRequest { id: 1 });
                ("etcdserverpb.Lease/LeaseKeepAlive", request.repeat(KEEP_ALIVES))
            }
            StreamKind::Observation => {
                let request = v3electionpb::LeaderRequest { name: QUEUE.into() };
                ("v3electionpb.Election/Observe", framed(&request))
            }
            StreamKind::Lock => {
                let request = v3lockpb::LockRequest { name: QUEUE.into(), lease: 0 };
                ("v3lockpb.Lock/Lock", framed(&request))
            }
        }
    }
}

fn framed(message: &impl Message) -> Vec<u8> {
    let len = u32::try_from(message.encoded_len()).expect("requests are small");
    [&[0], &len.to_be_bytes()[..], &message.encode_to_vec()].concat()
}

/// Takes a random part of a stream from a member, and no more. Returns if the stream fails or ends before.
pub(super) async fn stall(
    net: &WorldNet,
    member: usize,
    kind: StreamKind,
    compacted: i64,
    mut random: Random,
) -> Option<()> {
    let (method, requests) = kind.call(compacted);
    let mut connection = Connection::with_small_window(net, member).await.ok()?;
    let request =
        Request::post(format!("http://keel/{method}")).header("content-type", "application/grpc");
    let request = request.body(Body::new(Full::<Bytes>::from(requests))).expect("it is valid");
    let mut response = connection.call(request).await.ok()?;
    for _ in 0..random.below(20) {
        response.frame().await?.ok()?;
    }
    net.context.log_event(&format!("a client of {method} hangs"));
    pending().await
}
