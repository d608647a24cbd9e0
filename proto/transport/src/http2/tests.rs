//! How much of a client's input one turn takes.

use super::io::INPUT_BYTES;
use super::*;
use http::{Request, Response};
use hyper_util::rt::TokioTimer;
use keel_host::fixed::FixedHost;
use keel_wire::messages::grpc_call::RequestBody;
use std::convert::Infallible;
use std::task::Waker;
use std::time::Duration;
use tonic::body::Body;

const MIB: usize = 1 << 20;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

struct NeverAnswers;

impl Service for NeverAnswers {
    type Upgrade = Infallible;

    fn answer(&self, _: Request<RequestBody>) -> impl Future<Output = Response<Body>> + 'static {
        std::future::pending()
    }

    fn framed_max(&self) -> Option<usize> {
        Some(2 * MIB)
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = (payload.len() as u32).to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frames of a put, whose last byte comes on its own.
fn put(stream: u32, bytes: usize) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "etcd"),
        (":path", "/etcdserverpb.KV/Put"),
        ("content-type", "application/grpc"),
    ];
    let string = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let head = fields.map(|(name, value)| [vec![0], string(name), string(value)].concat());
    let mut frames = frame(HEADERS, END_HEADERS, stream, &head.concat());
    let body = [&[0][..], &(bytes as u32).to_be_bytes(), &vec![0; bytes - 1]].concat();
    frames.extend(body.chunks(16 * 1024).flat_map(|part| frame(DATA, 0, stream, part)));
    frames.extend(frame(DATA, END_STREAM, stream, &[0]));
    frames
}

/// The bytes that the first turn reads of 1 MiB of puts.
fn first_turn(put_bytes: usize) -> usize {
    let mut sent = frame(SETTINGS, 0, 0, &[]);
    sent.extend((1..).step_by(2).take(MIB / put_bytes).flat_map(|stream| put(stream, put_bytes)));
    let transport = Transport::new(u32::MAX, Default::default(), false, TokioTimer::new(), false);
    let (service, time) = (Rc::new(NeverAnswers), FixedHost(Duration::ZERO));
    let mut calls =
        Http2Calls::new(service, Account::default(), Arc::default(), time, &transport, |_| {});
    let stream = tokio::io::join(&sent[..], tokio::io::sink());
    let mut io = ConnectionIo::new(stream, InputBuffer::new());
    let end = calls.poll(&mut Context::from_waker(Waker::noop()), &mut io);
    assert!(end.is_pending(), "{end:?}");
    sent.len() - io.stream.reader().len()
}

#[test]
fn only_a_large_request_gets_a_longer_turn() {
    assert_eq!(first_turn(1024), INPUT_BYTES);
    assert_eq!(first_turn(INPUT_BYTES / 2), INPUT_BYTES);
    let large = first_turn(MIB);
    assert!((4 * INPUT_BYTES..10 * INPUT_BYTES).contains(&large), "{large}");
}
