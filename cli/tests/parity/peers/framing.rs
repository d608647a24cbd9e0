//! The framing of calls: a compressed request gets a compressed response, and an unknown encoding
//! etcd's error.

use crate::with_pair;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use keel_testing::calls::Rpc;
use keel_testing::open_calls::channel;
use keel_wire::messages::pb::etcdserverpb as pb;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;

/// A request for the key `a`.
const RANGE: &[u8] = &[0x0a, 1, b'a'];
/// The same request, compressed.
const SMALL: &[u8] = &[
    0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 3, 0xe3, 0x62, 0x4c, 4, 0, 0x4b, 0x3c, 0x78, 0xd1, 3, 0, 0, 0,
];

type Headers = &'static [(&'static str, &'static str)];

/// Paths, headers, and whether the message is compressed.
const ASKED: [(&str, Headers, bool); 8] = [
    (pb::RangeRequest::PATH, &[], false),
    (pb::RangeRequest::PATH, &[("grpc-encoding", "gzip")], true),
    (pb::RangeRequest::PATH, &[("grpc-encoding", "gzip")], false),
    (pb::RangeRequest::PATH, &[("grpc-accept-encoding", "gzip")], false),
    (
        pb::RangeRequest::PATH,
        &[("grpc-encoding", "identity"), ("grpc-accept-encoding", "gzip")],
        false,
    ),
    (pb::RangeRequest::PATH, &[("token", TOKEN)], false),
    ("/etcdserverpb.KV/Nothing", &[], false),
    ("/etcdserverpb.Nobody/Range", &[], false),
];

/// As long as a token that names many groups.
const TOKEN: &str = match str::from_utf8(&[b'a'; 60_000]) {
    Ok(token) => token,
    Err(_) => panic!("it is text"),
};

/// The response to a call: its status, and how the message is compressed.
async fn answer(channel: &mut Channel, nth: usize) -> String {
    let (path, headers, small) = ASKED[nth];
    let message = if small { SMALL } else { RANGE };
    let mut framed = vec![u8::from(small)];
    framed.extend(u32::try_from(message.len()).expect("the number fits its type").to_be_bytes());
    framed.extend(message);
    let mut request = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request =
        request.body(Body::new(Full::new(Bytes::from(framed)))).expect("the request is valid");
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.expect("the connection stays open");
    let (head, body) = channel.call(request).await.expect("the server responds").into_parts();
    let body = body.collect().await.expect("the whole response arrives");
    let status = Status::from_header_map(&head.headers);
    let status = status
        .or_else(|| Status::from_header_map(body.trailers()?))
        .expect("the response has a status");
    let encoding = head.headers.get("grpc-encoding");
    let flag = body.to_bytes().first().copied();
    format!("{:?} {:?} {encoding:?} {flag:?}", status.code(), status.message())
}

#[test]
fn calls_are_framed_alike() {
    with_pair(async |_, pair| {
        let mut channels =
            [channel(pair.ours.endpoint()).await, channel(pair.theirs.endpoint()).await];
        for (nth, asked) in ASKED.iter().enumerate() {
            let ours = answer(&mut channels[0], nth).await;
            assert_eq!(ours, answer(&mut channels[1], nth).await, "{asked:?}");
        }
    });
}
