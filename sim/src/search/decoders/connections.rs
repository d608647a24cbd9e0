//! HTTP/2 connections of clients, split at any position.

use super::Decoder;
use http::{HeaderMap, Request, StatusCode};
use keel_http2::{ErrorCode, Event, Http2Connection};

pub(super) const CONNECTIONS: Decoder =
    Decoder { name: "connections", what: "the frames of an HTTP/2 client", seeds, read };

/// A client's frame: type, flags, stream and payload.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let [high, low] = (payload.len() as u16).to_be_bytes();
    [&[0, high, low, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// An input is the size of the pieces, then the frames after the connection preface.
fn seeds() -> Vec<Vec<u8>> {
    let settings = frame(4, 0, 0, &[0, 4, 0, 0, 0, 9]);
    let post = b"\x83\x86\x44\x02/x\x01\x01a\x5f\x10application/grpc\x0f\x0d\x015";
    let call = [frame(1, 4, 1, post), frame(0, 1, 1, b"hello")].concat();
    // The same with entries that the first call has added to the table.
    let again =
        [frame(1, 4, 3, b"\x83\x86\xbf\xbe\x0f\x0d\x85\x1b\x1b\x1b"), frame(0, 0, 3, b"he")];
    let padded = [frame(1, 0x28, 1, &[1, 0, 0, 0, 0, 7, 0x82, 0]), frame(9, 4, 1, b"\x86\x84")];
    let windows = [frame(8, 0, 0, &[0, 0, 0, 9]), frame(8, 0, 1, &[0, 0, 0, 9])].concat();
    let ends = [frame(3, 0, 1, &[0, 0, 0, 8]), frame(6, 0, 0, &[7; 8]), frame(7, 0, 0, &[0; 8])];
    [
        [&call[..], &again.concat()].concat(),
        [&padded.concat()[..], &windows].concat(),
        [&frame(1, 4, 1, post)[..], &ends.concat()].concat(),
    ]
    .iter()
    .map(|frames| [&[7][..], &settings, frames].concat())
    .collect()
}

/// What came of the client's bytes: events, the end, and the server's bytes.
type Transcript = (Vec<String>, Option<ErrorCode>, Vec<u8>);

fn read(input: &[u8]) {
    let Some((size, frames)) = input.split_first() else { return };
    let whole = transcript(frames, frames.len().max(1));
    assert_eq!(whole, transcript(frames, usize::from(*size).max(1)));
}

fn transcript(frames: &[u8], size: usize) -> Transcript {
    let mut server = Http2Connection::new(Some(9), |request: Request<()>| request);
    let (mut events, mut held) = (Vec::new(), Vec::new());
    for piece in frames.chunks(size) {
        held.extend_from_slice(piece);
        let mut rest = &held[..];
        loop {
            match server.receive(&mut rest) {
                Ok(Some(event)) => {
                    events.push(format!("{event:?}"));
                    answer(&mut server, event);
                }
                Ok(None) => break,
                Err(error) => return (events, Some(error), server.output().clone()),
            }
        }
        held = rest.to_vec();
    }
    (events, None, server.output().clone())
}

/// Answers requests when they are complete, and some before.
fn answer(server: &mut Http2Connection<Request<()>>, event: Event<'_, Request<()>>) {
    match event {
        Event::Head { key, ends: true, .. } => {
            server.respond(key, StatusCode::NOT_FOUND, &HeaderMap::new(), true);
        }
        Event::Data { key, data, ends: true } => {
            server.release(key, data.len() as u32);
            let write = |out: &mut Vec<u8>| out.extend_from_slice(data);
            server.respond_whole(key, b"\x88", data.len(), write, b"\0\x01x\x01x");
        }
        Event::Data { key, data, .. } if data.len() > 9 => server.reset(key, ErrorCode::Internal),
        Event::Data { key, data, .. } => server.release(key, data.len() as u32),
        Event::Head { .. } | Event::Reset { .. } => {}
    }
}
