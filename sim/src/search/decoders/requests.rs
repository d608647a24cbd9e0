//! Client requests: every gRPC method, and the HTTP pages.

use super::Decoder;
use super::member::{RequestParts, TestMember, request};
use super::pieces::{InputPart, pieces, put};
use super::samples::requests;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use keel_server::api::RequestBody;
use std::sync::LazyLock;
use tonic::body::Body;

pub(super) const REQUESTS: Decoder = Decoder {
    name: "requests",
    what: "requests of clients, served by a single member",
    seeds,
    read,
};

/// The bytes are the whole request body, without a gRPC header in front.
const BARE: u8 = 1;
/// The client keeps the request stream open.
const OPEN: u8 = 2;

/// Paths by number. The last ones are pages, and the input's bytes are appended to them.
static PATHS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let methods = requests().into_iter().map(|(path, _)| path);
    methods.chain(["/health?", "/readyz?"]).collect()
});

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut story = Vec::new();
    for ((path, message), what) in requests().into_iter().zip(0..) {
        let how = if path.ends_with("Watch") || path.ends_with("Alive") { OPEN } else { 0 };
        let mut one = Vec::new();
        put(&mut one, what, how, &message);
        story.extend_from_slice(&one);
        seeds.push(one);
    }
    put(&mut story, u8::try_from(PATHS.len() - 2).expect("they are few"), 0, b"exclude=NOSPACE");
    seeds.push(story);
    seeds
}

fn read(input: &[u8]) {
    let mut member = TestMember::new();
    for InputPart { what, how, bytes } in pieces(input) {
        let path = PATHS[usize::from(what) % PATHS.len()];
        let request = if path.ends_with('?') {
            let path = format!("{path}{}", String::from_utf8_lossy(bytes));
            let nothing = RequestParts { bytes: None, open: false };
            request(Method::GET, &path, HeaderMap::new(), nothing)
        } else {
            let kind = HeaderValue::from_static("application/grpc");
            let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]);
            let body = RequestParts { bytes: Some(framed(how, bytes)), open: how & OPEN > 0 };
            request(Method::POST, path, headers, body)
        };
        if let Some(request) = request {
            let services = member.services.clone();
            member.serve(services.answer(request.map(|body| RequestBody::Right(Body::new(body)))));
        }
    }
    member.check();
}

/// A message with its gRPC header: the compression flag and the length.
fn framed(how: u8, message: &[u8]) -> Bytes {
    if how & BARE > 0 {
        return Bytes::copy_from_slice(message);
    }
    let len = u32::try_from(message.len()).expect("a piece is small");
    [&[0], &len.to_be_bytes()[..], message].concat().into()
}
