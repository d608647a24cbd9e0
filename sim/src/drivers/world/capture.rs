//! Decodes the messages between members from their connections, for the timeline. A member connects
//! to its peer and reads an endless response (`keel_server::peer`), so the side that accepts the
//! connection is the sender.

use super::tcp::HostPort;
use crate::run::{Delivery, MessageContent, SentMessage, Timeline};
use bytes::{Buf, BytesMut};
use keel_core::Instant;
use keel_server::peer::{Channel, StreamReader};
use std::collections::{BTreeMap, VecDeque};

/// All captured connections, by the address of the side that connected.
#[derive(Default)]
pub(super) struct Captures(BTreeMap<HostPort, Capture>);

/// A connection on which a member reads messages.
struct Capture {
    listener: usize,
    channel: StreamReader,
    answer: ChunkedResponse,
    /// How many bytes were written, and how many of them were read.
    written: u64,
    read: u64,
    /// Messages in flight: the stream position at which each ends, and its index in the timeline.
    under_way: VecDeque<(u64, usize)>,
}

impl Captures {
    /// The side that connected has written.
    pub(super) fn on_request_bytes(&mut self, line: HostPort, host: usize, bytes: &[u8]) {
        let asks_for = |channel: &Channel| {
            bytes.starts_with(format!("GET /raft/stream/{}/", channel.name()).as_bytes())
        };
        if let Some(channel) = [Channel::Appends, Channel::Messages].into_iter().find(asks_for) {
            let (answer, under_way) = (ChunkedResponse::default(), VecDeque::new());
            let channel = StreamReader::new(channel);
            let tap = Capture { listener: host, channel, answer, written: 0, read: 0, under_way };
            self.0.insert(line, tap);
        }
    }

    /// The side that accepted has written. Messages count as lost until they are read.
    pub(super) fn on_response_bytes(
        &mut self,
        line: HostPort,
        host: usize,
        bytes: &[u8],
        at: Instant,
        film: &mut Timeline,
    ) {
        let Some(tap) = self.0.get_mut(&line) else { return };
        tap.written += bytes.len() as u64;
        tap.answer.feed(bytes, |body| tap.channel.feed(body));
        // An invalid message is the receiver's concern.
        while let Ok(Some(message)) = tap.channel.take() {
            tap.under_way.push_back((tap.written, film.sent_messages.len()));
            let what = MessageContent::Message(message);
            film.sent_messages.push(SentMessage {
                at,
                from: host,
                to: tap.listener,
                what,
                fate: Delivery::Lost,
            });
        }
    }

    /// The side that connected has read.
    pub(super) fn on_bytes_read(
        &mut self,
        line: HostPort,
        bytes: usize,
        at: Instant,
        film: &mut Timeline,
    ) {
        let Some(tap) = self.0.get_mut(&line) else { return };
        tap.read += bytes as u64;
        while let Some((_, parcel)) = tap.under_way.pop_front_if(|(end, _)| *end <= tap.read) {
            film.sent_messages[parcel].fate = Delivery::Arrives(at);
        }
    }
}

/// An HTTP/1.1 response with a chunked body.
#[derive(Default)]
struct ChunkedResponse {
    rest: BytesMut,
    /// Whether its header is complete.
    begun: bool,
}

impl ChunkedResponse {
    /// Takes bytes, and passes on those of the body.
    fn feed(&mut self, bytes: &[u8], mut body: impl FnMut(&[u8])) {
        self.rest.extend_from_slice(bytes);
        if !self.begun {
            let Some(head) = find(&self.rest, b"\r\n\r\n") else { return };
            self.rest.advance(head + 4);
            self.begun = true;
        }
        while let Some(line) = find(&self.rest, b"\r\n") {
            let size = std::str::from_utf8(&self.rest[..line]).ok();
            let size = size.and_then(|size| usize::from_str_radix(size, 16).ok()).unwrap_or(0);
            let end = line + 2 + size;
            if self.rest.len() < end + 2 {
                return;
            }
            body(&self.rest[line + 2..end]);
            self.rest.advance(end + 2);
        }
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|window| window == what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_in_chunks_is_put_together_however_it_comes() {
        let whole = b"HTTP/1.1 200 OK\r\na: b\r\n\r\n3\r\nabc\r\nA\r\n0123456789\r\n1\r\nz\r\n";
        for part in [1, 7, whole.len()] {
            let (mut answer, mut body) = (ChunkedResponse::default(), Vec::new());
            for bytes in whole.chunks(part) {
                answer.feed(bytes, |bytes| body.extend_from_slice(bytes));
            }
            assert_eq!(body, b"abc0123456789z", "{part} at once");
        }
    }
}
