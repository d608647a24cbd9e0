//! Connections with a client that writes frames by hand. Its headers are encoded by another
//! implementation of HPACK.

use super::frame::{self, Frame, flag, kind};
use super::{ErrorCode, Event, Http2Connection, StreamKey};
use bytes::Bytes;
use httlib_hpack::Encoder;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A server that keeps requests as they are.
fn server() -> Http2Connection<Request<()>> {
    Http2Connection::new(Some(100), |request| request)
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::begin(&mut bytes, kind, flags, stream, payload.len());
    bytes.extend_from_slice(payload);
    bytes
}

fn settings(values: &[(u16, u32)]) -> Vec<u8> {
    let pairs = values
        .iter()
        .flat_map(|(name, value)| name.to_be_bytes().into_iter().chain(value.to_be_bytes()));
    frame(kind::SETTINGS, 0, 0, &pairs.collect::<Vec<_>>())
}

/// `GET /`, from the static table and with a literal authority.
const GET: &[u8] = b"\x82\x86\x84\x01\x04keel";
/// `POST /`.
const POST: &[u8] = b"\x83\x86\x84\x01\x04keel";

const HEAD: u8 = flag::END_HEADERS;
const LAST_HEAD: u8 = flag::END_HEADERS | flag::END_STREAM;

/// Everything that comes of a client's bytes, up to an error.
fn receive<H>(
    server: &mut Http2Connection<H>,
    bytes: &[u8],
    mut react: impl FnMut(&mut Http2Connection<H>, Event<'_, H>),
) -> Result<(), ErrorCode> {
    let mut rest = bytes;
    while let Some(event) = server.receive(&mut rest)? {
        react(server, event);
    }
    assert!(rest.is_empty(), "the test sends whole frames");
    Ok(())
}

/// Takes the server's frames: type, flags, stream and payload.
fn sent<H>(server: &mut Http2Connection<H>) -> Vec<(u8, u8, u32, Vec<u8>)> {
    let bytes = std::mem::take(server.output());
    let mut rest = &bytes[..];
    let mut frames = Vec::new();
    while let Some(Frame { kind, flags, stream, payload }) =
        Frame::take(&mut rest).expect("a frame")
    {
        frames.push((kind, flags, stream, payload.to_vec()));
    }
    assert!(rest.is_empty(), "no frame is cut");
    frames
}

/// The stream and the code of the last reset or GOAWAY, which is stream 0.
fn refusal<H>(server: &mut Http2Connection<H>) -> Option<(u32, u8)> {
    let mut refusals =
        sent(server).into_iter().filter_map(|(kind, _, stream, payload)| match kind {
            kind::RST_STREAM => Some((stream, payload[3])),
            kind::GOAWAY => Some((0, payload[7])),
            _ => None,
        });
    refusals.next_back()
}

#[test]
fn broken_rules_have_their_codes() {
    let (connection, stream) = (0, 1);
    let open = || frame(kind::HEADERS, HEAD, 1, POST);
    let ended = || frame(kind::HEADERS, LAST_HEAD, 1, GET);
    let request = |block: &[u8]| frame(kind::HEADERS, LAST_HEAD, 1, block);
    let with = |header: &[u8]| request(&[GET, header].concat());
    use ErrorCode::{Compression, EnhanceYourCalm, FlowControl, FrameSize, Protocol, StreamClosed};
    #[rustfmt::skip]
    let table: &[(&str, Vec<Vec<u8>>, u32, ErrorCode)] = &[
        ("data for no stream", vec![frame(kind::DATA, 0, 0, b"x")], connection, Protocol),
        ("data for a stream that has not begun", vec![frame(kind::DATA, 0, 1, b"x")], connection, Protocol),
        ("data after the end", vec![ended(), frame(kind::DATA, 0, 1, b"x")], stream, StreamClosed),
        ("more padding than data", vec![open(), frame(kind::DATA, flag::PADDED, 1, &[3, 0])], connection, Protocol),
        ("a stream of the server", vec![frame(kind::HEADERS, LAST_HEAD, 2, GET)], connection, Protocol),
        ("a stream before the last", vec![frame(kind::HEADERS, LAST_HEAD, 5, GET), frame(kind::HEADERS, LAST_HEAD, 3, GET)], connection, Protocol),
        ("headers that another frame interrupts", vec![frame(kind::HEADERS, 0, 1, GET), frame(kind::PING, 0, 0, &[0; 8])], connection, Protocol),
        ("headers without an end", vec![frame(kind::HEADERS, 0, 1, GET), frame(kind::CONTINUATION, 0, 1, b"").repeat(100)], connection, EnhanceYourCalm),
        ("an entry that no table has", vec![request(b"\xfe")], connection, Compression),
        ("a name in capitals", vec![with(b"\0\x01X\x01x")], stream, Protocol),
        ("a header of HTTP/1.1", vec![with(b"\0\x0aconnection\x01x")], stream, Protocol),
        ("a second path", vec![with(b"\x84")], stream, Protocol),
        ("no path", vec![request(b"\x82\x86")], stream, Protocol),
        ("a path after a header", vec![request(b"\x82\x86\0\x01x\x01x\x84")], stream, Protocol),
        ("less data than announced", vec![frame(kind::HEADERS, HEAD, 1, &[POST, b"\x0f\x0d\x013"].concat()), frame(kind::DATA, flag::END_STREAM, 1, b"x")], stream, Protocol),
        ("trailers with a path", vec![open(), frame(kind::HEADERS, LAST_HEAD, 1, b"\x84")], stream, Protocol),
        ("a window of nothing", vec![open(), frame(kind::WINDOW_UPDATE, 0, 1, &[0; 4])], stream, Protocol),
        ("a window that is too large", vec![open(), frame(kind::WINDOW_UPDATE, 0, 1, &[0x7f, 0xff, 0xff, 0xff])], stream, FlowControl),
        ("a setting that is too large", vec![settings(&[(4, 0x8000_0000)])], connection, FlowControl),
        ("half a setting", vec![frame(kind::SETTINGS, 0, 0, &[0; 3])], connection, FrameSize),
        ("a short ping", vec![frame(kind::PING, 0, 0, &[0; 7])], connection, FrameSize),
        ("a promise", vec![frame(kind::PUSH_PROMISE, 0, 1, &[0; 4])], connection, Protocol),
    ];
    for (what, frames, of, code) in table {
        let mut server = server();
        let bytes = [settings(&[]), frames.concat()].concat();
        let result = receive(&mut server, &bytes, |_, _| {});
        assert_eq!(result.err(), (*of == connection).then_some(*code), "{what}");
        assert_eq!(refusal(&mut server), Some((*of, *code as u8)), "{what}");
    }
}

#[test]
fn a_smaller_table_of_headers_is_confirmed_in_the_next_block() {
    for (size, expected) in [(0, [0x20, 0x88]), (4095, [0x20, 0x88]), (4096, [0x88, 0x88])] {
        let mut server = server();
        let requests = [1, 3].map(|id| frame(kind::HEADERS, LAST_HEAD, id, GET));
        receive(
            &mut server,
            &[settings(&[(1, size)]), requests.concat()].concat(),
            |server, event| {
                let Event::Head { key, .. } = event else { panic!("a request has no other event") };
                server.respond_whole(key, b"\x88", 0, |_| {}, b"\x99");
            },
        )
        .expect("valid requests");
        let heads =
            sent(&mut server).into_iter().filter(|it| (it.0, it.1) == (kind::HEADERS, HEAD));
        assert_eq!(heads.map(|(.., block)| block[0]).collect::<Vec<_>>(), expected, "{size}");
    }
}

#[test]
fn streams_that_nobody_reads_leave_the_window_of_the_connection_open() {
    let mut server = Http2Connection::new(None, |request| request);
    let (mut window, piece) = (65_535, [0; 16 * 1024]);
    receive(&mut server, &settings(&[]), |_, _| {}).expect("valid settings");
    for id in (1..2000).step_by(2) {
        let updates =
            sent(&mut server).into_iter().filter(|it| (it.0, it.2) == (kind::WINDOW_UPDATE, 0));
        window +=
            updates.map(|it| u32::from_be_bytes(it.3.try_into().expect("a number"))).sum::<u32>();
        window = window.checked_sub(super::STREAM_WINDOW).expect("the client may send");
        let data =
            frame(kind::DATA, 0, id, &piece).repeat(super::STREAM_WINDOW as usize / piece.len());
        receive(&mut server, &[frame(kind::HEADERS, HEAD, id, POST), data].concat(), |_, _| {})
            .expect("valid frames");
    }
}

#[test]
fn any_authority_is_taken() {
    for authority in ["127.0.0.1:2379,127.0.0.1:22379", "#initially=[127.0.0.1:2379]", "a b", ""] {
        let block = [&b"\x82\x86\x84\x01"[..], &[authority.len() as u8], authority.as_bytes()];
        let bytes = [settings(&[]), frame(kind::HEADERS, LAST_HEAD, 1, &block.concat())].concat();
        let mut paths = Vec::new();
        receive(&mut server(), &bytes, |_, event| {
            let Event::Head { head, .. } = event else { panic!("a request has no other event") };
            paths.push(head.uri().path().to_owned());
        })
        .expect("a valid request");
        assert_eq!(paths, ["/"], "{authority}");
    }
}

#[test]
fn too_many_headers_are_refused() {
    let headers = |count: u32| {
        let names = (0..count)
            .flat_map(|nth| [&b"\0\x05"[..], format!("{nth:05}").as_bytes(), b"\0"].concat());
        GET.iter().copied().chain(names).collect::<Vec<_>>()
    };
    for (count, status) in [(16_384, None), (28_000, Some(b"\x08\x03431".to_vec()))] {
        let mut server = server();
        let block = headers(count);
        let mut pieces = block.chunks(16_000);
        let first = frame(kind::HEADERS, flag::END_STREAM, 1, pieces.next().expect("it is long"));
        let rest = pieces.flat_map(|piece| frame(kind::CONTINUATION, 0, 1, piece));
        let end = frame(kind::CONTINUATION, flag::END_HEADERS, 1, b"");
        let mut accepted = false;
        let bytes = [settings(&[]), first, rest.collect(), end].concat();
        receive(&mut server, &bytes, |_, _| accepted = true).expect("the connection goes on");
        assert_eq!(accepted, status.is_none(), "{count}");
        let response = sent(&mut server).into_iter().find(|(kind, ..)| *kind == kind::HEADERS);
        assert_eq!(response.map(|(.., block)| block), status, "{count}");
    }
}

#[test]
fn what_arrives_after_an_early_response_is_ignored() {
    let mut server = server();
    let bytes = [settings(&[]), frame(kind::HEADERS, HEAD, 1, POST)].concat();
    let respond = |server: &mut Http2Connection<_>, event: Event<'_, _>| {
        let Event::Head { key, .. } = event else { panic!("the stream is over") };
        server.respond(key, StatusCode::OK, &HeaderMap::new(), true);
    };
    receive(&mut server, &bytes, respond).expect("a valid request");
    assert_eq!(refusal(&mut server), None);
    let data = frame(kind::DATA, 0, 1, &[7; 16 * 1024]);
    receive(&mut server, &data.repeat(3), respond).expect("it did not know");
    assert_eq!(refusal(&mut server), None);
    receive(&mut server, &data, respond).expect("it does not look");
    assert_eq!(refusal(&mut server), Some((1, ErrorCode::No as u8)));
    let late = [frame(kind::DATA, 0, 1, b"x"), frame(kind::HEADERS, LAST_HEAD, 1, b"\0\x01x\x01x")];
    receive(&mut server, &late.concat(), respond).expect("it did not know");
    assert_eq!(sent(&mut server), []);
}

#[test]
fn equal_heads_are_made_once() {
    let made = Rc::new(Cell::new(0));
    let count = Rc::clone(&made);
    let mut server = Http2Connection::new(None, move |_| count.set(count.get() + 1));
    // The third adds an entry to the table, so the blocks after it may mean something else.
    let blocks = [GET, GET, &[GET, b"\x40\x01x\x01x"].concat(), GET, &[GET, b"\xbe"].concat(), GET];
    let requests = blocks
        .iter()
        .zip(0..)
        .map(|(block, number)| frame(kind::HEADERS, LAST_HEAD, 2 * number + 1, block));
    let bytes = [settings(&[]), requests.flatten().collect()].concat();
    receive(&mut server, &bytes, |_, _| {}).expect("valid requests");
    assert_eq!(made.get(), 4);
}

#[test]
fn a_client_that_knows_of_the_end_is_served_to_its_last_call() {
    let mut server = server();
    let mut open = None;
    let bytes = [settings(&[]), frame(kind::HEADERS, LAST_HEAD, 1, GET)].concat();
    let mut keep = |_: &mut Http2Connection<_>, event: Event<'_, _>| match event {
        Event::Head { key, .. } => open = Some(key),
        _ => panic!("the request is complete"),
    };
    receive(&mut server, &bytes, &mut keep).expect("a valid request");
    sent(&mut server);
    server.shut_down();
    let frames = sent(&mut server);
    let [(kind::GOAWAY, ..), (kind::PING, _, _, ping)] = &frames[..] else { panic!("{frames:?}") };
    receive(&mut server, &frame(kind::PING, flag::ACK, 0, ping), &mut keep).expect("an answer");
    receive(&mut server, &frame(kind::HEADERS, LAST_HEAD, 3, GET), |_, _| panic!("it is late"))
        .expect("the client may not have read the farewell");
    assert!(!server.is_finished());
    server.respond(open.expect("a call"), StatusCode::OK, &HeaderMap::new(), true);
    assert!(server.is_finished());
}

/// A header as the encoder takes it: its flags choose the form.
fn header() -> impl Strategy<Value = (Vec<u8>, Vec<u8>, u8)> {
    let names = select(&["te-x", "grpc-timeout", "token", "authorization", "user-agent"][..]);
    let value = vec(b' '..=b'~', 0..300);
    (names, value, 0_u8..32).prop_map(|(name, value, how)| (name.as_bytes().to_vec(), value, how))
}

/// What a server does with one response.
#[derive(Clone, Debug)]
enum ResponsePlan {
    Whole(usize),
    Pieces(Vec<usize>),
}

fn answer() -> impl Strategy<Value = ResponsePlan> {
    let length = || prop_oneof![0_usize..100, 0_usize..100_000];
    prop_oneof![
        length().prop_map(ResponsePlan::Whole),
        vec(length(), 1..5).prop_map(ResponsePlan::Pieces),
    ]
}

/// A client's windows and what it has received.
struct Reader {
    window: i64,
    streams: BTreeMap<u32, (i64, usize, bool)>,
}

impl Reader {
    fn read(&mut self, server: &mut Http2Connection<Request<()>>) {
        for (kind, flags, stream, payload) in sent(server) {
            let Some((window, length, ended)) = self.streams.get_mut(&stream) else { continue };
            if kind == kind::DATA {
                *length += payload.len();
                (*window, self.window) =
                    (*window - payload.len() as i64, self.window - payload.len() as i64);
                assert!(
                    payload.is_empty() || *window >= 0 && self.window >= 0,
                    "more than allowed"
                );
            }
            assert!(!*ended, "nothing follows the end");
            *ended = flags & flag::END_STREAM != 0;
        }
    }
}

/// Sends the next piece of each response that has sent the last one.
fn go_on(server: &mut Http2Connection<Request<()>>, pieces: &mut BTreeMap<StreamKey, Vec<usize>>) {
    pieces.retain(|key, pieces| {
        while server.has_sent_all(*key) {
            let Some(next) = pieces.pop() else {
                server.finish(*key, None);
                return false;
            };
            match next % 2 {
                0 => server.send(*key, Bytes::from(vec![7; next]), false),
                _ => server.send_with(*key, next, |out| out.extend(vec![7; next])),
            }
        }
        true
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn requests_arrive_as_they_were_written(
        requests in vec((vec(header(), 0..6), any::<Option<u8>>(), any::<Index>(), any::<bool>()), 0..20),
    ) {
        let mut encoder = Encoder::default();
        let mut bytes = settings(&[]);
        for ((headers, padding, cut, priority), id) in requests.iter().zip((1..).step_by(2)) {
            let mut block = Vec::new();
            let pseudo = [(":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.KV/Range"), (":authority", "a:1")];
            let pseudo = pseudo.map(|(name, value)| (name.into(), value.into(), id as u8 % 32));
            for field in pseudo.iter().chain(headers) {
                encoder.encode(field.clone(), &mut block).expect("there is room");
            }
            let later = block.split_off(cut.index(block.len() + 1));
            let mut payload = Vec::from_iter(*padding);
            payload.extend([0, 0, 0, 0, 7].iter().filter(|_| *priority));
            payload.extend(block);
            payload.extend(vec![0; padding.unwrap_or(0).into()]);
            let flag = |set: bool, flag| if set { flag } else { 0 };
            let flags = flag::END_STREAM | flag(padding.is_some(), flag::PADDED) | flag(*priority, flag::PRIORITY);
            bytes.extend(frame(kind::HEADERS, flags, id, &payload));
            bytes.extend(frame(kind::CONTINUATION, flag::END_HEADERS, id, &later));
        }
        let mut got = Vec::new();
        receive(&mut server(), &bytes, |_, event| {
            let Event::Head { head, .. } = event else { panic!("a request has no other event") };
            got.push(head);
        }).expect("valid requests");
        prop_assert_eq!(got.len(), requests.len());
        for ((headers, ..), request) in requests.iter().zip(got) {
            prop_assert_eq!(request.method(), Method::POST);
            prop_assert_eq!(request.uri(), "http://a:1/etcdserverpb.KV/Range");
            let mut expected = HeaderMap::new();
            for (name, value, _) in headers {
                let name = http::HeaderName::from_bytes(name).expect("a name");
                expected.append(name, HeaderValue::from_bytes(value).expect("a value"));
            }
            prop_assert_eq!(request.headers(), &expected);
        }
    }

    #[test]
    fn responses_arrive_whole_and_within_the_windows(
        answers in vec(answer(), 1..8),
        initial in 0_u32..100_000,
        updates in vec((0_u32..9, 1_u32..50_000), 0..30),
    ) {
        let mut server = server();
        let mut pieces = BTreeMap::new();
        let mut reader = Reader { window: 65_535, streams: BTreeMap::new() };
        receive(&mut server, &settings(&[(4, initial)]), |_, _| {}).expect("valid settings");
        for (answer, id) in answers.iter().zip((1..).step_by(2)) {
            reader.streams.insert(id, (initial.into(), 0, false));
            receive(&mut server, &frame(kind::HEADERS, LAST_HEAD, id, GET), |server, event| {
                let Event::Head { key, .. } = event else { panic!("the request is complete") };
                match answer {
                    ResponsePlan::Whole(length) => {
                        let write = |out: &mut Vec<u8>| out.extend(vec![7; *length]);
                        server.respond_whole(key, b"\x88", *length, write, b"\0\x01x\x01x");
                    }
                    ResponsePlan::Pieces(all) => {
                        server.respond(key, StatusCode::OK, &HeaderMap::new(), false);
                        pieces.insert(key, all.clone());
                    }
                }
            }).expect("a valid request");
            go_on(&mut server, &mut pieces);
            reader.read(&mut server);
        }
        // In the end the client takes everything.
        let last = (0..=answers.len() as u32).map(|stream| (stream, 10_000_000));
        for (stream, more) in updates.into_iter().chain(last) {
            let id = if stream == 0 { 0 } else { 2 * stream - 1 };
            let Some((window, ..)) = reader.streams.get_mut(&id) else {
                if id == 0 {
                    reader.window += i64::from(more);
                    receive(&mut server, &frame(kind::WINDOW_UPDATE, 0, 0, &more.to_be_bytes()), |_, _| {}).expect("valid");
                }
                continue;
            };
            *window += i64::from(more);
            receive(&mut server, &frame(kind::WINDOW_UPDATE, 0, id, &more.to_be_bytes()), |_, _| {}).expect("valid");
            loop {
                server.fill();
                go_on(&mut server, &mut pieces);
                if server.output().is_empty() {
                    break;
                }
                reader.read(&mut server);
            }
        }
        for (answer, (_, length, ended)) in answers.iter().zip(reader.streams.values()) {
            let expected = match answer {
                ResponsePlan::Whole(length) => *length,
                ResponsePlan::Pieces(pieces) => pieces.iter().sum(),
            };
            prop_assert_eq!((expected, true), (*length, *ended));
        }
    }
}
